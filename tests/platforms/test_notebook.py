"""The quickstart notebook works in a catalog over Spark Connect, in a client without delta-rs."""

import json
import re
import subprocess
import sys

import pytest

from tests.docs.pages import ROOT
from tests.job.catalogs import create_schema
from tests.platforms.connect_server import connect_to

SHIPPED = ("1001", "shipped", "19.90")
UNPAID = ("1003", "new", "42.00")
OVERPAID = ("1003", "paid", "420.00")
LATER = ("1004", "new", "7.50")


@pytest.mark.integration
@pytest.mark.classic("starts a Spark Connect server in the session's JVM")
def test_quickstart(spark, tmp_path):
    with create_schema(spark) as schema, connect_to(spark) as client:
        url = f"sc://{client.client._builder.endpoint}"
        parameters = json.dumps({"SCHEMA": schema, "DIRECTORY": str(tmp_path)})
        command = [sys.executable, "-m", "tests.platforms.notebook_client", "jobs/quickstart.ipynb", url, parameters]
        process = subprocess.run(command, cwd=ROOT, capture_output=True, text=True)
        assert process.returncode == 0, process.stderr
        assert client.sql(f"SHOW TABLES IN {schema} LIKE 'demo*'").collect() == []

    outputs = json.loads(process.stdout)
    shown = {cell: re.findall(r"\| *(\d+)\| *(\w+)\| *([\d.]+)\|", text) for cell, text in outputs.items() if text}
    assert shown == {
        "query": [SHIPPED, UNPAID],
        "reject": [SHIPPED, UNPAID],
        "load-more": [SHIPPED, OVERPAID, LATER],
        "revert": [SHIPPED, UNPAID, LATER],
        "restore": [SHIPPED, UNPAID],
    }
    assert "column_values_to_be_between(amount)" in outputs["reject"]
    assert list(tmp_path.iterdir()) == []
    (error,) = [line for line in process.stderr.splitlines() if "ERROR" in line]
    assert "typo_of_the_user" in error
    assert "LakelogWarning" not in process.stderr
