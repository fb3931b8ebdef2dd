"""Validate the recipes with the Kubernetes schemas, the Databricks bundle classes and Airflow's DAG loader.

Each tool runs in its own cached virtual environment and reports its findings as JSON.
"""

from __future__ import annotations

import copy
import json
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from tests.cluster.servers import CACHE
from tests.job.bundles import TARGETS, bundle
from tests.job.recipes import JOBS, documents

KUBERNETES, RELEASE = ("kubernetes-validate==1.37.0",), "1.32"
DATABRICKS = ("databricks-bundles==1.22.1",)
AIRFLOW = (
    "apache-airflow>=3.1,<4",
    "apache-airflow-providers-standard",
    "apache-airflow-providers-apache-spark",
    "apache-airflow-providers-smtp",
)

VALIDATE = f"""
import json, sys
import kubernetes_validate
found = {{}}
for name, one in json.load(sys.stdin).items():
    try:
        kubernetes_validate.validate(one, "{RELEASE}", strict=True)
    except kubernetes_validate.ValidationError as error:
        found[name] = error.message
print(json.dumps(found))
"""
JOB = """
import json, sys
from databricks.bundles.jobs import Job
found = {}
for name, one in json.load(sys.stdin).items():
    try:
        Job.from_dict(one)
    except ValueError as error:
        found[name] = str(error)
print(json.dumps(found))
"""
DAGS = """
import json, sys
from airflow.dag_processing.dagbag import DagBag
found = DagBag(dag_folder=json.load(sys.stdin))
print(json.dumps({"errors": found.import_errors, "dags": sorted(found.dag_ids)}))
"""


def told(name: str, packages: tuple[str, ...], code: str, given: Any, **kwargs: str) -> Any:
    """Run Python code in an environment with the given packages, passing JSON in and out."""
    folder = CACHE / f"tools-{name}"
    python = folder / "bin" / "python"
    if not (folder / "made").exists():
        subprocess.run([sys.executable, "-m", "venv", "--clear", str(folder)], check=True)
        subprocess.run([str(python), "-m", "pip", "install", "-q", *packages], check=True, timeout=1100)
        (folder / "made").touch()
    environment = {name: value for name, value in os.environ.items() if name != "PYTHONPATH"} | kwargs
    answer = subprocess.run(
        [str(python), "-c", code], input=json.dumps(given), capture_output=True, text=True, env=environment, check=False
    )
    assert answer.returncode == 0, answer.stderr[-3000:]
    return json.loads(answer.stdout.splitlines()[-1])


@pytest.mark.long
def test_kubernetes_recipes_validate() -> None:
    """Custom resources (Spark operator, Prometheus) are left out, because the validator has no schemas for them."""
    manifests = [
        manifest
        for file in ("cronjobs.yaml", "restore.yaml")
        for manifest in documents(JOBS / "kubernetes" / file)
        if manifest
    ]
    by_name = {f"{manifest['kind']} {index}": manifest for index, manifest in enumerate(manifests)}
    assert {manifest["kind"] for manifest in manifests} == {"ConfigMap", "PersistentVolumeClaim", "CronJob", "Job"}
    wrong = copy.deepcopy(next(manifest for manifest in manifests if manifest["kind"] == "CronJob"))
    wrong["spec"]["concurencyPolicy"] = wrong["spec"].pop("concurrencyPolicy")
    assert list(told("kubernetes", KUBERNETES, VALIDATE, {**by_name, "wrong": wrong})) == ["wrong"]


@pytest.mark.long
def test_databricks_bundle_validates() -> None:
    by_name = {f"{target} {name}": job for target in TARGETS for name, job in bundle(target).items()}
    assert len(by_name) == len(TARGETS) * len(list(JOBS.glob("resources/*.job.yml"))) > 0
    wrong = {**next(iter(by_name.values())), "max_concurent_runs": 1}
    assert list(told("databricks", DATABRICKS, JOB, {**by_name, "wrong": wrong})) == ["wrong"]


@pytest.mark.soak
def test_airflow_imports_the_dags(tmp_path: Path) -> None:
    home = {"AIRFLOW_HOME": str(tmp_path / "home"), "AIRFLOW__CORE__LOAD_EXAMPLES": "False"}
    answer = told("airflow", AIRFLOW, DAGS, str(JOBS / "airflow"), **home)
    assert answer["errors"] == {}
    assert answer["dags"] == [
        "lakelog_cluster_maintain",
        "lakelog_cluster_run",
        "lakelog_maintain",
        "lakelog_restore",
        "lakelog_run",
    ]
    (tmp_path / "dags").mkdir()
    (tmp_path / "dags" / "wrong.py").write_text("from airflow.sdk import DAG\nimport nothing_of_this_name\n")
    assert len(told("airflow", AIRFLOW, DAGS, str(tmp_path / "dags"), **home)["errors"]) == 1
