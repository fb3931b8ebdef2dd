"""Make a damaged table readable in place: one commit removes its lost files, and a checkpoint bridges its lost commits.

A commit that loses rows has no metadata of lakelog's. It therefore counts as another writer's change, and keeps runs
away until a repair has put the rows back, even if that repair is killed.
"""

from __future__ import annotations

import json
import posixpath
import time
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, NamedTuple

from lakelog.errors import NOTHING_WRITTEN, Conflict
from lakelog.storage.commit_file import GAP_MARKER
from lakelog.storage.deltars.mirror import LOG, get_checkpoint_name, get_commit_name
from lakelog.storage.lock import table_lock
from lakelog.storage.salvage.log_files import Action, encode_checkpoint
from lakelog.storage.salvage.survey import CHECKPOINT_HINT, Survey, translate_access_errors

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

# Databricks gives this name to the commit that removes missing files.
OPERATION = "FSCK"
# Corrupt files of the Delta log can have keys. As unreferenced Parquet files, an erasure's receipt counts them and
# VACUUM deletes them. Corrupt data files become such files where they are.
SET_ASIDE = "damaged/{name}.parquet"
REMOVE_FIELDS = ("path", "partitionValues", "size", "deletionVector", "baseRowId", "defaultRowCommitVersion")


class Loss(NamedTuple):
    """What a table has lost: whether any commits, and the directories of its lost data files."""

    has_commits: bool
    folders: list[str]

    @classmethod
    def of(cls, survey: Survey) -> Loss:
        """Summarize a survey."""
        return cls(survey.has_lost_commits, sorted({posixpath.dirname(file["path"]) for file in survey.lost}))

    @classmethod
    def parse(cls, commit: Any) -> Loss | None:
        """Return what a row of the history has lost, or None unless `salvage_table` lost rows in it."""
        text = (commit["operationParameters"] or {}).get("lost") if commit["operation"] == OPERATION else None
        return None if text is None else cls(**json.loads(text))


def salvage_table(spark: SparkSession | None, survey: Survey) -> None:
    """Commit what a survey found intact as the table's next version. After an interruption, survey again.

    Raises:
        Conflict: Another writer has committed since the survey.
    """
    files = survey.files
    version = survey.version + 1
    now = time.time_ns() // 1_000_000
    removes = [_build_remove(file, now) for file in survey.lost]
    lines = [json.dumps(action, separators=(",", ":")) for action in (_build_info(survey, now), *removes)]
    survey.apply(removes)
    state = [
        *({kind: content} for (kind, _), content in survey.definition.items() if not content.get("removed")),
        *({"add": {**file, "dataChange": False}} for file in survey.live.values()),
        *({"remove": {**file, "dataChange": False}} for file in survey.removed.values()),
    ]
    checkpoint = encode_checkpoint(state)
    with table_lock(spark, survey.table), translate_access_errors(survey.table, "written"):
        try:
            files.write(get_commit_name(version), "\n".join([*lines, ""]).encode(), is_new=True)
        except FileExistsError as error:
            problem = f"{survey.table}: another writer committed during the repair."
            raise Conflict(problem, effect=NOTHING_WRITTEN, fix="Try again.") from error
        for gap in survey.gaps:
            files.write(f"{LOG}/{GAP_MARKER.format(version=gap)}", b"")
        for name in survey.corrupt:
            files.write(SET_ASIDE.format(name=posixpath.basename(name)), files.read(name))
            files.delete(name)
        files.write(get_checkpoint_name(version), checkpoint)
        files.write(CHECKPOINT_HINT, json.dumps({"version": version, "size": len(state)}).encode())


def _build_info(survey: Survey, now: int) -> Action:
    info = {"timestamp": now, "operation": OPERATION, "operationParameters": {}, "engineInfo": "lakelog"}
    if survey.has_lost_rows:
        info["operationParameters"] = {"lost": json.dumps(Loss.of(survey)._asdict())}
    else:
        info["userMetadata"] = json.dumps({"lakelog": "salvage"})
    if survey.properties.get("delta.enableInCommitTimestamps", "").lower() == "true":
        info["inCommitTimestamp"] = now
    return {"commitInfo": info}


def _build_remove(file: Mapping[str, Any], now: int) -> Action:
    known = {name: file[name] for name in REMOVE_FIELDS if file.get(name) is not None}
    return {"remove": {**known, "deletionTimestamp": now, "dataChange": True, "extendedFileMetadata": True}}
