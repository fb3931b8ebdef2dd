"""Translation of Spark, Delta and Python errors. Needs no Spark session."""

from __future__ import annotations

import pytest

from lakelog.errors import Damaged, GateFailed, InvalidRequest, NotFound, NotReady
from lakelog.storage.errors import translate_errors, translate_input_errors


@pytest.mark.parametrize(
    "error",
    [
        OverflowError("date value out of range"),
        ValueError("year 12000 is out of range"),
        ValueError("year -3 is out of range"),
    ],
)
def test_out_of_range_date_suggests_a_cast(error: Exception) -> None:
    with pytest.raises(InvalidRequest, match="years 1 to 9999.*CAST"), translate_errors("t"):
        raise error


def test_other_value_errors_propagate() -> None:
    with pytest.raises(ValueError, match="is none"), translate_errors("t"):
        raise ValueError("the date is none")


@pytest.mark.parametrize(
    ("says", "kind", "shown"),
    [
        (
            "An error occurred while calling o5.sql.\n: org.apache.spark.SparkException: Job aborted\n\tat"
            " a.b(C.java)\n"
            "Caused by: java.io.UncheckedIOException: org.apache.hadoop.fs.ChecksumException: Checksum error:"
            " file:/a/00003.json at 0",
            Damaged,
            "ChecksumException: Checksum error",
        ),
        (
            "An error occurred while calling o5.collectToPython.\n: org.apache.spark.SparkException:"
            " [STAGE_MATERIALIZATION_MULTIPLE_FAILURES]"
            " Multiple failures (2) in stage materialization:\n[FAILED_READ_FILE.NO_HINT] Encountered error while"
            " reading file a.parquet",
            Damaged,
            "[FAILED_READ_FILE.NO_HINT] Encountered error while reading file a.parquet",
        ),
        (
            "(java.io.FileNotFoundException) File file:/a/_delta_log does not exist",
            NotFound,
            "t: there is no Delta table or file of that name.",
        ),
        (
            "(java.net.UnknownHostException) bucket.example: Name or service not known",
            NotReady,
            "unknown host bucket.example.",
        ),
        (
            "[DELTA_VERSION_NOT_FOUND] Cannot time travel Delta table to version 9. Available versions: [2, 3].",
            NotFound,
            "t: there is no version 9. Its versions are 2 to 3.",
        ),
    ],
)
def test_java_file_and_version_errors_are_translated(says: str, kind: type[Exception], shown: str) -> None:
    with pytest.raises(kind) as error, translate_errors("t"):
        raise RuntimeError(says)
    assert shown in str(error.value)
    assert "calling" not in str(error.value)


@pytest.mark.parametrize(
    "sign", ["TABLE_OR_VIEW_NOT_FOUND", "DELTA_SCHEMA_CHANGE_SINCE_ANALYSIS", "FAILED_READ_FILE.NO_HINT"]
)
def test_record_text_is_not_mistaken_for_a_spark_condition(sign: str) -> None:
    says = f"record 0: n should be int but is [{sign}]"
    with pytest.raises(GateFailed) as error, translate_input_errors():
        raise GateFailed(says)
    assert str(error.value) == says
