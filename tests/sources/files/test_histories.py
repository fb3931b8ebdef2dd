"""Short histories of careless deliveries through ``init`` and ``run``, on a disk, on S3 and over Spark Connect."""

import json
import os
import zipfile
from pathlib import Path

import pytest
import tomlkit
from deltalake import DeltaTable

from lakelog import Lake, LakelogError, LakelogWarning
from lakelog.api.binding.access import get_context
from lakelog.ingest.staging import spark as staging
from lakelog.sources.files.directory import DirectorySource
from tests.cluster.commands import start_commands, write_configuration
from tests.cluster.servers import BUCKET, run_moto
from tests.job.catalogs import create_schema
from tests.platforms.connect_server import connect_to
from tests.sources.files.folders import Folder
from tests.sources.files.sender import ERROR_PAGE, Sender, play

QUARANTINE = {"quality.on.failure": "quarantine"}


class DiskFolder(Folder):
    def write(self, name, content, modified=None):
        super().write(name, content, modified)
        path = Path("in", name)
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(content)
        os.utime(path, (self.now, self.files[name][1]))

    def remove(self, name):
        Path("in", name).unlink()
        return super().remove(name)


class BucketFolder(Folder):
    def __init__(self, client):
        super().__init__()
        self.client = client

    def write(self, name, content, modified=None):
        super().write(name, content, modified)
        self.client.put_object(Bucket=BUCKET, Key=f"in/{name}", Body=content)

    def remove(self, name):
        self.client.delete_object(Bucket=BUCKET, Key=f"in/{name}")
        return super().remove(name)


class Project:
    """The topic t of the lakelog.toml in the working directory. ``run_once`` returns the report of a run."""

    def __init__(self, run_once, read_rows=None):
        self._run_once = run_once
        self._read_rows = read_rows or (lambda: DeltaTable("lake/t/published").to_pyarrow_table(engine="datafusion"))
        self._config = tomlkit.parse(Path("lakelog.toml").read_text()).unwrap()
        self.settings = self._config["topics"]["t"]["sources"][0]

    @property
    def rows(self):
        return {row["id"]: row["qty"] for row in self._read_rows().to_pylist()}

    def run(self):
        Path("lakelog.toml").write_text(tomlkit.dumps(self._config))
        error = self._run_once()["error"]
        return error and error["message"]


@pytest.fixture(autouse=True)
def working_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.fixture
def init(spark, cli):
    def create_project(options=""):
        answer = cli(f"init t ./in --key-columns id --recursive --yes {options}")
        assert answer.code == 0, answer
        return Project(lambda: json.loads(cli("run t --json").out))

    return create_project


def together(*incidents):
    """Combine incidents into one with a single run."""

    def happen_together():
        for incident in incidents:
            list(incident())
        yield True

    return happen_together


@pytest.mark.long
def test_changes_on_a_disk(init, cli):
    folder = DiskFolder()
    folder.write("12-30-2025.csv", b"id,qty\n1,1\n")
    folder.write("12-30-2025.csv.md5", b"d41d8cd9")
    project = init()
    assert cli("topic configure t input.hazards.allowed=cut_file").code == 0
    folder.write("01-01-2026.csv", b"id,qty\n1,3\n2,12")
    folder.write("01-02-2026.csv", b"id,qty\n1,4,4\n")
    assert 'exclude = ["01-02-2026.csv"]' in project.run()
    assert project.rows == {1: 3, 2: 12}
    assert "01-02-2026.csv, line 2" in project.run()

    project.settings["exclude"] = ["01-02-2026.csv"]
    folder.write("01-01-2026.csv", b"id,qty\n1,3\n2,1275\n")
    folder.write("12-31-2025.csv", b"id,qty\n1,2\n3,2\n")
    folder.write("again.csv", b"id,qty\n1,1\n")
    assert project.run() is None
    assert project.rows == {1: 3, 2: 1275, 3: 2}
    status = " ".join(cli("status t").out.split())
    for phrase in ("again.csv (a copy of 12-30-2025.csv)", ".md5 (not a data file)", "2026.csv (matches exclude)"):
        assert phrase in status


@pytest.mark.long
def test_dumps_in_parts_on_a_disk(init, cli):
    sender = Sender(DiskFolder(), "parts", are_dumps=True, seed=1)
    sender.send()
    project = init("--sync")
    housekeeping = together(sender.compress, sender.archive, sender.resend, sender.copy_folder)
    assert len(play(sender, project, [sender.upload_slowly, sender.fail, housekeeping])) == 1

    sender.folder.write("2026-02-01/part-00000.csv", b"id,qty\n1,1\n")
    sender.folder.write("2026-02-01/part-00001.csv", b"id,qty\n2,2\n")
    for part in Path("in/2026-02-01").iterdir():
        part.touch()
    assert "waiting for 2026-02-01/*" in " ".join(cli("status t").out.split())
    sender.folder.write("2026-02-01/_SUCCESS", b"")
    assert cli(project.run().split("`")[1].removeprefix("lakelog ")).code == 0
    assert (project.run(), project.rows) == (None, {1: 1, 2: 2})


@pytest.mark.long
def test_whole_dumps_that_are_named_like_parts_are_not_mixed(init):
    folder = DiskFolder()
    folder.write("part-00000.csv", b"id,qty\n1,1\n2,2\n3,3\n")
    folder.write("_SUCCESS", b"")
    project = init("--sync")
    assert project.run() is None
    folder.write("part-00001.csv", b"id,qty\n1,1\n2,5\n")
    assert "The source stops here" in project.run()
    assert project.rows == {1: 1, 2: 2, 3: 3}

    folder.remove("part-00000.csv")
    folder.write("_SUCCESS", b"")
    assert (project.run(), project.rows) == (None, {1: 1, 2: 5})


@pytest.mark.long
def test_upload_that_was_cut_within_a_key(init):
    folder = DiskFolder()
    # This sender writes no final line break, so nothing shows the cut.
    folder.write("d1.csv", b"qty,id\n1,12")
    project = init()
    folder.write("d2.csv", b"qty,id\n2,5\n2,12")
    folder.write("d3.csv", b"qty,id\n3,5\n")
    assert project.run() is None
    folder.write("d2.csv", b"qty,id\n2,5\n2,1275\n")
    assert (project.run(), project.rows) == (None, {12: 1, 5: 3, 1275: 2})


@pytest.mark.long
def test_cut_upload_stops_if_its_start_cannot_be_reverted(lake, monkeypatch):
    topic = lake.create_topic("t", key="id BIGINT", value="qty BIGINT")
    source = DirectorySource(os.path.abspath("in"))
    folder = DiskFolder()
    folder.write("d1.csv", b"qty,id\n1,5")
    folder.write("d2.csv", b"qty,id\n2,12")
    with monkeypatch.context() as patch:
        # Early releases did not record the file of each record.
        patch.setattr(staging, "_list_files", lambda counts: ())
        assert len(source.append(get_context(topic)).batches) == 1
    folder.write("d2.csv", b"qty,id\n2,1275\n")
    with pytest.raises(LakelogError, match="A row whose key was cut short may stay") as stopped:
        source.append(get_context(topic))
    topic.resume(accept=stopped.value.details["accept"])
    with pytest.warns(LakelogWarning, match="cut short"):
        source.append(get_context(topic))
    assert dict(topic.latest(fresh=True).select("id", "qty").collect()) == {5: 1, 12: 2, 1275: 2}


@pytest.mark.long
def test_last_file_to_arrive_wins_on_request(init):
    folder = DiskFolder()
    folder.write("2026-01-03.csv", b"id,qty\n1,3\n")
    project = init("--order-by none --file-order arrival")
    assert project.run() is None
    folder.write("2026-01-02.csv", b"id,qty\n1,2\n")
    assert (project.run(), project.rows) == (None, {1: 2})


@pytest.mark.long
def test_reused_name_and_a_zipped_archive(init):
    folder = DiskFolder()
    folder.write("changes.csv", b"id,qty\n1,1\n2,1\n")
    project = init()
    assert project.run() is None
    folder.write("changes.csv", b"id,qty\n1,2\n3,2\n")
    with zipfile.ZipFile("in/monday.zip", "w") as archive:
        archive.writestr("changes.csv", "id,qty\n1,1\n2,1\n")
    assert (project.run(), project.rows) == (None, {1: 2, 2: 1, 3: 2})


def declare_topic(directory, settings):
    topic = {
        "key": "id BIGINT",
        "value": "qty BIGINT",
        "settings": {"publish.table": True, "input.hazards": "fail", **settings},
        "sources": [{"directory": directory, "recursive": True, "file_order": "auto"}],
    }
    return tomlkit.dumps({"topics": {"t": topic}})


@pytest.mark.long
def test_error_pages_are_set_aside_and_their_corrections_take_their_place(lake, clock):
    topic = lake.create_topic("t", key="id BIGINT", value="qty BIGINT", settings=QUARANTINE)
    source = DirectorySource(os.path.abspath("in"))
    folder = DiskFolder()
    folder.write("d1.csv", ERROR_PAGE)
    folder.write("d2.csv.gz", ERROR_PAGE)
    folder.write("d3.parquet", ERROR_PAGE)
    folder.write("d4.csv", b"id,qty\n1,4\n")
    taken = source.append(get_context(topic))
    assert (taken.files, sorted(taken.skipped)) == (1, ["d1.csv", "d2.csv.gz", "d3.parquet"])
    assert source.find_backlog(get_context(Lake(lake.root).topic("t"))).items == 0

    clock.tick(1000)
    folder.write("d1.csv", b"id,qty\n1,1\n2,1\n")
    folder.write("d5.csv", b"id,amount\n1,5\n")
    with pytest.raises(LakelogError, match=r'amount.*exclude = \["d5.csv"\]'):
        source.append(get_context(topic))
    assert {row["id"]: row["qty"] for row in topic.latest(fresh=True).collect()} == {1: 4, 2: 1}


@pytest.mark.long
def test_changes_over_spark_connect_in_a_catalog(spark):
    sender = Sender(DiskFolder(), "counter", are_dumps=False, seed=2)
    with create_schema(spark) as schema, connect_to(spark) as client:
        Path("lakelog.toml").write_text(f'root = "{schema}"\n{declare_topic("./in", QUARANTINE)}')
        lake = Lake(client, schema)
        lake.apply("lakelog.toml")

        def run_once():
            try:
                return lake.run("lakelog.toml")[0].to_dict()
            except LakelogError as error:
                return {"error": error.to_dict()}

        project = Project(
            run_once,
            lambda: client.table(f"{schema}.t_published").toArrow(),
        )
        stops = play(sender, project, [sender.deliver_late, together(sender.fail, sender.compress, sender.resend)])
    assert ["d1.csv arrived after d2.csv" in message for message in stops] == [True]


@pytest.mark.integration
@pytest.mark.long
@pytest.mark.java
def test_changes_on_s3(tmp_path):
    # The commands share the session that apply starts, which needs an S3 setting to get the connector.
    session = {"spark.hadoop.fs.s3a.path.style.access": "true"}
    write_configuration(tmp_path, "./lake", declare_topic(f"s3a://{BUCKET}/in", QUARANTINE), session)
    with run_moto(tmp_path) as store, start_commands(tmp_path, store.environment) as lakelog:
        sender = Sender(BucketFolder(store.client()), "american", are_dumps=False, seed=3)
        lakelog("apply")
        project = Project(lambda: json.loads(lakelog("run t --json").out))
        housekeeping = together(sender.compress, sender.archive, sender.resend, sender.copy_folder)
        assert play(sender, project, [sender.add_companions, sender.fail_and_correct, housekeeping]) == []
