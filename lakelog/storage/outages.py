"""Tell a store that is unavailable for now from one that denies access. Neither is damage."""

from __future__ import annotations

import re

from lakelog.errors import Conflict, LakelogError, NotReady

STATUS = r"(?:non-2xx status code: |Service: S3, Status Code: )"
# How obstore and delta-rs, the AWS SDK for Java, Hadoop and pyarrow report a server's error or a failed connection.
UNAVAILABLE = re.compile(
    rf"{STATUS}(?:429|50[0234])\b|AWSServiceThrottledException|AWSStatus500Exception"
    r"|error sending request|Unable to execute HTTP request"
    r"|AWS Error (?:SLOW_DOWN|SERVICE_UNAVAILABLE|INTERNAL_FAILURE|NETWORK_CONNECTION)"
)
DENIED = re.compile(rf"{STATUS}40[13]\b|lacked the necessary privileges|AWS Error ACCESS_DENIED")
# A host without an address is usually a typo, which no retry corrects.
UNKNOWN_HOST = re.compile(r"UnknownHostException|dns error|resolve host")


def is_store_error(error: BaseException) -> bool:
    """Return whether obstore raised an error."""
    return type(error).__module__.startswith(("obstore", "pyo3_object_store"))


def translate_outage(problem: str, error: BaseException) -> LakelogError | None:
    """Return `build_access_error` if an error has a store's refusal or a failed connection, and otherwise None."""
    return build_access_error(problem, error) if UNAVAILABLE.search(str(error)) or DENIED.search(str(error)) else None


def build_access_error(problem: str, error: BaseException, *, effect: str = "") -> LakelogError:
    """Build the error for a failed request, which is retryable if the store is only unavailable."""
    text = str(error)
    lines = text.strip().splitlines() or [type(error).__name__]
    cause = next((line for line in lines if UNAVAILABLE.search(line) or DENIED.search(line)), lines[0])
    message = f"{problem}: {cause.strip()[:500].rstrip('.: ')}."
    if UNAVAILABLE.search(text) and not DENIED.search(text) and not UNKNOWN_HOST.search(text):
        # Writers take a `Conflict` as proof that they have not committed, which a failed request is not.
        outage = NotReady(message, effect=effect, fix="Try again when the store is available.")
        outage.exit_code = Conflict.exit_code
        outage.retryable = True
        return outage
    is_local = isinstance(error, OSError) and error.errno is not None
    fix = "Check its permissions and its disk." if is_local else "Check the store's endpoint, region and credentials."
    return NotReady(message, effect=effect, fix=fix)
