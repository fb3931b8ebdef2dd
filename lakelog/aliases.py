"""Import paths of earlier releases. Public names stay importable from the modules that used to define them."""

from __future__ import annotations

import importlib
import sys
from importlib.abc import Loader, MetaPathFinder
from importlib.machinery import ModuleSpec
from types import ModuleType

MOVED_MODULES = {
    "lakelog.api.lake": "lakelog.job.lake",
    "lakelog.api.sources.streaming": "lakelog.sources.streaming",
    "lakelog.cleaning_results": "lakelog.model.results",
    "lakelog.commit_log": "lakelog.api.commit_log",
    "lakelog.delta.session": "lakelog.storage.session",
    "lakelog.ingest.inference": "lakelog.ingest.inputs.inference",
    "lakelog.inputs.identity": "lakelog.ingest.identity",
    "lakelog.inputs.inference": "lakelog.ingest.inputs.inference",
    "lakelog.job.config.sampling": "lakelog.sources.files.sampling.reading",
    "lakelog.job.runs": "lakelog.job.leases.runs_table",
    "lakelog.job.sampling": "lakelog.sources.files.sampling.reading",
    "lakelog.lake.lake": "lakelog.job.lake",
    "lakelog.quality.verbs": "lakelog.model.point_in_time",
    "lakelog.quality_results": "lakelog.model.results",
    "lakelog.reader_results": "lakelog.model.results",
    "lakelog.readers.bootstrap": "lakelog.latest.bootstrap",
    "lakelog.readers.read": "lakelog.log.read",
    "lakelog.results": "lakelog.model.results",
    "lakelog.snapshots.point": "lakelog.snapshots.time_travel",
    "lakelog.sources.table_changes": "lakelog.sources.table.changes",
    "lakelog.status_results": "lakelog.model.results",
    "lakelog.topic": "lakelog.api.topic",
}
# The modules that were directly in lakelog.job, by the folder that has them now.
JOB_MODULES = {
    "commands": "compare each_topic flags parameters republish self_test",
    "running": "continuous databases engines held_leases preparation provenance run run_all start steps workload",
    "reporting": "alerts backlog cycles freshness report_files",
    "leases": "heartbeat holder lease",
    "config": "draft init replicate sample_checks settings source_options",
}
MOVED_MODULES |= {
    f"lakelog.job.{name}": f"lakelog.job.{folder}.{name}"
    for folder, names in JOB_MODULES.items()
    for name in names.split()
}
REMOVED_PACKAGES = ("lakelog.api.sources", "lakelog.delta", "lakelog.inputs", "lakelog.lake", "lakelog.readers")


class _AliasImporter(MetaPathFinder, Loader):
    def find_spec(self, fullname: str, path: object = None, target: object = None) -> ModuleSpec | None:
        if fullname in MOVED_MODULES or fullname in REMOVED_PACKAGES:
            return ModuleSpec(fullname, self, is_package=fullname in REMOVED_PACKAGES)
        return None

    def exec_module(self, module: ModuleType) -> None:
        if module.__name__ in MOVED_MODULES:
            # The import statement returns whatever is in sys.modules, so both names refer to one module.
            sys.modules[module.__name__] = importlib.import_module(MOVED_MODULES[module.__name__])


def install() -> None:
    """Register the aliases. Nothing is imported until one is used."""
    sys.meta_path.append(_AliasImporter())
