import pytest

from tests.sources.databases.servers import PASSWORD, POSTGRESQL_VERSIONS, PostgreSQL


@pytest.fixture
def postgres():
    with PostgreSQL() as server:
        yield server


@pytest.fixture(params=POSTGRESQL_VERSIONS)
def each_postgres(request):
    with request.param() as server:
        yield server


@pytest.fixture
def here(spark, tmp_path, monkeypatch):
    """An empty working directory, with the password in the environment."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("DB_PASSWORD", PASSWORD)
    return tmp_path
