"""The options that a command shares with the job of the same name. Both parsers are built from these classes."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any, TypeVar

from lakelog.api.binding.access import get_context
from lakelog.errors import InvalidRequest
from lakelog.ingest.options import INPUT_OPTIONS
from lakelog.model.options import Option, list_options, option, select_fields

if TYPE_CHECKING:
    from lakelog.api.base_lake import BaseLake
    from lakelog.api.topic import Topic
    from lakelog.model.results import Backfilled, Cleaned, Maintained, Merged, Published, Repaired, Verified
    from lakelog.project.settings import Settings
    from lakelog.run.preparation import RunOptions

F = TypeVar("F", bound="Flags")
NO_PUBLISH = "Leave the published table as it is until the next run or publish."
INPUT_FLAGS = {name: item.without_default() for name, item in INPUT_OPTIONS.items()}


def flag(default: Any, help: str, *, may_be_empty: bool = False, **attributes: Any) -> Any:
    """Declare a field of `Flags`: an `option` for which a job, by default, rejects an empty value."""
    return option(default, help, may_be_empty=may_be_empty, **attributes)


@dataclass(frozen=True)
class Flags:
    """The values of a command's options. A subclass has one `flag` field for each."""

    @classmethod
    def declare(cls) -> list[Option]:
        """List the options, for a parser."""
        return list(list_options(cls).values())

    @classmethod
    def of(cls: type[F], parsed: Mapping[str, Any]) -> F:
        """Pick the values out of what a parser returned. Raises `InvalidRequest` if they contradict each other."""
        return cls(**select_fields(cls, parsed))


@dataclass(frozen=True)
class RunFlags(Flags):
    """The options of ``run``."""

    every: str | None = flag(None, "Keep running, and repeat the run this often, such as '10 seconds'.", metavar="TIME")
    report: str | None = flag(None, "Write the run report to this JSON file.", metavar="FILE")
    metrics_file: str | None = flag(
        None, "Write Prometheus metrics for node_exporter's textfile collector.", metavar="FILE"
    )
    wait: str | None = flag(
        None, "How long to wait for another run to finish, such as '10 minutes'. Default: exit with 75.", metavar="TIME"
    )
    parallel: int | None = flag(
        None, "With --all: run up to N topics at a time. Default: the cores, at most 8.", metavar="N"
    )
    snapshot: str | None = flag(
        None, "With --all: then snapshot every topic that has no snapshot of this name.", metavar="NAME"
    )
    keep: str | None = flag(None, "How long to keep those snapshots, such as '90 days'.", metavar="DURATION")

    def to_options(self, topic: str | None, root: str, directories: Sequence[str] = ()) -> RunOptions:
        """Build the options of a run of one topic, or of all."""
        from lakelog.run.preparation import RunOptions

        return RunOptions(
            topic=topic,
            directories=directories,
            report=self.report,
            metrics=self.metrics_file,
            wait=self.wait,
            parallel=self.parallel,
            snapshot=self.snapshot,
            keep=self.keep,
            root=root,
            every=self.every,
        )


@dataclass(frozen=True)
class ApplyFlags(Flags):
    """The options of ``apply``."""

    dry_run: bool = flag(False, "Show the changes without making them.")


@dataclass(frozen=True)
class UpgradeFlags(Flags):
    """The options of ``upgrade``."""

    dry_run: bool = flag(False, "Only list the rules that would change.")


@dataclass(frozen=True)
class BackfillFlags(Flags):
    """The options of ``backfill``."""

    dry_run: bool = flag(False, "Build the topic and show the differences, but do not switch to it.")
    undo: bool = flag(False, "Bring back the topic from before the last backfill.")
    lost_rows: str | None = flag(
        None,
        "What to do with rows that no source can deliver again, if the mapping has changed.",
        choices=("keep", "drop"),
    )
    confirm: bool = flag(
        False, "Go ahead although history or an adopted table's edits are lost, or erased input may return."
    )

    def backfill(
        self,
        lake: BaseLake,
        settings: Settings,
        topic: str,
        *,
        before_switch: Callable[[Backfilled], None] = lambda preview: None,
    ) -> Backfilled:
        """Backfill a topic. The options are the keywords of `Lake.backfill`."""
        from lakelog.backfill.backfill import backfill_topic
        from lakelog.backfill.successor import BackfillOptions

        return backfill_topic(
            get_context(lake), settings, topic, BackfillOptions(**vars(self)), before_switch=before_switch
        )


@dataclass(frozen=True)
class MergeFlags(Flags):
    """The options of ``merge``."""

    max_records: int | None = flag(None, "Record limit, rounded up to whole batches.", minimum=1)
    rebuild: bool = flag(False, "Rebuild from the whole log; needed after changing the ordering rule.")
    expected_version: int | None = flag(None, "Fail unless the latest table is at this version.", minimum=0)
    accept: str | None = flag(None, "Accept the changes that this quality run rejected.", metavar="RUN")
    reason: str | None = flag(None, "The reason to record for --accept.")
    if_due: bool = flag(False, "Merge only past the topic's merge.due.records or merge.due.ms.")

    def check_accept(self, *, has_one_topic: bool) -> None:
        """Raise `InvalidRequest` if ``--accept`` lacks what it needs."""
        if self.accept is not None and not (has_one_topic and (self.reason or "").strip()):
            raise InvalidRequest("--accept requires exactly one topic and a --reason.")

    def merge(self, topic: Topic) -> Merged:
        """Merge a topic. The options are the keywords of `Topic.merge`."""
        return topic.merge(**vars(self))


@dataclass(frozen=True)
class SnapshotFlags(Flags):
    """The options of ``snapshot create`` and the job ``snapshot``."""

    name: str | None = flag(None, "Snapshot name. Retention may remove unnamed snapshots.")
    keep: str | None = flag(
        None,
        "How long to keep a named snapshot: '90 days', '12 hours' or forever.",
        metavar="DURATION",
        may_be_empty=True,
    )
    note: str | None = flag(None, "A comment to store with the snapshot.", may_be_empty=True)
    at: str | None = flag(None, "Snapshot this earlier state, without merging.", metavar="VERSION|TIME")


@dataclass(frozen=True)
class RestoreFlags(Flags):
    """The options of ``restore``."""

    to: str = flag("", "A snapshot's name or id, a version, published:N, or a time.", metavar="POINT", required=True)
    log: str = flag("truncate", "What to do with log records after the restore point.", choices=("truncate", "keep"))
    pause: bool = flag(False, "First pause the topic, so that no run loads the same input again until it is resumed.")
    dry_run: bool = flag(False, "Show what would change.")
    no_publish: bool = flag(False, NO_PUBLISH)


@dataclass(frozen=True)
class RevertFlags(Flags):
    """The options of ``revert``."""

    dry_run: bool = flag(False, "Show counts and sample rows, and change nothing.")
    reload: bool = flag(False, "Let the next run load the files again in their place, and publish only then.")
    no_publish: bool = flag(False, NO_PUBLISH)


@dataclass(frozen=True)
class PauseFlags(Flags):
    """The options of ``pause``."""

    reason: str = flag("", "Why, for status and the reports of the runs.", metavar="TEXT", may_be_empty=True)


@dataclass(frozen=True)
class ResumeFlags(Flags):
    """The options of ``resume``."""

    accept: list[str] | None = flag(
        None, "Let one load pass the hazard whose id the stop has printed. Repeatable.", metavar="ID", kind=list
    )

    def check_accept(self, *, has_one_topic: bool) -> None:
        """Raise `InvalidRequest` if ``--accept`` is given for several topics."""
        if self.accept and not has_one_topic:
            raise InvalidRequest("--accept requires exactly one topic.")


@dataclass(frozen=True)
class CheckFlags(Flags):
    """The options of ``check``."""

    page: str | None = flag(
        None, "Write the most recent check results to this HTML file.", metavar="FILE", may_be_empty=True
    )


@dataclass(frozen=True)
class PublishFlags(Flags):
    """The options of ``publish``."""

    overwrite: bool = flag(False, "Compare all rows, and discard the changes of other writers.")
    no_audit: bool = flag(False, "Publish the rows even if they would fail the topic's table suite.")

    def publish(self, topic: Topic) -> Published:
        """Publish a topic."""
        return topic.publish(overwrite=self.overwrite, audit=not self.no_audit)


@dataclass(frozen=True)
class CleanFlags(Flags):
    """The options of ``clean``."""

    dry_run: bool = flag(False, "Show what would be removed from each segment.")
    force: bool = flag(False, "Ignore the dirty ratio. min.compaction.lag.ms still applies.")
    roll: bool = flag(False, "Close the active segments first, so that they are cleaned too.")
    max_bytes: int | None = flag(
        None, "Maximum bytes of dirty segments to clean, dirtiest partitions first.", metavar="N", minimum=1
    )

    def __post_init__(self) -> None:
        if self.dry_run and self.roll:
            raise InvalidRequest(
                "--dry-run cannot be combined with --roll, which writes to the log.", fix="Use one of them."
            )

    def clean(self, topic: Topic) -> Cleaned:
        """Clean a topic."""
        if self.roll:
            topic.roll()
        return topic.clean(dry_run=self.dry_run, force=self.force, max_bytes=self.max_bytes)


@dataclass(frozen=True)
class MaintainFlags(Flags):
    """The options of ``maintain``."""

    full: bool = flag(False, "Sort the tables and purge their deletion vectors now, however few rows have changed.")

    def maintain(self, topic: Topic) -> Maintained:
        """Maintain a topic."""
        return topic.maintain(full=self.full)


@dataclass(frozen=True)
class EraseFlags(Flags):
    """The options of ``erase``."""

    keys: str | None = flag(
        None, "Erase the keys in this file: CSV or Parquet with the key columns, or one key per line.", metavar="FILE"
    )
    where: str | None = flag(
        None, "Erase the live and deleted keys whose rows meet this SQL condition.", metavar="CONDITION"
    )
    dry_run: bool = flag(False, "Show where the keys are stored, without erasing them.")


@dataclass(frozen=True)
class VerifyFlags(Flags):
    """The options of ``verify``."""

    sample: float = flag(1.0, "Fraction of the keys to recompute, above 0 and at most 1.", metavar="FRACTION")

    def verify(self, topic: Topic) -> Verified:
        """Verify a topic."""
        return topic.verify(sample=self.sample)


@dataclass(frozen=True)
class RepairFlags(Flags):
    """The options of ``repair``."""

    dry_run: bool = flag(False, "Show the steps without taking them.")
    confirm: bool = flag(False, "Accept the losses that the repair has listed. Further losses stop it again.")
    rewind: bool = flag(False, "Drop the changes that an older log lacks, instead of keeping them.")

    def repair(self, lake: BaseLake, name: str) -> Repaired:
        """Repair a topic, which may be impossible to open."""
        return lake.repair(name, dry_run=self.dry_run, confirm=self.confirm, rewind=self.rewind)

    def bind(self, lake: BaseLake, names: Sequence[str]) -> Callable[[str], Repaired]:
        """Return `repair` for each of these topics. A loss that they share uses up the confirmation for them all."""
        from lakelog.api.operations.repair.lake import has_shared_losses

        is_shared = self.confirm and len(names) > 1 and has_shared_losses(get_context(lake))
        later = replace(self, confirm=False) if is_shared else self
        return lambda name: (self if name == names[0] else later).repair(lake, name)

    def list_topics(self, lake: BaseLake) -> list[str]:
        """List the topics of ``--all``, including those that the lake's list has lost."""
        from lakelog.api.operations.repair.lake import list_repairable

        return list_repairable(get_context(lake))


@dataclass(frozen=True)
class CompareFlags(Flags):
    """The options of ``compare``."""

    repair: bool = flag(False, "Append the differences.")
    confirm: bool = flag(False, "Let the repair delete more than sync.max.delete.ratio of the rows.")
    no_load: bool = flag(False, "Do not load pending changes first. They then count as differences.")
    settle: float = flag(10.0, "How long a change may take to reach Kafka or the directory.", metavar="SECONDS")
    with_table: str | None = flag(
        None,
        "Compare with this Delta table, by path or catalog name, and explain the differences.",
        metavar="TABLE",
        word="with",
    )
    ignore_columns: str | None = flag(
        None,
        "With --with: add these columns to the topic's list of those that are not compared. 'none' empties it.",
        metavar="NAMES",
    )


JOB_FLAGS: Mapping[str, type[Flags]] = {
    "run": RunFlags,
    "apply": ApplyFlags,
    "backfill": BackfillFlags,
    "merge": MergeFlags,
    "snapshot": SnapshotFlags,
    "restore": RestoreFlags,
    "revert": RevertFlags,
    "pause": PauseFlags,
    "resume": ResumeFlags,
    "check": CheckFlags,
    "publish": PublishFlags,
    "clean": CleanFlags,
    "maintain": MaintainFlags,
    "erase": EraseFlags,
    "verify": VerifyFlags,
    "repair": RepairFlags,
    "compare": CompareFlags,
    "upgrade": UpgradeFlags,
}
