"""A job runs a transform's UDF on an executor that has none of its files."""

import os
import subprocess
import sys
from pathlib import Path

import pyspark
import pytest
from deltalake import DeltaTable

from lakelog import Lake
from lakelog.storage.local_spark.prerequisites import SPARK_ENV_VARIABLES, fetch_delta_jars
from lakelog.storage.session import LOOPBACK
from tests.conftest import QUICK_SPARK
from tests.docs.pages import ROOT
from tests.ingest.transforms.shop import write

CONFIG = """
root = "./lake"
[topics.orders]
key = "id BIGINT"
value = "label STRING"
settings = {"publish.table" = true}
sources = [{directory = "./in", transform = "silver:clean", input_types = {id = "BIGINT", qty = "INT"}}]
"""
LABELS = """
from importlib.machinery import PathFinder

def describe(qty):
    return f"{qty * 2} {'with' if PathFinder.find_spec('labels') else 'without'} the file"
"""
SILVER = """
import labels
from pyspark.sql.functions import udf

def clean(df):
    return df.select("id", udf(labels.describe)("qty").alias("label"))
"""


@pytest.mark.long
@pytest.mark.integration
def test_udf_on_a_separate_executor(spark, tmp_path):
    files = {"lakelog.toml": CONFIG, "labels.py": LABELS, "silver.py": SILVER, "in/d1.csv": "id,qty\n1,21\n"}
    for name, text in files.items():
        write(tmp_path / "job" / name, text)
    Lake(spark, str(tmp_path / "job" / "lake")).apply(tmp_path / "job" / "lakelog.toml")
    home = Path(pyspark.__file__).parent
    settings = {
        **QUICK_SPARK,
        **LOOPBACK,
        "spark.jars.packages": "",
        "spark.jars": ",".join(map(str, fetch_delta_jars(print))),
        "spark.ui.enabled": "false",
        "spark.databricks.delta.snapshotPartitions": "1",
        **{f"spark.{side}.extraJavaOptions": "-XX:TieredStopAtLevel=1" for side in ("driver", "executor")},
    }
    command = [home / "bin" / "spark-submit", "--master", "local-cluster[1,1,1024]"]
    command += ["--properties-file", ROOT / "jobs" / "spark-defaults.conf"]
    command += [f"--conf={name}={value}" for name, value in settings.items()]
    command += [ROOT / "jobs" / "run.py", "--config", tmp_path / "job" / "lakelog.toml", "--all"]
    environment = {name: value for name, value in os.environ.items() if name not in SPARK_ENV_VARIABLES}
    environment |= {"PYSPARK_PYTHON": sys.executable, "SPARK_LOCAL_IP": "127.0.0.1", "SPARK_HOME": str(home)}

    job = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False)

    assert job.returncode == 0, job.stdout + job.stderr[-3000:]
    published = DeltaTable(tmp_path / "job" / "lake" / "orders" / "published")
    assert published.to_pyarrow_table(engine="datafusion").to_pylist() == [{"id": 1, "label": "42 without the file"}]
