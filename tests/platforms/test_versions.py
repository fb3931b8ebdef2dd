"""Version checks, jar names and extras, without Spark."""

import re
import sys
from importlib import metadata
from pathlib import Path
from types import SimpleNamespace

import pyspark
import pytest

from lakelog import Lake, NotReady, local_session
from lakelog.cli import doctor
from lakelog.cli.console.root import choose_engine
from lakelog.project.settings import Settings
from lakelog.storage.session import get_launcher_session
from lakelog.storage.versions import (
    MIN_DELTA_RS,
    TESTED_VERSIONS,
    build_delta_coordinates,
    find_outdated_delta_rs,
    parse_series,
)
from tests.job.recipes import PROJECT, pin


def test_old_spark_is_rejected_before_a_failing_import(monkeypatch):
    monkeypatch.setattr(pyspark, "__version__", "3.5.6")
    monkeypatch.setattr(metadata, "version", lambda name: "3.5.6")
    monkeypatch.setitem(sys.modules, "pyspark.logger", None)
    for start in (
        local_session,
        lambda: get_launcher_session({"DATABRICKS_RUNTIME_VERSION": "16.4"}),
        lambda: Lake(SimpleNamespace(version="3.5.6-amzn-1"), "main.sales"),
    ):
        with pytest.raises(NotReady, match=r"needs Spark 4\.0 or newer, but this is Spark 3\.5\.6"):
            start()
    assert next(doctor.check_packages()).state == "fail"


def test_old_client_of_a_new_server_is_rejected(monkeypatch):
    monkeypatch.setattr(pyspark, "__version__", "3.5.2")
    with pytest.raises(NotReady, match=r"this client has PySpark 3\.5\.2"):
        Lake(SimpleNamespace(version="4.1.0"), "main.sales")


def test_old_delta_rs_of_a_platform_is_not_used(monkeypatch, request):
    assert parse_series(pin("deltalake", "native")) == MIN_DELTA_RS
    monkeypatch.setattr(metadata, "version", lambda name: "1.1.4")
    find_outdated_delta_rs.cache_clear()
    request.addfinalizer(find_outdated_delta_rs.cache_clear)

    assert choose_engine(Settings(root="/data/lake"), "auto") == "spark"
    with pytest.raises(NotReady, match=r"deltalake 1\.1\.4 is too old"):
        choose_engine(Settings(root="/data/lake"), "native")


@pytest.mark.parametrize("version", ["4.0.0", "4.1.1-amzn-0", "4.1.1.5.5.20260101.1", "10.0.0"])
def test_vendor_versions_are_accepted(version):
    assert Lake(SimpleNamespace(version=version), "main.sales").has_session


def test_delta_jar_names():
    assert build_delta_coordinates("4.0.2", "4.0.0") == "io.delta:delta-spark_2.13:4.0.0"
    assert build_delta_coordinates("4.0.2", "4.2.0") == "io.delta:delta-spark_4.0_2.13:4.2.0"
    assert build_delta_coordinates("4.2.0", "4.4.1") == "io.delta:delta-spark_4.2_2.13:4.4.1"


def test_only_local_extras_install_spark():
    extras = PROJECT["project"]["optional-dependencies"]

    def installs_spark(requirement):
        if own := re.fullmatch(r"lakelog\[(.*)\]", requirement):
            return any(installs_spark(nested) for extra in own[1].split(",") for nested in extras[extra])
        return "spark" in requirement

    assert {name for name in extras if installs_spark(f"lakelog[{name}]")} == {"local", "connect", "kafka", "test"}


def test_tested_versions_are_documented():
    page = (Path(__file__).parents[2] / "docs" / "guides" / "platforms.md").read_text(encoding="utf-8")
    assert tuple(re.findall(r"^\| (4\.\d+\.\d+) \| (4\.\d+\.\d+) \|", page, re.MULTILINE)) == TESTED_VERSIONS
    assert (pin("pyspark", "local"), pin("delta-spark", "local")) in TESTED_VERSIONS
