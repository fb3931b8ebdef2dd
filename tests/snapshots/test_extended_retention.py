"""An acknowledged extension of a snapshot's lifetime survives concurrent writes to the registry."""

from __future__ import annotations

import datetime
from typing import TYPE_CHECKING

import pytest

from lakelog.maintenance import maintain
from lakelog.metadata import snapshot_registry
from tests.interleaving import run_before_first_call
from tests.snapshots.topics import DAY, append_records, create_topic, read_live

if TYPE_CHECKING:
    from lakelog import Lake
    from tests.conftest import Clock


def extend_snapshot(lake: Lake, version: int | None, keep: str = "90 days") -> datetime.datetime | None:
    """Extend the snapshot from another handle, and return the new expiry time."""
    return lake.topic("t").snapshot("good", at=version, keep=keep).kept_until


@pytest.mark.long
def test_concurrently_extended_snapshot_does_not_expire(
    lake: Lake, clock: Clock, monkeypatch: pytest.MonkeyPatch
) -> None:
    orders = create_topic(lake)
    append_records(orders, a="1")
    good = orders.snapshot("good", keep="1 minute")
    append_records(orders, b="1")
    orders.snapshot("later", keep="90 days")
    clock.tick(120_000)
    reported: list[datetime.datetime | None] = []
    with monkeypatch.context() as patch:
        run_before_first_call(
            patch, snapshot_registry, "remove", lambda: reported.append(extend_snapshot(lake, good.version))
        )
        assert orders.expire_snapshots() == [], "an extended snapshot is not reported as expired"
    assert [snapshot.kept_until for snapshot in orders.snapshots() if snapshot.name == "good"] == reported and reported[
        0
    ] is not None

    # Reverse order: the snapshot expires between the registry read and the extension.
    clock.tick(91 * DAY)
    with monkeypatch.context() as patch:
        run_before_first_call(patch, snapshot_registry, "update", lambda: lake.topic("t").expire_snapshots())
        answered = orders.snapshot("good", at=good.version, keep="180 days")
    assert answered.created and answered.kept_until == orders.describe_snapshot("good").kept_until


@pytest.mark.soak
def test_concurrent_extension_and_copy_both_apply(lake: Lake, monkeypatch: pytest.MonkeyPatch) -> None:
    orders = create_topic(lake, **{"snapshot.retention.ms": 1})
    append_records(orders, a="1")
    good = orders.snapshot("good", keep="2 days")
    reported: list[datetime.datetime | None] = []
    with monkeypatch.context() as patch:
        run_before_first_call(
            patch, maintain, "materialize_snapshot", lambda: reported.append(extend_snapshot(lake, good.version))
        )
        assert orders.maintain().promoted == ["good"]
    shown = orders.describe_snapshot("good")
    assert (shown.form, shown.kept_until) == ("table", reported[0])

    # Reverse order: the copy is made between the registry read and the extension.
    append_records(orders, b="1")
    orders.delete_snapshot("good")
    good = orders.snapshot("good", keep="2 days")
    with monkeypatch.context() as patch:
        run_before_first_call(patch, snapshot_registry, "update", lambda: lake.topic("t").maintain())
        answered = extend_snapshot(lake, good.version)
    shown = orders.describe_snapshot("good")
    assert (shown.form, shown.kept_until) == ("table", answered)

    # An erasure makes another copy, without the key.
    with monkeypatch.context() as patch:
        run_before_first_call(
            patch, maintain, "materialize_snapshot", lambda: reported.append(extend_snapshot(lake, None, "180 days"))
        )
        orders.erase("b")
    shown = orders.describe_snapshot("good")
    assert (read_live(orders, "good"), shown.kept_until) == ({"a": "1"}, reported[1])
