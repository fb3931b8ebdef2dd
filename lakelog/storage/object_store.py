"""Detect S3 configurations in which concurrent writers can lose commits.

A Delta commit must never overwrite another commit's file. Azure, Google Cloud Storage and HDFS guarantee that. On S3,
Delta's default LogStore checks and then writes, so one of two concurrent commits can be silently lost.

lakelog's LogStore (ConditionalLogStore.java) and delta-rs commit with conditional puts instead, and Delta's DynamoDB
LogStore is safe too. LogStores meant for other storage systems do not help: Hadoop's S3 connector turns their
create-if-absent into a check and a plain put.
"""

from __future__ import annotations

import contextlib
import functools
import os
import re
from collections.abc import Callable, Iterator, Mapping
from typing import TYPE_CHECKING

from lakelog.model.names import TableRef, get_scheme
from lakelog.model.text import Diagnosis
from lakelog.model.warning import warn
from lakelog.storage import single_writer
from lakelog.storage.local_spark.log_store import LOG_STORE
from lakelog.storage.local_spark.prerequisites import get_hadoop_version
from lakelog.storage.location import is_connect_session, locate_schema
from lakelog.storage.session import HADOOP_VERSION, get_conf, read_store_settings
from lakelog.storage.store_settings import HADOOP, get_bucket
from lakelog.storage.store_settings import S3_SCHEMES as S3_SCHEMES

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

LOG_STORE_PREFIXES = ("spark.delta.logStore.", "delta.logStore.")
CONDITIONAL_CREATE = "fs.s3a.create.conditional.enabled"
# After a commit without a condition, lakelog's LogStore puts the reason in this setting, followed by the bucket.
REPORT_PREFIX = "spark.lakelog.s3.unconditional."
# Delta's LogStores that rely on check-then-write or rename, neither of which is atomic on S3.
UNSAFE_LOG_STORES = re.compile(
    r"(io\.delta\.storage|org\.apache\.spark\.sql\.delta\.storage)"
    r"\.(S3SingleDriver|GCS|HDFS|Azure|Local|Cloud|Delegating)LogStore$"
)
REMEDY = (
    "Start Spark with lakelog's LogStore:"
    f" spark.delta.logStore.{{scheme}}.impl={LOG_STORE}, with the jar that `lakelog doctor` names."
    f" {single_writer.DECLARE}"
)
DYNAMODB_REMEDY = (
    "Configure Delta's DynamoDB LogStore before Spark starts:"
    " spark.delta.logStore.{scheme}.impl=io.delta.storage.S3DynamoDBLogStore, with the packages"
    " io.delta:delta-storage-s3-dynamodb and com.amazonaws:aws-java-sdk-dynamodb."
    f" {single_writer.DECLARE}"
)


def describe_concurrency_risk(
    root: str, get_setting: Callable[[str], str | None], environment: Mapping[str, str] = os.environ
) -> Diagnosis | None:
    """Describe the risk of lost commits and its fix. Return None if there is no known risk.

    Args:
        root: The lake root.
        get_setting: Returns a Spark setting by name, or None if it is not set.
        environment: Used to detect Databricks, which has its own S3 commit service.
    """
    scheme = get_scheme(root)
    if "/" not in root or scheme not in S3_SCHEMES or environment.get("DATABRICKS_RUNTIME_VERSION"):
        return None
    store = get_log_store(root, get_setting)
    if _supports_concurrent_writers(store):
        return None
    store_name = store.rpartition(".")[2] or "Delta's default LogStore"
    return Diagnosis(
        f"{scheme}:// with {store_name} does not support concurrent writers: commits can be lost.",
        REMEDY.format(scheme=scheme),
    )


def describe_unconditional_commits(root: str, problem: str) -> Diagnosis:
    """Describe the risk of lost commits where lakelog's LogStore cannot use conditional puts, and its fix."""
    scheme = get_scheme(root)
    return Diagnosis(
        f"{scheme}:// does not support concurrent writers here, because {problem}: commits can be lost.",
        DYNAMODB_REMEDY.format(scheme=scheme),
    )


def get_log_store(root: str, get_setting: Callable[[str], str | None]) -> str:
    """Return the LogStore class configured for the root's scheme, or an empty string."""
    names = [prefix + key for key in (f"{get_scheme(root)}.impl", "class") for prefix in LOG_STORE_PREFIXES]
    return next(filter(None, map(get_setting, names)), "")


def get_startup_conf(spark: SparkSession, name: str) -> str | None:
    """Return a setting as it was when Spark started. Delta ignores a LogStore that is set later.

    Spark Connect shows only the current value.
    """
    return get_conf(spark, name) if is_connect_session(spark) else spark.sparkContext.getConf().get(name)


def _supports_concurrent_writers(store: str) -> bool:
    """Return whether a LogStore class is safe for concurrent writers on S3. The default (empty) is not."""
    return bool(store) and not UNSAFE_LOG_STORES.search(store)


def explain_spark_only_writes(spark: SparkSession, root: str) -> str:
    """Explain why delta-rs must not write to this S3 lake alongside Spark, or return an empty string if it may.

    Cost: reads one session setting for a lake on S3.
    """
    if get_scheme(root) not in S3_SCHEMES:
        return ""
    if is_connect_session(spark):
        return "lakelog cannot determine how a remote session commits to S3"
    return explain_foreign_commits(root, lambda name: get_startup_conf(spark, name))


def explain_foreign_commits(root: str, get_setting: Callable[[str], str | None]) -> str:
    """Explain why the files in an object store may not show all commits, or return an empty string if they do."""
    if os.environ.get("DATABRICKS_RUNTIME_VERSION"):
        return "Databricks coordinates the commits"
    store = get_log_store(root, get_setting)
    if store == LOG_STORE or not _supports_concurrent_writers(store):
        return ""
    return f"{store.rpartition('.')[2]} does not coordinate with delta-rs commits to S3"


def explain_unconditional_spark(root: str, settings: Mapping[str, str]) -> str:
    """Explain why Spark with these settings could overwrite a commit on S3, or return an empty string."""
    if get_scheme(root) not in S3_SCHEMES:
        return ""
    if get_log_store(root, settings.get) != LOG_STORE:
        return "Spark does not use lakelog's LogStore"
    version = settings.get(HADOOP_VERSION) or get_hadoop_version()
    if tuple(map(int, re.findall(r"\d+", version))) < (3, 4, 2):
        return f"Hadoop {version} sends no conditional puts (3.4.2 does)"
    is_off = settings.get(f"{HADOOP}{CONDITIONAL_CREATE}", "").lower() == "false"
    return f"{CONDITIONAL_CREATE} is false" if is_off else ""


@contextlib.contextmanager
def guard_commit(spark: SparkSession, table: TableRef) -> Iterator[None]:
    """Stop before a commit that could overwrite another writer's, unless a single writer is declared.

    lakelog's LogStore learns only from its first commit that a store ignores or rejects conditions. That commit warns,
    and the next one stops. Runs no Spark job.

    Raises:
        NotReady: Concurrent writers could lose commits.
    """
    path = table.path or locate_schema(spark, table)
    if get_scheme(path) not in S3_SCHEMES or single_writer.is_declared():
        yield
        return
    if risk := _find_risk(spark, path):
        single_writer.require_declared(risk)
    yield
    if problem := get_conf(spark, REPORT_PREFIX + get_bucket(path)):
        warn(str(describe_unconditional_commits(path, problem)))


def _find_risk(spark: SparkSession, path: str) -> Diagnosis | None:
    """Describe why this session could lose commits at an S3 location, as far as that is known yet."""
    if problem := get_conf(spark, REPORT_PREFIX + get_bucket(path)):
        return describe_unconditional_commits(path, problem)
    get_setting = functools.partial(get_startup_conf, spark)
    if not is_connect_session(spark) and get_log_store(path, get_setting) == LOG_STORE:
        problem = explain_unconditional_spark(path, read_store_settings(spark, LOG_STORE_PREFIXES))
        return describe_unconditional_commits(path, problem) if problem else None
    return describe_concurrency_risk(path, get_setting)
