"""The shared session's local file system behaves as Hadoop's."""

import pytest

from tests.conftest import QUICK

SETTING = "fs.AbstractFileSystem.file.impl"
pytestmark = [
    pytest.mark.long,
    pytest.mark.classic("calls Hadoop in the JVM"),
    pytest.mark.skipif(not QUICK, reason="the session has Hadoop's own file system"),
]


def commit_twice(spark, folder, file_system):
    """Put one file in place as Delta does, let a second collide with it, and return the files with their modes."""
    hadoop = spark._jvm.org.apache.hadoop
    conf = hadoop.conf.Configuration()
    conf.set(SETTING, file_system)
    store = spark._jvm.io.delta.storage.HDFSLogStore(conf)
    folder.mkdir()

    def commit(line):
        lines = spark._jvm.java.util.Collections.singletonList(line).iterator()
        store.write(hadoop.fs.Path((folder / "0.json").as_uri()), lines, False, conf)

    commit("first")
    with pytest.raises(Exception, match="FileAlreadyExistsException"):
        commit("second")
    return {file.name: (file.read_bytes(), file.stat().st_mode) for file in folder.iterdir()}


def test_commit_leaves_the_same_files(spark, tmp_path):
    own = spark._jsc.hadoopConfiguration().get(SETTING)
    assert own.endswith(".QuickLocalFs")
    files = commit_twice(spark, tmp_path / "own", own)
    assert files["0.json"][0] == b"first\n"
    assert files == commit_twice(spark, tmp_path / "hadoop", "org.apache.hadoop.fs.local.LocalFs")
