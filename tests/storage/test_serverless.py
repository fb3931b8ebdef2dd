"""The main operations on a session with serverless restrictions."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from lakelog import Lake
from tests.cluster.main_path import check_main_path
from tests.serverless import simulate_serverless

if TYPE_CHECKING:
    from pyspark.sql import SparkSession


def test_main_operations_work_on_serverless(spark: SparkSession, tmp_path: Path) -> None:
    with simulate_serverless(spark) as session:
        with pytest.raises(Exception, match="CONFIG_NOT_AVAILABLE"):
            session.conf.set("spark.databricks.delta.commitInfo.userMetadata", "x")
        with pytest.raises(Exception, match="NOT_SUPPORTED_WITH_SERVERLESS"):
            session.range(1).cache()

        check_main_path(Lake(session, str(tmp_path / "lake")), tmp_path)
