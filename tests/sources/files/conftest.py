import pytest

from tests.sources.files.projects import Project


@pytest.fixture
def project(spark, cli, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    return Project(spark, cli)
