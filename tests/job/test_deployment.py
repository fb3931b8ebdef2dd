"""One lakelog.toml goes through git from a development root to a production catalog, with nobody at a terminal."""

import shutil
import subprocess

import pytest

from lakelog import InvalidConfig, Lake
from tests.job.catalogs import create_schema
from tests.platforms.connect_server import connect_to

TOML = """root = "./lake"

[topics.lines]
key = "order_id INT"
value = "line INT, cents INT"
settings = {"publish.table" = true}
sources = [{directory = "env:LANDING/lines", transform = "deployed_code:to_cents"}]
"""
CODE = """def to_cents(df):
    return df.selectExpr("* EXCEPT (euros)", "CAST(euros AS INT) * 10 AS cents")
"""


class Repository:
    """A git repository, from which each release is checked out into a directory of its own."""

    def __init__(self, folder):
        self.folder = folder
        self._release = None
        folder.mkdir()
        self.git("init")

    def git(self, *arguments):
        identity = ["-c", "user.name=Test", "-c", "user.email=test@example.com", "-c", "commit.gpgsign=false"]
        done = subprocess.run(["git", *identity, *arguments], cwd=self.folder, check=True, capture_output=True)
        return done.stdout.decode().strip()

    def commit(self, name, text):
        (self.folder / name).write_text(text)
        self.git("add", name)
        self.git("commit", "-m", f"Change {name}")

    def edit(self, name, old, new):
        self.commit(name, (self.folder / name).read_text().replace(old, new))

    def release(self):
        """Replace the last checkout by a new one, and return its read-only file."""
        if self._release:
            shutil.rmtree(self._release)
        self._release = self.folder.with_name(self.git("rev-parse", "HEAD"))
        self.git("clone", ".", str(self._release))
        (self._release / "lakelog.toml").chmod(0o444)
        return self._release / "lakelog.toml"


def deliver(landing, name, text):
    (landing / "lines").mkdir(parents=True, exist_ok=True)
    (landing / "lines" / name).write_text(text)


@pytest.mark.long
@pytest.mark.filterwarnings("ignore:.*has no column note")
@pytest.mark.skipif(shutil.which("git") is None, reason="needs git")
def test_one_file_from_development_to_production(spark, cli, tmp_path, monkeypatch):
    repository = Repository(tmp_path / "work")
    repository.commit("deployed_code.py", CODE)
    repository.commit("lakelog.toml", TOML)
    monkeypatch.chdir(repository.folder)
    monkeypatch.setenv("LANDING", "./samples")
    deliver(repository.folder / "samples", "1.csv", "order_id,line,euros\n999,1,1\n")
    assert cli("apply").code == cli("run --all").code == 0

    landing = tmp_path / "landing"
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("LANDING", str(landing))
    deliver(landing, "1.csv", "order_id,line,euros\n1,1,5\n2,1,0\n")
    with create_schema(spark) as schema, connect_to(spark) as client:
        lake = Lake(client, schema)
        table = f"{schema}.lines_published"

        def read():
            return sorted(map(tuple, client.table(table).select("order_id", "line", "cents").collect()))

        def plan(file):
            (change,) = lake.apply(file, dry_run=True).topics
            return change.action

        file = repository.release()
        assert plan(file) == "create"
        lake.apply(file)
        lake.run(file)
        assert read() == [(1, 1, 50), (2, 1, 0)]

        # A new column changes the topic in place.
        repository.edit("lakelog.toml", "cents INT", "cents INT, note STRING")
        deliver(landing, "2.csv", "order_id,line,euros,note\n1,2,7,gift\n")
        file = repository.release()
        with pytest.raises(InvalidConfig, match="lake.apply"):
            lake.run(file)
        assert plan(file) == "update"
        lake.apply(file)
        lake.run(file)
        assert read() == [(1, 2, 70), (2, 1, 0)]

        # A corrected transform reaches the loaded rows only in a backfill, which touches no other row.
        repository.edit("deployed_code.py", "* 10 ", "* 100 ")
        file = repository.release()
        assert plan(file) == "backfill"
        version = client.sql(f"DESCRIBE HISTORY {table} LIMIT 1").first().version
        lake.backfill(file, topic="lines")
        corrected = [(1, 2, 700), (2, 1, 0)]
        assert (read(), plan(file)) == (corrected, "none")
        changes = client.sql(f"SELECT _change_type, cents FROM table_changes('{table}', {version + 1})").collect()
        assert sorted(map(tuple, changes)) == [("update_postimage", 700), ("update_preimage", 70)]

        # Another key stops the plan and the run until its backfill.
        repository.edit("lakelog.toml", 'INT"\nvalue = "line INT, ', 'INT, line INT"\nvalue = "')
        file = repository.release()
        for command in (plan, lake.run):
            with pytest.raises(InvalidConfig, match="key cannot change.*lake.backfill"):
                command(file)
        lake.backfill(file, topic="lines")
        assert read() == [(1, 1, 500), *corrected]

        lake.backfill(file, topic="lines", undo=True)
        assert read() == corrected
        repository.git("revert", "--no-edit", "HEAD")
        deliver(landing, "3.csv", "order_id,line,euros,note\n3,1,9,\n")
        file = repository.release()
        assert plan(file) == "none"
        lake.run(file)
        assert read() == [*corrected, (3, 1, 900)]
