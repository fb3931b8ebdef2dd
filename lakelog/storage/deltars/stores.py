"""The storage locations that delta-rs can read and write, and their URIs and storage options."""

from __future__ import annotations

import importlib.util
import os
from collections.abc import Mapping

from lakelog.errors import InvalidRequest
from lakelog.model.names import TableRef, get_scheme, to_local_path
from lakelog.storage.object_store import S3_SCHEMES, build_storage_options

# Supported URI schemes: Hadoop name to delta-rs name.
SCHEMES = {
    "": "",
    "file": "file",
    "s3": "s3",
    "s3a": "s3",
    "s3n": "s3",
    "abfs": "abfs",
    "abfss": "abfss",
    "gs": "gs",
    "az": "az",
}
# Characters that delta-rs interprets as URL syntax in a local path.
URL_CHARACTERS = ("#", "?", "%", "\\")
PACKAGES = ("deltalake", "pyarrow")
# Process-wide delta-rs storage options for S3.
_s3_options: dict[str, str] = {}
UNKNOWN_WRITER = "the LogStore used for S3 commits is unknown"
# The reason why only Spark may write to S3, or "" if delta-rs may write too.
_s3_writer = [UNKNOWN_WRITER]


def explain_unreadable(root: str) -> str:
    """Return why a root cannot be read without Spark, or "" if it can. Resolves symlinks but reads no files."""
    if "/" not in root:
        return "catalog tables require Spark"
    if get_scheme(root) not in SCHEMES:
        return f"delta-rs does not support {get_scheme(root)}://"
    path = to_local_path(root)
    if path is not None and (problem := find_path_problem(path)):
        return problem
    missing = [name for name in PACKAGES if importlib.util.find_spec(name) is None]
    return (
        f"{' and '.join(missing)} {'is' if len(missing) == 1 else 'are'} not installed"
        " (run `pip install '.[native]'` in a lakelog checkout)"
        if missing
        else ""
    )


def find_path_problem(path: str) -> str:
    """Return why delta-rs would misinterpret a local path, or "" if it would not."""
    # delta-rs resolves symlinks before it parses the path as a URL.
    special = next((character for character in URL_CHARACTERS if character in f"{path} {os.path.realpath(path)}"), None)
    return f"delta-rs interprets {special} in a directory name as URL syntax" if special else ""


def explain_unwritable(root: str) -> str:
    """Return why the lake's metadata tables cannot be written without Spark, or "" if they can.

    On S3, delta-rs commits with conditional puts. These bypass a LogStore that coordinates commits differently (a
    lock table, the Databricks commit service), so delta-rs may write only if `use_settings` has ruled that out.
    """
    if reason := explain_unreadable(root):
        return reason
    return _s3_writer[0] if get_scheme(root) in S3_SCHEMES else ""


def use_settings(spark: Mapping[str, str], *, s3_writer: str = UNKNOWN_WRITER) -> None:
    """Set this process's S3 endpoint, region and credentials from the ``spark.hadoop.fs.s3a.*`` settings.

    Anything not set comes from the environment (``AWS_ENDPOINT_URL``, ``AWS_ACCESS_KEY_ID`` and so on), as do all
    options for Azure and Google Cloud Storage.

    Args:
        spark: The Spark settings.
        s3_writer: The reason why only Spark may write to S3, or "" if delta-rs may write too.
    """
    _s3_options.clear()
    _s3_options.update(build_storage_options(spark))
    _s3_writer[0] = s3_writer


def get_table_uri(ref: TableRef) -> str:
    """Return a table's path or URI in the form that delta-rs expects."""
    path = ref.path or ""
    local = to_local_path(path)
    if local is not None:
        return local
    scheme = get_scheme(path)
    return f"{SCHEMES[scheme]}{path[len(scheme) :]}"


def get_storage_options(ref: TableRef) -> dict[str, str]:
    """Return the delta-rs storage options for a table."""
    return dict(_s3_options) if get_scheme(ref.path or "") in S3_SCHEMES else {}


def require_native(root: str) -> None:
    """Raise `InvalidRequest` if a root cannot be read without Spark."""
    reason = explain_unreadable(root)
    if reason:
        raise InvalidRequest(
            f"{root} cannot be read without Spark: {reason}."
            f" Open the lake with a Spark session: Lake(local_session(), {root!r})."
        )
