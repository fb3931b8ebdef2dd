"""The LogStore of continuous runs lists a local Delta log as Delta's own does."""

import pytest

from lakelog.storage.local_spark import log_store
from lakelog.storage.local_spark.prerequisites import fetch_delta_jars


def list_from(store, path, conf):
    files = store.listFrom(path, conf)
    listed = []
    while files.hasNext():
        file = files.next()
        listed.append((file.getPath().toString(), file.getLen(), file.getModificationTime(), file.isDirectory()))
    return listed


@pytest.mark.long
@pytest.mark.classic("loads a class into the JVM")
def test_listing_equals_that_of_delta(spark, tmp_path):
    folder = tmp_path / "a b%20c" / "_delta_log"
    (folder / "_staged_commits").mkdir(parents=True)
    for version in range(12):
        for name in (f"{version:020}.json", f"{version:020}.crc", f".{version:020}.json.crc"):
            (folder / name).write_text("x" * version)
    jvm = spark._jvm
    conf = spark._jsc.hadoopConfiguration()
    default = jvm.io.delta.storage.HDFSLogStore(conf)
    urls = spark._sc._gateway.new_array(jvm.java.net.URL, 1)
    urls[0] = jvm.java.net.URL(log_store.build_jar(fetch_delta_jars(print)).as_uri())
    loader = jvm.java.net.URLClassLoader(urls, default.getClass().getClassLoader())
    arguments = spark._sc._gateway.new_array(jvm.java.lang.Object, 1)
    arguments[0] = conf
    store = loader.loadClass(log_store.LOCAL_LOG_STORE).getConstructors()[0].newInstance(arguments)
    for version, count in ((0, 25), (10, 5), (99, 1)):
        path = jvm.org.apache.hadoop.fs.Path(f"file:{folder}/{version:020}.checkpoint")
        assert list_from(store, path, conf) == list_from(default, path, conf)
        assert len(list_from(store, path, conf)) == count
