"""An erased floating-point key stays erased when the Java version changes."""

from dataclasses import replace

import pytest

from lakelog.api.binding.access import get_context
from lakelog.latest.erasure import erased

pytestmark = pytest.mark.long

# As Java 17 and Java 25 print them.
TEXTS = {
    "double": [
        ("9.999999999999999E22", "1.0E23"),
        ("-1.9999999999999998E23", "-2.0E23"),
        ("1.64860404437597389E18", "1.648604044375974E18"),
        ("2.2060808421895464E25", "2.2060808421895465E25"),
        ("6.1897001964269014E26", "6.189700196426902E26"),
        ("0.002", "0.002"),
        ("1.0E300", "1.0E300"),
    ],
    "float": [("4.97598169E11", "4.9759817E11"), ("4.55619999E18", "4.5562E18"), ("4.0506425E25", "4.0506426E25")],
}


@pytest.mark.parametrize("type_name", TEXTS)
def test_a_key_has_the_digests_of_both_versions(spark, type_name):
    texts = spark.createDataFrame(TEXTS[type_name], "old STRING, new STRING")
    rows = texts.selectExpr("*", f"named_struct('n', CAST(new AS {type_name}), 'none', double(NULL)) AS key")
    digests = erased.build_any_digest_sql("u", rows.schema["key"].dataType)
    for old, new, found in rows.selectExpr("old", "new", digests).collect():
        expected = {erased.hash_key_text("u", f'{{"key":{{"n":{text},"none":null}}}}') for text in (old, new)}
        assert expected <= set(found), old


def test_a_key_that_java_17_erased_stays_out_of_a_dump_and_a_restore(lake, monkeypatch):
    topic = lake.create_topic("t", key="id DOUBLE", value="v STRING", settings={"publish.table": True})
    rows = [{"id": 1e23, "v": "secret"}, {"id": 2e23, "v": "a"}]
    topic.append(rows)
    before = topic.merge().version
    topic.erase(1e23)
    digest = erased.hash_key_text(get_context(topic).uuid, '{"key":{"id":9.999999999999999E22}}')
    read = erased.read_erasures
    monkeypatch.setattr(erased, "read_erasures", lambda *given: [replace(item, digest=digest) for item in read(*given)])

    def read_published():
        return lake.spark.read.format("delta").load(f"{lake.root}/t/published").collect()

    topic.restore(before)
    assert read_published() == [(2e23, "a")]
    topic.sync(rows)
    topic.merge()
    topic.publish()
    assert read_published() == [(2e23, "a")]
