"""The clauses of an old job's MERGE: how they are read from a history, and which of them lakelog will not apply."""

import json

import pyarrow
import pytest
from deltalake import DeltaTable, write_deltalake

from lakelog.comparison.merge_history.commits import classify_commits, read_job_history
from lakelog.comparison.merge_history.conditions import parse_condition
from lakelog.comparison.merge_history.judging import TopicRules
from lakelog.comparison.merge_history.review import review_history
from lakelog.model.names import TableRef
from lakelog.publishing.definition import Definition
from tests.adoption.shop import read_version

COLUMNS = {"id": "int", "state": "string", "rev": "int", "unit price": "double", "hash": "string"}
# The numbers are those of the table's columns from 20 on, and of the source's from 10 on. Only the source has op#15.
ON = "(cast(id#20 as bigint) = id#10L)"
PLAIN = {}
ORDERED = {"order": ["rev"]}
DELETING = {"delete_when": "op = 'D'"}


def merge(*, update=(None,), delete=(), insert=(None,), absent=(), on=ON):
    """Return the parameters of a MERGE as Spark records them, given the conditions of each kind of clause."""

    def list_clauses(action, conditions):
        return [{"actionType": action} | ({"predicate": text} if text else {}) for text in conditions]

    return {
        "predicate": json.dumps([on]),
        "matchedPredicates": json.dumps(list_clauses("delete", delete) + list_clauses("update", update)),
        "notMatchedPredicates": json.dumps(list_clauses("insert", insert)),
        "notMatchedBySourcePredicates": json.dumps(list_clauses("delete", absent)),
    }


def review_commits(*commits, keys=("id",), **rules):
    """Review commits from version 1 on. Each is the parameters of a MERGE, or a whole row of the history."""
    rows = [commit if "operation" in commit else {"operationParameters": commit} for commit in commits]
    defaults = {"operation": "MERGE", "operationParameters": {}, "userMetadata": None}
    history = [{"version": version, **defaults, **row} for version, row in enumerate(rows, 1)]
    return review_history(classify_commits(history[::-1], COLUMNS), TopicRules(keys, **rules))


def review(*commits, **rules):
    return review_commits(*commits, **rules).clauses


def list_unapplied(clauses):
    return [clause.text for clause in clauses if clause.problem]


APPLIED = {
    "upsert": (merge(), PLAIN),
    "hash": (merge(update=["NOT (hash#14 = hash#24)"]), PLAIN),
    "any_change": (
        merge(update=["(NOT (unit price#13 <=> unit price#23) OR NOT (state#11 = coalesce(state#21, )))"]),
        {},
    ),
    "change_or_null": (merge(update=["(NOT (hash#14 = hash#24) OR (isnull(hash#24) AND isnotnull(hash#14)))"]), PLAIN),
    "computed_hash": (merge(update=["NOT (xxhash64(state#11, rev#12L, 42) = xxhash64(state#21, rev#22, 42))"]), PLAIN),
    "newer": (merge(update=["((rev#12L > cast(rev#22 as bigint)) OR isnull(rev#22))"]), ORDERED),
    "newer_under_another_name": (merge(update=["(seq#16 >= coalesce(rev#22, -1))"]), ORDERED),
    "newer_with_a_tie_breaker": (
        merge(update=["((rev#12 > rev#22) OR ((rev#12 = rev#22) AND (hash#14 > hash#24)))"]),
        {"order": ["rev", "hash"]},
    ),
    "newer_as_a_struct": (
        merge(
            update=[
                "(named_struct(rev, rev#22, hash, hash#24) <= cast(named_struct(rev, rev#12, hash, hash#14)"
                " as struct<rev:int,hash:string>))"
            ]
        ),
        {"order": ["rev", "hash"]},
    ),
    "equal_null": (merge(update=["NOT equal_null(state#11, state#21)"]), PLAIN),
    "changed_and_newer": (merge(update=["((rev#22 < rev#12) AND NOT (hash#14 = hash#24))"]), ORDERED),
    "deletes": (merge(delete=["(op#15 = D)"], update=["NOT (op#15 = D)"], insert=["NOT (op#15 = D)"]), DELETING),
    "deletes_if_newer": (merge(delete=["((op#15 = D) AND (rev#12 > rev#22))"]), DELETING | ORDERED),
    "required_key": (merge(insert=["isnotnull(id#10L)"]), PLAIN),
    "where": (merge(update=["NOT (state#11 = test)"], insert=["NOT (state#11 = test)"]), {"where": "state != 'test'"}),
    "dump": (merge(absent=[None]), {"deletes_absent_keys": True}),
    "only_inserts": (merge(update=[]), {"only_inserts": True}),
}
# Spark's text of a condition, and the same as a user would write it.
MARKERS = {
    "op#15 IN (D,X)": "OP='X' or `op` == \"D\"",
    "(lower(op#15) = d)": "LOWER( op ) = 'd'",
    "((op#15 = D) OR (qty#16 <= 0))": "op in ('D') OR NOT(qty>0)",
    "((op#15 = D) AND (unit price#13 < -1.0))": "op = 'D' AND `unit price` < -1",
    "isnotnull(deleted_at#16)": "deleted_at is not null",
    "gone#16": "gone = true",
    "NOT alive#16": "alive = false",
    "(cast(op#15 as int) = 1)": "op = 1 -- a delete",
}
APPLIED |= {
    f"marker {sql}": (merge(delete=[text], insert=[f"NOT ({text})"]), {"delete_when": sql})
    for text, sql in MARKERS.items()
}
UNCHECKED = {
    "forced": (merge(update=["((rev#12 > rev#22) OR (op#15 = F))"]), ORDERED),
    "newer_or_changed": (merge(update=["((rev#12 > rev#22) OR NOT (hash#14 = hash#24))"]), ORDERED),
    "newer_in_either": (merge(update=["((rev#12 > rev#22) OR (hash#14 > hash#24))"]), {"order": ["rev", "hash"]}),
    "much_newer": (merge(update=["(rev#12 > (rev#22 + 5))"]), ORDERED),
    "next": (merge(update=["(rev#12 = rev#22)"]), ORDERED),
    "finer_order": (merge(update=["(rev#12 >= rev#22)"]), {"order": ["rev", "hash"]}),
    "position": (merge(update=["(rev#12 > rev#22)"]), {"has_positions": True}),
    "clock": (merge(update=["(rev#12 > rev#22)"]), {"ignored": ["rev"]}),
    "listed_operations": (merge(delete=["(op#15 = D)"], update=["op#15 IN (I,U)"]), DELETING),
    "deletes_under_another_name": (merge(delete=["gone#16"]), DELETING),
    "deletes_fewer": (merge(delete=["((op#15 = D) AND (qty#16 = 0))"]), DELETING),
    "change_feed": (merge(delete=["(_change_type#16 = delete)"]), {"has_own_deletes": True}),
    "ranked": (merge(update=["(rn#16 = 1)"]), PLAIN),
    "filter_in_the_function": (merge(insert=["(unit price#13 > 0.0)"]), {"has_transform": True}),
    "another_filter": (merge(insert=["NOT (state#11 = test)"]), {"where": "state != 'demo'"}),
    "pruned_join": (merge(on=f"({ON} AND state#21 IN (a,b))"), PLAIN),
    "wider_join": (merge(on=f"({ON} AND (state#21 = state#11))"), PLAIN),
    "computed_join": (merge(on="(abs(id#20) = id#10L)"), PLAIN),
}
UNAPPLIED = {
    "closed": (merge(update=["NOT (state#21 = closed)"]), PLAIN, "WHEN MATCHED AND t.state != 'closed' THEN UPDATE"),
    "closed_whatever_the_source_filters": (
        merge(update=["(NOT (state#21 = closed) AND NOT (hash#14 = hash#24))"]),
        {"where": "state != 'closed'", "has_transform": True},
        "WHEN MATCHED AND t.state != 'closed' AND s.hash != t.hash THEN UPDATE",
    ),
    "closed_with_a_source_like_the_table": (
        merge(update=["NOT (state#21 = closed)"], on="(id#20 = id#10)"),
        {"where": "state != 'closed'", "has_transform": True},
        "WHEN MATCHED AND state != 'closed' THEN UPDATE",
    ),
    "no_ordering": (merge(update=["(rev#12 > rev#22)"]), PLAIN, "WHEN MATCHED AND s.rev > t.rev THEN UPDATE"),
    "older": (merge(update=["(rev#12 < rev#22)"]), ORDERED, "WHEN MATCHED AND s.rev < t.rev THEN UPDATE"),
    "other_key": (merge(), {"keys": ["hash"]}, "ON t.id = s.id"),
    "other_key_and_pruning": (
        merge(on=f"({ON} AND (rev#22 > 5))"),
        {"keys": ["hash"]},
        "ON t.id = s.id AND t.rev > 5",
    ),
    "longer_key": (merge(), {"keys": ["id", "rev"]}, "ON t.id = s.id"),
    "inverted_marker": (
        merge(delete=["(op#15 = D)"], update=[]),
        {"delete_when": "op != 'D'", "only_inserts": True},
        "WHEN MATCHED AND s.op = 'D' THEN DELETE",
    ),
    "no_deletes": (
        merge(delete=["(op#15 = D)"], insert=["NOT (op#15 = D)"]),
        PLAIN,
        "WHEN MATCHED AND s.op = 'D' THEN DELETE",
    ),
    "a_second_marker": (merge(delete=["op#15 IN (D,X)"]), DELETING, "WHEN MATCHED AND s.op IN ('D', 'X') THEN DELETE"),
    "guarded_delete": (
        merge(delete=["((op#15 = D) AND isnull(hash#24))"]),
        DELETING,
        "WHEN MATCHED AND s.op = 'D' AND t.hash IS NULL THEN DELETE",
    ),
    "filter": (merge(insert=["(unit price#13 > 0.0)"]), PLAIN, "WHEN NOT MATCHED AND s.unit price > 0.0 THEN INSERT"),
    "dump": (merge(absent=[None]), DELETING, "WHEN NOT MATCHED BY SOURCE THEN DELETE"),
    "only_inserts": (merge(update=[]), PLAIN, "no WHEN MATCHED THEN UPDATE"),
    "only_updates": (merge(insert=[]), PLAIN, "no WHEN NOT MATCHED THEN INSERT"),
}


@pytest.mark.parametrize(("parameters", "rules"), APPLIED.values(), ids=APPLIED)
def test_a_job_that_the_topic_matches_raises_no_alarm(parameters, rules):
    clauses = review(parameters, **rules)
    assert [clause.text for clause in clauses if clause.state != "applied"] == []
    assert clauses[0].choice == "the key id"
    assert all(clause.choice for clause in clauses)


@pytest.mark.parametrize(("parameters", "rules", "text"), UNAPPLIED.values(), ids=UNAPPLIED)
def test_the_clause_without_an_equivalent_is_pointed_out(parameters, rules, text):
    assert list_unapplied(review(parameters, **rules)) == [text]


@pytest.mark.parametrize(("parameters", "rules"), UNCHECKED.values(), ids=UNCHECKED)
def test_a_clause_without_a_proof_is_not_checked_and_makes_ties_count(parameters, rules):
    found = review_commits(parameters, **rules)
    assert [(clause.state, clause.choice) for clause in found.open_clauses] == [("not checked", "not checked")]
    assert (found.list_warnings(), found.other_order) == ([], None)


@pytest.mark.parametrize("order", [[], ["made"], ["rev"], ["hash"], ["hash", "rev"]])
def test_the_advice_names_the_whole_order_at_once(order):
    parameters = merge(update=["(((hash#14 > hash#24) AND (rev#12 = rev#22)) OR (rev#22 < rev#12))"])
    found = review_commits(parameters, order=order)
    (warning,) = found.list_warnings()
    assert warning.endswith("start again with order_by='rev,hash', trial=True, replace=True.")
    assert [pair.target for pair in found.other_order.pairs] == ["rev", "hash"]
    assert review_commits(parameters, order=["rev", "hash"]).open_clauses == []


def test_an_order_whose_direction_is_unknown_does_not_make_ties_count():
    # The source has the table's columns in the same order.
    parameters = merge(update=["(rev#12 > rev#22)"], on="(id#20 = id#10)")
    found = review_commits(parameters, **ORDERED)
    assert (found.clauses[1].state, found.open_clauses) == ("not checked", [])
    assert "order_by='rev'" in review(parameters, order=["made"])[1].problem


@pytest.mark.parametrize("rules", [PLAIN, DELETING])
@pytest.mark.parametrize("first_load", [[], [{"operation": "WRITE", "operationParameters": {"mode": "Overwrite"}}]])
def test_deleting_the_keys_of_a_batch_and_appending_it_is_an_upsert(first_load, rules):
    delete = merge(delete=[None], update=[], insert=[])
    append = {"operation": "WRITE", "operationParameters": {"mode": "Append"}}
    assert [clause.state for clause in review(*first_load, delete, append, delete, **rules)] == ["applied", "applied"]
    assert list_unapplied(review(delete, append, keys=["hash"])) == ["ON t.id = s.id"]
    assert list_unapplied(review(delete, delete)) == ["WHEN MATCHED THEN DELETE"]


def test_only_the_statements_that_the_job_still_runs_count():
    closed = merge(update=["NOT (state#21 = closed)"])
    upsert = merge()
    deleting = merge(update=[], insert=[], delete=[None])
    own = {"operation": "MERGE", "operationParameters": closed, "userMetadata": '{"lakelog": "publish"}'}

    def list_versions(*commits):
        return sorted({clause.version - 1 for clause in review(*commits)})

    assert list_versions(closed, closed, upsert, upsert) == [3], "an earlier release of the job"
    assert list_versions(upsert, closed, upsert) == [2], "a manual correction"
    assert list_versions(upsert, upsert, closed) == [1, 2], "perhaps a new release"
    assert list_versions(upsert, deleting, upsert, deleting, upsert) == [3, 4], "two statements for each batch"
    assert list_versions(upsert, own, own) == [0]
    assert list_versions({"predicate": "(t.id = s.id)"}, {"operation": "WRITE"}) == []
    inserting = merge(update=[])
    replacing = review(*[{"operation": "DELETE"}, inserting] * 3)
    assert (list_unapplied(replacing), replacing[-1].state) == ([], "not checked"), "it deletes and inserts again"


@pytest.mark.parametrize(
    "text",
    [
        "(state#21 = x y, (z)",
        "(state#21 = ))",
        "(state#21 = {0} {} })",
        "state#21 IN (it's #1 AND,a OR b,{)",
        "(CASE WHEN ((rev#22 > 1) AND (rev#12 > 1)) THEN true ELSE false END AND StartsWith(op#15, END))",
        "NOT (hash(state#11, ... 12 more fields) = hash#24)",
        "t.state = 'a.b {' AND s.rev BETWEEN 1 AND 3",
        "((",
        "NOT ",
    ],
)
def test_any_recorded_text_can_be_judged_and_shown(text):
    assert len(review(merge(update=[text], delete=[text], insert=[text], on=text), **DELETING)) == 4
    assert len(review(merge(delete=["(op#15 = D)"]), delete_when=text, where=text)) == 4


def test_a_constant_is_not_split_at_its_words():
    condition = parse_condition("(NOT (state#21 = BED AND BREAKFAST) AND NOT (hash#24 = ))", COLUMNS)
    assert condition.format(lambda column: column.name) == "state != 'BED AND BREAKFAST' AND hash != ''"


def test_history_that_delta_rs_wrote(tmp_path):
    write_deltalake(tmp_path, pyarrow.table({"id": [1], "state": ["new"], "rev": [1]}))
    batch = pyarrow.table({"id": [1], "state": ["paid"], "rev": [2], "op": ["U"]})
    merger = DeltaTable(tmp_path).merge(batch, "b.id = a.id", source_alias="b", target_alias="a")
    merger = merger.when_matched_delete("b.op = 'D'").when_matched_update({"rev": "b.rev"}, "a.state <> 'closed'")
    merger.when_not_matched_insert({"id": "b.id"}).execute()
    history = [{"userMetadata": None, **row} for row in DeltaTable(tmp_path).history()]
    clauses = review_history(classify_commits(history, COLUMNS), TopicRules(["id"], **DELETING)).clauses
    assert [(clause.text, clause.choice) for clause in clauses] == [
        ("ON s.id = t.id", "the key id"),
        ("WHEN MATCHED AND s.op = 'D' THEN DELETE", "delete_when=\"op = 'D'\""),
        ("WHEN MATCHED AND t.state != 'closed' THEN UPDATE", None),
        ("WHEN NOT MATCHED THEN INSERT", "inserts a new key"),
    ]


@pytest.mark.long
@pytest.mark.classic("The DeltaTable API needs the JVM")
def test_histories_that_spark_wrote_by_sql_and_by_the_api(spark, tmp_path):
    from delta import tables
    from pyspark.sql import functions as F

    table = TableRef(path=str(tmp_path / "orders"))
    spark.sql(f"CREATE TABLE {table.sql()} USING delta AS SELECT 1 AS id, 'new' AS state, 1 AS rev, 'a' AS hash")
    batch = spark.sql("SELECT 1 AS id, 'paid' AS state, 2 AS rev, 'b' AS hash, 'U' AS op, 2L AS seq").localCheckpoint()
    rules = TopicRules(["id"], order=["rev"], delete_when="op = 'D'")

    def read_verdicts():
        version = read_version(spark, table.sql())
        clauses = review_history(read_job_history(Definition.read(spark, table), version, after=0), rules).clauses
        states = {"applied": True, "not applied": False, "not checked": None}
        return [(clause.text, states[clause.state]) for clause in clauses if clause.version == version]

    spark.sql(
        f"""MERGE INTO {table.sql()} old USING {{batch}} new ON old.id = new.id
        WHEN MATCHED AND new.op = 'D' THEN DELETE
        WHEN MATCHED AND old.state NOT IN ('closed', 'lost') THEN UPDATE SET rev = new.rev
        WHEN MATCHED AND (new.seq > old.rev OR old.rev IS NULL) THEN UPDATE SET rev = new.rev
        WHEN MATCHED AND new.hash IS DISTINCT FROM old.hash THEN UPDATE SET *
        WHEN MATCHED AND NOT equal_null(new.state, old.state) THEN UPDATE SET *
        WHEN MATCHED AND (new.rev, new.hash) > (old.rev, old.hash) THEN UPDATE SET *
        WHEN NOT MATCHED AND new.op <> 'D' AND new.id IS NOT NULL THEN INSERT *
        WHEN NOT MATCHED BY SOURCE THEN UPDATE SET state = 'lost'""",
        # Spark numbers the columns when it defines them, so only a new query has them in another order.
        batch=spark.sql("SELECT 1 id, 'U' op, 2L seq, 'b' hash, 2 rev, 'paid' state").localCheckpoint(),
    )
    assert read_verdicts() == [
        ("ON t.id = s.id", True),
        ("WHEN MATCHED AND s.op = 'D' THEN DELETE", True),
        ("WHEN MATCHED AND t.state NOT IN ('closed', 'lost') THEN UPDATE", False),
        ("WHEN MATCHED AND (s.seq > t.rev OR t.rev IS NULL) THEN UPDATE", True),
        ("WHEN MATCHED AND s.hash IS DISTINCT FROM t.hash THEN UPDATE", True),
        ("WHEN MATCHED AND s.state IS DISTINCT FROM t.state THEN UPDATE", True),
        (
            "WHEN MATCHED AND named_struct(rev, s.rev, hash, s.hash) > named_struct(rev, t.rev, hash, t.hash)"
            " THEN UPDATE",
            False,
        ),
        ("WHEN NOT MATCHED AND s.op != 'D' THEN INSERT", True),
        ("WHEN NOT MATCHED BY SOURCE THEN UPDATE", False),
    ]

    merger = tables.DeltaTable.forPath(spark, table.path).alias("t").merge(batch.alias("s"), "s.id = t.id")
    merger = merger.whenMatchedUpdateAll((F.col("t.state") != "closed") & (F.col("s.rev") >= F.col("t.rev")))
    merger.whenMatchedUpdateAll(F.col("s.hash") != F.col("t.hash")).whenNotMatchedInsertAll().execute()
    # The source starts with the table's columns, so the history does not tell the two apart.
    assert read_verdicts() == [
        ("ON id = id", True),
        ("WHEN MATCHED AND state != 'closed' AND rev >= rev THEN UPDATE", False),
        ("WHEN MATCHED AND hash != hash THEN UPDATE", True),
        ("WHEN NOT MATCHED THEN INSERT", True),
    ]
