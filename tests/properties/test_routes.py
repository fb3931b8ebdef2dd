"""However a topic was made, exit code 0 means that readers see the sender's rows, and correct input never stops.

`test_incidents` asserts the same for the topics of ``replicate``, and of ``init`` and ``adopt`` with other sources.
"""

import json
import os
from pathlib import Path

import pyarrow
import pytest
from deltalake import write_deltalake

from lakelog import Lake
from lakelog.model.hints import spell_cli
from tests.printed import run_printed, split_command
from tests.properties.incidents import faults
from tests.properties.incidents.feeds import Folder
from tests.properties.incidents.operators import DELETES, KEYWORDS, read_rows
from tests.properties.incidents.sources import DUMPS, ORDERED

PUBLISHED = "lake/orders/published"
# Long ago, so that no run waits for the rest of a file.
FIRST_TIME = 1_700_000_000
VALUES = {ORDERED: "rev BIGINT, qty BIGINT", DUMPS: "qty BIGINT"}
SOURCE_OPTIONS = {ORDERED: f'delete_when = "{DELETES}", where = "{faults.WHERE}"', DUMPS: "sync = true"}


def succeed(cli, command):
    result = cli(["--yes", *split_command(command)])
    assert result.code == 0, result


def list_keywords(kind):
    return {"key_columns": "id", **KEYWORDS[kind], "where": faults.WHERE if kind == ORDERED else None}


def write_section(kind, *lines):
    source = f'sources = [{{directory = "./in", {SOURCE_OPTIONS[kind]}}}]'
    Path("lakelog.toml").write_text("\n".join(['root = "./lake"', "[topics.orders]", source, *lines, ""]))


def init(cli, spark, kind, first):
    succeed(cli, spell_cli("init", "orders", "./in", **list_keywords(kind)))
    return PUBLISHED


def adopt(cli, spark, kind, first):
    header, *lines = (line.split(",") for line in first.text.splitlines())
    rows = [{name: int(cell) for name, cell in zip(header, line, strict=True) if name != "op"} for line in lines]
    write_deltalake("production", pyarrow.Table.from_pylist(rows))
    succeed(cli, spell_cli("adopt", "orders", "./production", from_="./in", **list_keywords(kind)))
    return "production"


def section(cli, spark, kind, first):
    order = ['order_by = "rev"'] if kind == ORDERED else []
    write_section(kind, 'key = "id BIGINT"', f'value = "{VALUES[kind]}"', *order, 'settings = {"publish.table" = true}')
    succeed(cli, "lakelog apply")
    return PUBLISHED


def topic_create(cli, spark, kind, first):
    write_section(kind)
    options = {"key": "id BIGINT", "value": VALUES[kind], "order_by": KEYWORDS[kind].get("order_by")}
    succeed(cli, spell_cli("topic create", "orders", **options, set={"publish.table": "true"}))
    return PUBLISHED


def create_topic(cli, spark, kind, first):
    write_section(kind)
    Lake(spark, os.path.abspath("lake")).create_topic(
        "orders",
        key="id BIGINT",
        value=VALUES[kind],
        order_by=KEYWORDS[kind].get("order_by"),
        settings={"publish.table": True},
    )
    return PUBLISHED


ROUTES = (section, init, adopt, topic_create, create_topic)
SHARES = {ORDERED: 3, DUMPS: 2}


def list_cases():
    """Play each share of the deliveries on each route. The long tier has one for each route, and CI the first."""
    shares = [(kind, share) for kind in SHARES for share in range(SHARES[kind])]
    for number, route in enumerate(ROUTES):
        for index, (kind, share) in enumerate(shares):
            marks = [pytest.mark.long]
            if index != number:
                marks.append(pytest.mark.soak)
            elif not number:
                marks.append(pytest.mark.required)
            yield pytest.param(route, kind, share, id=f"{route.__name__}-{kind}-{share}", marks=marks)


@pytest.mark.parametrize("kind", SHARES)
def test_the_shares_have_every_delivery(kind):
    drawn = [item for share in range(SHARES[kind]) for item in faults.draw_deliveries(kind, share, SHARES[kind])[1:]]
    assert sorted(item.name for item in drawn if item.hazard) == sorted(faults.FAULTS[kind])
    assert sorted(item.name for item in drawn if not item.hazard) == sorted(faults.CORRECT[kind])


@pytest.mark.parametrize(("route", "kind", "share"), list(list_cases()))
def test_a_run_succeeds_exactly_if_the_rows_are_right(spark, cli, tmp_path, monkeypatch, route, kind, share):
    def write(number, text):
        path = folder.folder / folder.name(number)
        path.write_text(text)
        os.utime(path, (FIRST_TIME + number, FIRST_TIME + number))

    def run(code, rows):
        result = cli("--json run orders")
        assert result.code == code, (delivery, result.err)
        assert {row["id"]: row["qty"] for row in read_rows(published)} == rows, delivery
        return result

    monkeypatch.chdir(tmp_path)
    folder = Folder(tmp_path / "in", kind)
    deliveries = faults.draw_deliveries(kind, share, SHARES[kind])
    write(0, deliveries[0].text)
    published = route(cli, spark, kind, deliveries[0])
    for number, delivery in enumerate(deliveries):
        write(number, delivery.text)
        if delivery.hazard:
            stopped = run(2, deliveries[number - 1].rows)
            (hazard_id,) = json.loads(stopped.out)["error"]["accept"]
            assert hazard_id.startswith(f"{delivery.hazard}:")
            if delivery.correction is None:
                run_printed(cli, stopped.err, "--accept")
            else:
                write(number, delivery.correction)
        run(0, delivery.rows)
