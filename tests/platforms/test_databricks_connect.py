"""Databricks' own client in place of PySpark, connected to a Spark Connect server on loopback."""

import json
import os
import shutil
import subprocess

import pytest

from lakelog import NotReady
from lakelog.project.settings import Settings
from tests.cluster.servers import CACHE
from tests.job.catalogs import create_schema
from tests.platforms.connect_server import connect_to
from tests.races.processes import REPOSITORY

VERSION = "18.0.9"


def install_client():
    """Return the Python of an environment that has the client and lakelog's own requirements."""
    folder = CACHE / f"databricks-connect-{VERSION}"
    if not (folder / "made").exists():
        python = shutil.which("python3.12")
        if python is None or subprocess.run([python, "--version"], check=False).returncode:
            pytest.skip("databricks-connect needs python3.12 on the PATH")
        subprocess.run([python, "-m", "venv", "--clear", folder], check=True)
        packages = [f"databricks-connect=={VERSION}", REPOSITORY]
        subprocess.run([folder / "bin" / "python", "-m", "pip", "install", "-q", *packages], check=True)
        (folder / "made").touch()
    return folder / "bin" / "python"


@pytest.mark.integration
@pytest.mark.long
@pytest.mark.classic("starts a Spark Connect server in the session's JVM")
def test_self_test(spark, tmp_path):
    python = install_client()
    with create_schema(spark) as root, connect_to(spark) as client:
        # Without the user's variables and home directory, the client knows of no workspace.
        environment = {
            "HOME": str(tmp_path),
            "PATH": os.defpath,
            "PYTHONPATH": str(REPOSITORY),
            "SPARK_REMOTE": f"sc://{client.client._builder.endpoint}",
        }
        command = [python, "-m", "lakelog.cli.main", "doctor", "--spark", "--self-test", "--debug", "--json"]
        result = subprocess.run(
            [*command, "--root", root], cwd=tmp_path, env=environment, capture_output=True, text=True, check=False
        )

    assert result.returncode == 0, result.stdout + result.stderr
    checks = {check["name"]: check for check in json.loads(result.stdout)["checks"]}
    assert f"databricks-connect {VERSION}" in checks["platform"]["found"]
    skipped = {name for name, check in checks.items() if check["state"] != "ok"}
    assert skipped == {"csv", "json", "decode", "native", "quality"}


def test_doctor_does_not_advise_replacing_the_client(cli, monkeypatch):
    monkeypatch.setattr("lakelog.storage.databricks_connect.find_version", lambda: VERSION)

    in_catalog, on_path = cli("doctor --root main.sales"), cli("doctor --root ./lake")

    assert in_catalog.code == 0 and f"databricks-connect {VERSION}" in in_catalog.out
    assert "pip install" not in in_catalog.out
    assert on_path.code == 2 and "commands reach only a catalog" in on_path.out
    with pytest.raises(NotReady, match="commands reach only a catalog"):
        Settings(root="/lake").open_session()
