"""One mistake at a time in a trial's function or options stops the switch, and the right ones raise no alarm.

Each case prepares one old job and its source. All of its trials run beside that job at once, as separate topics.
The mistakes are spread over the cases, which together have each kind of source with and without an ordering column.

Each mistake is also tried with its advice followed as printed. CI runs the cases that are marked as required.
"""

import contextlib
import re
import shutil
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace

import pytest
from pyspark.sql import functions as F

from lakelog import GateFailed, Lake, LakelogError, LakelogWarning
from tests.adoption.shop import Folder, Kafka, read_version
from tests.adoption.test_ordinary_jobs import DAYS, INSERT, JOBS, LOOKUP, Bronze, Job, Staging, clean, read_rows
from tests.job.catalogs import create_schema
from tests.platforms.connect_server import connect_to
from tests.sources.kafka.broker import running

pytestmark = [pytest.mark.long, pytest.mark.filterwarnings("ignore::lakelog.LakelogWarning")]

ORDERED = JOBS["deletes_on_op_with_computed_columns_and_a_clock"]
HASHED = JOBS["compares_a_hash"]
HASHED = replace(HASHED, options=HASHED.options | HASHED.advice)
RESTART = {"trial": True, "replace": True}
ACCEPT = {"accept_differences": True}
# Most mistakes would stop the search for the old job's position. The wrong trials get past that by stating it.
AFTER_FIRST_DAY = {
    Folder: {"starting_after": "1.json"},
    Bronze: {"starting_version": 1},
    Kafka: {"starting_offsets": {0: 3, 1: 3}},
}


@dataclass(frozen=True)
class Mistake:
    """The options that replace a job's own, and what the error should then report, with its own ``advice``, if any.

    Attributes:
        pending: The keys whose last change looks unread because of the mistake, so that any switch applies it.
        ignorable: The column that the error offers to ignore, in case it needs no more updates.
    """

    options: Mapping
    disagreements: Mapping[str, int]
    columns: list[str] = field(default_factory=list)
    advice: Mapping = field(default_factory=dict)
    pending: list[int] = field(default_factory=list)
    ignorable: str | None = None


@dataclass(frozen=True)
class Case:
    job: Job
    feed: Callable
    mistakes: Mapping[str, Mistake]
    over_connect: bool = False


def clean_in_capitals(rows):
    return clean(rows).withColumn("town", F.upper("town"))


def clean_without_filter(rows):
    # Order 8 has the quantity that `clean` drops, and 83 leads to the same town.
    cleaned = clean(rows.replace(80, 83, "qty"))
    return cleaned.replace(83, 80, "qty")


def drop_order_6(rows):
    return rows.filter("id != 6")


def edit_select(job, old, *new):
    """Return the job's ``select`` with other expressions in place of one."""
    select = job.options["select"]
    return {"select": [*select[: select.index(old)], *new, *select[select.index(old) + 1 :]]}


AS_DOUBLE = edit_select(HASHED, "md5(string(qty)) AS hash", "md5(string(double(qty))) AS hash")
CASES = {
    "folder_without_ordering": Case(
        # Orders 1 to 3 end with the quantities that they had before the trial.
        HASHED,
        Folder,
        {"another_type": Mistake(AS_DOUBLE, {"wrote": 6}, ["hash"], pending=[1, 2, 3])},
    ),
    "table_without_ordering": Case(
        LOOKUP, Bronze, {"wrong_value": Mistake({"transform": clean_in_capitals}, {"wrote": 3, "skipped": 2}, ["town"])}
    ),
    "table_with_ordering": Case(
        ORDERED,
        Bronze,
        {
            "missing_delete": Mistake({"delete_when": "none"}, {"lacks": 3, "chose": 1}, ["day"]),
            "wrong_key": Mistake({"key_columns": "id,day"}, {"lacks": 9}, advice={"key_columns": "id", **RESTART}),
        },
    ),
    "kafka_without_ordering": Case(
        LOOKUP, Kafka, {"missing_filter": Mistake({"transform": clean_without_filter}, {"lacks": 1})}
    ),
    "kafka_with_ordering": Case(
        ORDERED,
        Kafka,
        {
            "missing_column": Mistake(
                edit_select(ORDERED, "net + 1 AS gross"), {"wrote": 4}, ["gross"], ignorable="gross"
            )
        },
    ),
    "folder_with_ordering_in_a_catalog_over_spark_connect": Case(
        ORDERED,
        Folder,
        {"added_filter": Mistake({"transform": drop_order_6}, {"wrote": 1}, ["day", "gross", "net", "rev"])},
        over_connect=True,
    ),
}


# Order 1 gets rev 3, and then a late rev 2. Its ``made`` never changes.
REVISED = Job(
    "id BIGINT, qty BIGINT, rev BIGINT, made BIGINT, created_at TIMESTAMP",
    f"WHEN MATCHED AND s.rev > t.rev THEN UPDATE SET qty = s.qty, rev = s.rev {INSERT}",
    {"order_by": "rev", "select": ["*", "id * 100 AS made", "now() AS created_at"], "insert_only": "created_at"},
    days={
        1: DAYS[1],
        2: [(1, 13, 3, "U"), (7, 70, 1, "I")],
        4: [(1, 12, 2, "U")],
        5: [(2, 22, 2, "U")],
        6: [(2, 21, 1, "U"), (3, 32, 2, "U")],
    },
)
BUSY = replace(REVISED, days=REVISED.days | {4: [(1, 12, 2, "U"), (8, 80, 1, "I")]})
FLAGGING = Job(
    "id BIGINT, qty BIGINT, rev BIGINT, is_deleted BOOLEAN",
    "WHEN MATCHED AND s.op = 'D' THEN UPDATE SET rev = s.rev, is_deleted = true"
    " WHEN MATCHED THEN UPDATE SET qty = s.qty, rev = s.rev, is_deleted = false"
    " WHEN NOT MATCHED THEN INSERT (id, qty, rev, is_deleted) VALUES (s.id, s.qty, s.rev, false)",
    {"order_by": "rev", "delete_when": "op = 'D'", "soft_delete": "is_deleted"},
    days={1: DAYS[1], 2: DAYS[2], 5: [(2, 22, 3, "U")], 6: [(4, 40, 2, "D")]},
)
UPSERTING = Job(
    "id BIGINT, qty BIGINT",
    f"WHEN MATCHED THEN UPDATE SET * {INSERT}",
    days={1: DAYS[1], 2: [(1, 11, 2, "U"), (2, 21, 2, "U"), (7, 70, 1, "I")], 5: DAYS[5], 6: DAYS[6]},
)
BY_REV = {"order_by": "rev", **RESTART}
# The advice for these names an option.
ADVISED = {
    "constant_order": (REVISED, Mistake({"order_by": "made"}, {"chose": 1}, ["qty", "rev"], BY_REV)),
    "constant_order_and_another_change": (BUSY, Mistake({"order_by": "made"}, {"chose": 1}, ["qty", "rev"], BY_REV)),
    "no_order": (REVISED, Mistake({"order_by": "none"}, {"chose": 1}, ["qty", "rev"], BY_REV)),
    "no_insert_only": (
        REVISED,
        Mistake({"insert_only": None}, {"kept": 1}, ["created_at"], {"insert_only": "created_at"}),
    ),
    "wrong_insert_only": (BUSY, Mistake({"insert_only": "created_at,qty"}, {"wrote": 1}, ["qty"])),
    "wrong_change_only": (UPSERTING, Mistake({"change_only": "qty"}, {"wrote": 2}, ["qty"])),
    "no_soft_delete": (
        FLAGGING,
        Mistake({"soft_delete": "none"}, {"wrote": 2}, ["is_deleted"], {"soft_delete": "is_deleted", **RESTART}),
    ),
}
MISTAKES = {name: (Case(job, Bronze, {}), mistake) for name, (job, mistake) in ADVISED.items()}
MISTAKES |= {name: (case, mistake) for case in CASES.values() for name, mistake in case.mistakes.items()}
REQUIRED = (
    "folder_without_ordering",
    "table_with_ordering",
    "constant_order-corrected",
    "no_insert_only-corrected",
    "wrong_change_only-accepted",
    "no_soft_delete-corrected",
)


def mark(name, case, *others):
    marks = [pytest.mark.integration] if case.feed is Kafka or case.over_connect else []
    return pytest.param(case, *others, id=name, marks=[pytest.mark.required] if name in REQUIRED else marks)


@contextlib.contextmanager
def open_shop(case, lake, folder):
    """Yield a lake, a feed, and the table as `adopt` and as SQL name it. The job has applied the first day."""
    with contextlib.ExitStack() as stack:
        table = str(folder / "orders")
        production = f"delta.`{table}`"
        if case.over_connect:
            schema = stack.enter_context(create_schema(lake.spark))
            lake = Lake(stack.enter_context(connect_to(lake.spark)), schema)
            table = production = f"{schema}.production"
        feed = case.feed(lake.spark, stack.enter_context(running(folder / "broker")) if case.feed is Kafka else folder)
        lake.spark.sql(f"CREATE TABLE {production} ({case.job.columns}) USING delta")
        run_job(case.job, feed, lake.spark, production, 1)
        yield lake, feed, table, production


def run_job(job, feed, spark, table, *days):
    for day in filter(job.days.__contains__, days):
        feed.send(day, job.days[day])
        job.merge(spark, table, day)


def list_options(job, feed):
    return {"source": feed.location, "key_columns": "id", "order_by": "none", "delete_when": "none", **job.options}


def read_advice(text):
    """Return each group of options that a message tells the user to add."""
    groups = re.findall(r"(?:with|add|use) ((?:\w+=(?:'[^']*'|True)(?:, )?)+)", text)
    return [eval(f"dict({group})") for group in groups]


@pytest.mark.parametrize("case", [mark(name, case) for name, case in CASES.items()])
def test_each_mistake_stops_the_switch_and_the_right_trial_passes(case, lake, tmp_path):
    with open_shop(case, lake, tmp_path) as shop:
        play(case, *shop)


def play(case, lake, feed, table, production):
    spark = lake.spark
    right = list_options(case.job, feed)
    wrong = {name: right | AFTER_FIRST_DAY[case.feed] | mistake.options for name, mistake in case.mistakes.items()}
    trial = lake.adopt("orders", table, **right, trial=True)
    for name, options in wrong.items():
        lake.adopt(name, table, **options, trial=True)
    run_job(case.job, feed, spark, production, 2, 3, 4)
    version = read_version(spark, production)

    found = {}
    for name, options in wrong.items():
        with pytest.raises(GateFailed, match="start again") as caught:
            lake.adopt(name, table, **options, yes=True, correct=True)
        assert caught.value.name == "SOURCE_DIFFERS"
        found[name] = (caught.value.details["disagreements"], sorted(caught.value.details["columns"]))
    assert read_version(spark, production) == version

    if case.over_connect:
        spark.sql(f"UPDATE {production} SET net = -1 WHERE id = 9")
    before = read_rows(spark, production)
    switched = lake.adopt("orders", table, **right)
    edits = int(case.over_connect)
    assert (switched.compared.mistakes, switched.compared.unexplained) == (0, edits), switched.compared.describe()
    lake.run(trial.configuration)
    assert read_rows(spark, production) == before
    assert found == {name: (mistake.disagreements, mistake.columns) for name, mistake in case.mistakes.items()}


@pytest.mark.parametrize(
    ("case", "mistake", "way"),
    [
        mark(f"{name}-{way}", case, mistake, way)
        for name, (case, mistake) in MISTAKES.items()
        for way in ("corrected", "accepted", "ignored")
        if way != "ignored" or mistake.ignorable
    ],
)
def test_production_ends_as_the_old_job_would_leave_it_after_each_advice(case, mistake, way, lake, tmp_path):
    with open_shop(case, lake, tmp_path) as (lake, feed, table, production):
        spark = lake.spark
        right = list_options(case.job, feed) | AFTER_FIRST_DAY[case.feed]
        options = right | mistake.options
        lake.adopt("orders", table, **options, trial=True)
        run_job(case.job, feed, spark, production, 2, 3, 4)
        with pytest.raises(GateFailed) as caught:
            lake.adopt("orders", table, **options, correct=True)
        details = caught.value.details
        assert (details["disagreements"], sorted(details["columns"])) == (mistake.disagreements, mistake.columns)
        ignore = {"ignore_columns": mistake.ignorable} if mistake.ignorable else {}
        assert read_advice(str(caught.value)) == [*filter(None, [mistake.advice, ignore]), RESTART, ACCEPT]

        if way == "accepted":
            before = read_rows(spark, production)
            switched = lake.adopt("orders", table, **options, **ACCEPT, correct=True)
            after = read_rows(spark, production)
            changed = sorted(key for key in before | after if before.get(key) != after.get(key))
            assert (changed, switched.applied, switched.corrected) == (mistake.pending, len(mistake.pending), 0)
            assert "each change is written as the trial would have written it" in " ".join(switched.notes)
            return
        # Without advice of its own, the error says to correct the cause and to start again.
        advice = ignore if way == "ignored" else mistake.advice
        options = options | advice if advice else right | RESTART
        if options.pop("replace", False):
            lake.adopt("orders", table, **options, correct=True, replace=True)
        run_job(case.job, feed, spark, production, 5)
        before = read_rows(spark, production)
        reference = copy_table(spark, production, tmp_path)
        switched = lake.adopt("orders", table, **options | {"trial": False}, correct=True)
        assert read_rows(spark, production) == before
        run_job(case.job, feed, spark, reference, 6)
        lake.run(switched.configuration)
        actual, expected = (read_rows(spark, name, before) for name in (production, reference))
        for row in [*actual.values(), *expected.values()] if way == "ignored" else ():
            del row[mistake.ignorable]
        assert actual == expected


def copy_table(spark, table, folder):
    location = spark.sql(f"DESCRIBE DETAIL {table}").first()["location"]
    shutil.copytree(location.removeprefix("file:"), folder / "copy")
    return f"delta.`{folder}/copy`"


@pytest.mark.parametrize("removed_rows", [pytest.param("delete", marks=pytest.mark.required), "ignore"])
def test_a_job_that_skips_unchanged_rows_and_is_one_overwrite_behind_passes(removed_rows, lake, tmp_path):
    # Each day has all orders. Order 2 only gets a higher rev on day 2, and order 4 on day 3. The job never reads day 4.
    revisions = {1: (1, 1, 1, 1), 2: (2, 2, 1, 1), 3: (2, 2, 2, 2), 4: (2, 2, 3, 3, 1)}
    quantities = {1: (10, 20, 30, 40), 2: (11, 20, 30, 40), 3: (11, 20, 31, 40), 4: (11, 20, 32, 41, 50)}
    job = Job(
        "id BIGINT, qty BIGINT, rev BIGINT, hash STRING",
        f"WHEN MATCHED AND s.hash != t.hash THEN UPDATE SET * {INSERT}",
        {"order_by": "rev", "select": ["*", "md5(string(qty)) AS hash"], "removed_rows": removed_rows},
        days={
            day: [(key, *row, "U") for key, row in enumerate(zip(quantities[day], revisions[day], strict=True), 1)]
            for day in revisions
        },
    )
    with open_shop(Case(job, Staging, {}), lake, tmp_path) as (lake, feed, table, production):
        spark = lake.spark
        options = list_options(job, feed) | {"reload_without_feed": True}
        trial = lake.adopt("orders", table, **options, trial=True)
        run_job(job, feed, spark, production, 2)
        (compared,) = lake.compare(trial.configuration, topic="orders", with_table=table)
        assert (compared.failure, compared.pending, compared.ties) == (None, 0, 1), compared.describe()
        assert compared.examples[0]["explanation"].endswith("has skipped it as unchanged, and still has rev 1")

        run_job(job, feed, spark, production, 3)
        reference = copy_table(spark, production, tmp_path)
        run_job(job, feed, spark, reference, 4)
        switched = lake.adopt("orders", table, **options)
        assert (switched.compared.failure, switched.compared.pending, switched.applied) == (None, 4, 4)
        assert "rev will now advance" in " ".join(switched.notes)
        expected = read_rows(spark, reference)
        assert expected[2]["rev"] == 1
        assert read_rows(spark, production) == expected | {2: expected[2] | {"rev": 2}}


def miscount_order_1(rows):
    if not rows.filter("day = 2").isEmpty():
        raise ValueError("unexpected delivery")
    return rows.withColumn("qty", F.when(F.col("id") == 1, -1).otherwise(F.col("qty")))


@pytest.mark.required
def test_a_function_that_is_wrong_for_an_old_row_warns_and_one_that_fails_is_an_error(lake, tmp_path):
    job = Job("id BIGINT, qty BIGINT, rev BIGINT", f"WHEN MATCHED THEN UPDATE SET * {INSERT}", {"order_by": "rev"})
    with open_shop(Case(job, Bronze, {}), lake, tmp_path) as (lake, feed, table, production):
        options = list_options(job, feed) | {"transform": miscount_order_1}
        with pytest.warns(LakelogWarning, match=r"differs from the table in qty \(1\), of 6 compared rows"):
            trial = lake.adopt("orders", table, **options, trial=True)
        run_job(job, feed, lake.spark, production, 2)
        with pytest.raises(LakelogError, match="unexpected delivery") as compared:
            lake.compare(trial.configuration, topic="orders", with_table=table)
        with pytest.raises(LakelogError, match="unexpected delivery") as switched:
            lake.adopt("orders", table, **options, accept_differences=True)
        assert (compared.value.name, compared.value.exit_code) == (switched.value.name, switched.value.exit_code)
        assert (compared.value.details["compared"], read_version(lake.spark, production)) == ([], 2)

        assert "add load=False" in compared.value.fix
        (loaded,) = lake.compare(trial.configuration, topic="orders", with_table=table, load=False)
        assert loaded.describe()[0].endswith("in 4 keys, because its input was not loaded")


def miscount_order_2(rows):
    return rows.withColumns({"qty": F.expr("if(id = 2, -1, qty)"), "updated_at": F.current_timestamp()})


def test_a_function_that_is_wrong_for_a_row_of_the_last_dump_warns(lake, tmp_path):
    job = Job("id BIGINT, qty BIGINT, updated_at TIMESTAMP", UPSERTING.clauses, {"select": ["*", "now() updated_at"]})
    with open_shop(Case(job, Folder, {}), lake, tmp_path) as (lake, feed, table, _):
        options = list_options(UPSERTING, feed) | {"sync": True, "trial": True}
        finding = r"For the newest dump, .* differs from the table in qty \(1\), of 6 compared rows"
        with pytest.warns(LakelogWarning, match=finding):
            lake.adopt("orders", table, **options, transform=miscount_order_2)
