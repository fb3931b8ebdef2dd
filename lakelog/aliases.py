"""Import paths of earlier releases. Public names stay importable from the modules that used to define them."""

from __future__ import annotations

import importlib
import sys
from importlib.abc import Loader, MetaPathFinder
from importlib.machinery import ModuleSpec
from types import ModuleType

MOVED_MODULES = {
    "lakelog.cleaning_results": "lakelog.model.results",
    "lakelog.commit_log": "lakelog.api.commit_log",
    "lakelog.job.config.sampling": "lakelog.sources.files.sampling.reading",
    "lakelog.job.running.recovery": "lakelog.job.running.restarts",
    "lakelog.job.runs": "lakelog.job.leases.runs_table",
    "lakelog.job.sampling": "lakelog.sources.files.sampling.reading",
    "lakelog.metadata.takeover": "lakelog.metadata.adoption",
    "lakelog.model.data_limits": "lakelog.model.topic_defaults",
    "lakelog.publishing.switch": "lakelog.adoption.first_publish",
    "lakelog.quality.verbs": "lakelog.model.point_in_time",
    "lakelog.quality_results": "lakelog.model.results",
    "lakelog.reader_results": "lakelog.model.results",
    "lakelog.results": "lakelog.model.results",
    "lakelog.snapshots.point": "lakelog.snapshots.time_travel",
    "lakelog.sources.table.added_files": "lakelog.sources.table.actions",
    "lakelog.sources.table_changes": "lakelog.sources.table.changes",
    "lakelog.status_results": "lakelog.model.results",
    "lakelog.topic": "lakelog.api.topic",
}
# The modules that kept their names, by their former package and their present one.
MOVED_BETWEEN_PACKAGES = {
    ("api", "adoption"): "switch",
    ("api", "api.binding"): (
        "context discovery lake_context lake_table native_backend read_state spark_backend warning_log"
    ),
    ("api", "api.operations"): (
        "adoption consumers erasure inspection merge pausing publishing quality quarantine retained_data snapshots"
        " state_transfer storage_use"
    ),
    ("api", "api.operations.appending"): "append bulk_load native_writer parsing sync",
    ("api", "api.operations.compaction"): "cleaning explain truncation",
    ("api", "api.operations.queries"): "duckdb_query spark_query sql sql_history sql_time_travel",
    ("api", "api.operations.recovery"): (
        "expired_input integrity lake_snapshots recovery_advice republishing restore revert reverted_inputs"
    ),
    ("api", "api.operations.topics"): (
        "configuration copying declarations inheritance lake_settings lifecycle reloading"
    ),
    ("api", "lake"): "lake",
    ("api.sources", "sources"): "streaming",
    ("delta", "storage"): "session",
    ("ingest", "ingest.inputs"): "inference",
    ("inputs", "ingest"): "identity",
    ("inputs", "ingest.inputs"): "inference",
    ("job", "job.commands"): "compare each_topic flags parameters republish self_test",
    ("job", "job.config"): "settings source_options",
    ("job", "job.leases"): "heartbeat holder lease",
    ("job", "job.reporting"): "alerts backlog cycles freshness report_files",
    ("job", "job.running"): (
        "continuous databases engines held_leases preparation provenance run run_all start steps workload"
    ),
    ("job", "lake"): "lake notebook",
    ("job", "setup"): "draft init replicate sample_checks",
    ("job.config", "adoption"): "adoption python_adoption",
    ("job.config", "setup"): (
        "draft file_store init kept_options kept_settings keywords lost_input lost_rows map_columns mapped_sample"
        " python_init replacement replicate sample_checks setup_plan topic_setup value_formats"
    ),
    ("latest", "checks"): (
        "adopted_keys erased_native erased_records key_updates known_keys late_updates partial redelivery revivals"
        " skipped_rows sync"
    ),
    ("latest", "latest.erasure"): "erased erased_inputs erased_keys erased_versions",
    ("latest", "sources.adoption"): "applied_events",
    ("maintenance", "compaction"): "truncate",
    ("maintenance", "recovery"): "intents",
    ("maintenance", "recovery.repair"): "missing_records repair replay",
    ("maintenance.cleaner", "compaction"): (
        "clean cleaning_plan due explain findings ranking retention rewrite roll tombstones version_retention winners"
    ),
    ("maintenance.erasure", "erasure"): (
        "commit_files completion erase matching occurrences old_files progress published receipt redaction"
        " registration targets"
    ),
    ("maintenance.revert", "recovery.revert"): (
        "changes correction dumps entries evidence kept places steps target withdrawn_files"
    ),
    ("model", "model.results"): "databases",
    ("publishing", "adoption"): "reconciliation",
    ("publishing", "publishing.comparison"): "applied difference_report differences",
    ("readers", "latest"): "bootstrap",
    ("readers", "log"): "read",
    ("snapshots", "recovery.restore"): "epochs plan reinstatement removed_inputs restore target_checks",
    ("sources.merge_history", "publishing.merge_history"): "conditions judging review statements",
    ("sources.takeover", "sources.adoption"): "events position steps",
}
MOVED_MODULES |= {
    f"lakelog.{former}.{name}": f"lakelog.{present}.{name}"
    for (former, present), names in MOVED_BETWEEN_PACKAGES.items()
    for name in names.split()
}
REMOVED_PACKAGES = (
    "lakelog.api.sources",
    "lakelog.delta",
    "lakelog.inputs",
    "lakelog.maintenance.cleaner",
    "lakelog.maintenance.erasure",
    "lakelog.maintenance.revert",
    "lakelog.readers",
    "lakelog.sources.merge_history",
    "lakelog.sources.takeover",
)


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
