"""A check passes over rows that it cannot read, but a failure of Spark itself must not skip it."""

from types import SimpleNamespace

import pytest
from pyspark.errors.exceptions import connect

from lakelog import InvalidRequest
from lakelog.checks import skipped_rows
from lakelog.model.config import TopicConfig
from lakelog.model.mapping import RowMapping


def check_skipped_rows(monkeypatch, error):
    def fail(*arguments, **options):
        raise error

    monkeypatch.setattr(skipped_rows, "apply_mapping", fail)
    log = SimpleNamespace(name="orders", config=TopicConfig({}), types=None)
    return skipped_rows.flag_skipped_rows(log, log, None, RowMapping.of(where="qty > 0"), "request", None, 0)


@pytest.mark.parametrize("kind", [InvalidRequest, connect.AnalysisException, connect.NumberFormatException])
def test_skipped_rows_need_not_fit_the_mapping(monkeypatch, kind):
    assert check_skipped_rows(monkeypatch, kind("A skipped row does not fit.")) == "request"


def test_a_failed_job_over_spark_connect_does_not_skip_the_check(monkeypatch):
    with pytest.raises(connect.SparkException, match="stage failure"):
        check_skipped_rows(monkeypatch, connect.SparkException("Job aborted due to stage failure"))
