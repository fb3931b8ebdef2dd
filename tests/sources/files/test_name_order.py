"""Names as export scripts write them, with times of day and other numbers beside the date."""

import datetime
import itertools
import random

import pytest

from lakelog.sources.files.name_order import NameOrder, has_date
from tests.sources.files.folders import START
from tests.sources.files.test_plan import create, deliver

DATES = "%Y-%m-%d %Y_%m_%d %Y%m%d %m-%d-%Y %m_%d_%Y %d.%m.%Y %m%d%Y %d.%m.%y %d-%b-%Y %d%b%Y %b_%d_%Y".split()
TIMES = ["_%H-%M-%S", "_%H_%M", " %H.%M", "_%H%M", "T%H%M%S", " %I-%M %p", "_%I%M%p"]


@pytest.mark.parametrize("date", DATES)
def test_names_with_a_time_of_day_sort_by_time(date):
    numbers = random.Random(1)
    first = datetime.datetime(2025, 12, 30, 20, 15, tzinfo=datetime.UTC)
    moments = [first + datetime.timedelta(minutes=481 * step) for step in range(100)]
    for prefix, time in itertools.product(["", "stock_", "job{}_"], TIMES):
        names = {f"{prefix.format(numbers.randrange(10**4, 10**5))}{at:{date}{time}}.csv": at for at in moments}
        order = NameOrder({name: int(at.timestamp()) * 10**9 for name, at in names.items()})
        assert {name: order.get_day(name) for name in names} == {name: at.date() for name, at in names.items()}
        assert order.sort(sorted(names)) == list(names)
        assert all(itertools.starmap(order.precedes, itertools.pairwise(names)))


@pytest.mark.parametrize(
    "name",
    ["store_1_2_2026-01-15", "v1_2_2026_01_15", "store_12_2026_01_15", "store_11_01_15_2026", "10-11-12_2026-01-15"],
)
def test_numbers_before_a_date_are_no_part_of_it(name):
    assert NameOrder({name: 0}).get_day(name) == datetime.date(2026, 1, 15)


def test_milliseconds_since_1970_are_no_date():
    assert not has_date("1802200534567.csv")


def test_late_dump_whose_day_could_be_a_year():
    topic = create(sync=True)
    assert [deliver(topic, file) for file in ("30.01.26.csv:3", "29.01.26.csv:2", "01.02.26.csv:4")] == [3, 3, 4]


def test_a_mistyped_year_does_not_outdate_later_changes():
    topic = create(file_order="name")
    assert [deliver(topic, file) for file in ("2062-01-01.csv:1", "2026-01-03.csv:3", "2026-01-02.csv:2")] == [1, 3, 3]


@pytest.mark.parametrize(("age", "qty"), [(86_400, 2), (0, 1)])
def test_an_undated_file_goes_first_only_if_it_is_much_older(age, qty):
    topic = create()
    topic.folder.write("stock.csv", b"id,qty\n1,1\n", START - age)
    assert deliver(topic, "2026-01-02.csv:2") == qty


def write_all(topic, names):
    """Write files whose quantities count up from 0, and run."""
    return deliver(topic, *(f"{name}.csv:{qty}" for qty, name in enumerate(names.split())))


@pytest.mark.parametrize("settings", [{}, {"file_order": "name"}])
@pytest.mark.parametrize("names", ["311225 010126", "x_123125 x_010126", "x_v2 x_final", "tue fri", "x_jan x_feb"])
def test_changes_whose_doubtful_names_contradict_the_times(names, settings):
    older, newer = names.split()
    topic = create(**settings)
    assert f"{older}.csv follows {newer}.csv by its name" in write_all(topic, names)
    topic.settings["file_order"] = "modified"
    assert deliver(topic) == 1
    assert write_all(create(**settings), f"{newer} {older}") == 1


@pytest.mark.parametrize("names", ["1230 1231 0101 0102", "3001 3101 0102", "week51 week52 week1", "h22 h23 h00"])
@pytest.mark.parametrize(
    ("settings", "step", "stops"), [({}, 3600, True), ({}, 5, False), ({"file_order": "name"}, 3600, False)]
)
def test_a_count_that_has_restarted(names, settings, step, stops):
    topic = create(**settings)
    for qty, name in enumerate(names.split()):
        topic.folder.write(f"{name}.csv", b"id,qty\n1,%d\n" % qty, START + step * (qty - 5))
    assert ("by its name, but was modified earlier" in str(topic.run())) == stops
    if stops:
        topic.settings["file_order"] = "modified"
        assert (topic.run(), topic.rows) == (None, {1: qty})


def test_a_number_sign_in_a_name_is_no_count():
    assert NameOrder({"x#_1.csv": 0, "x1_1.csv": 0}).list_restarts(["x#_1.csv", "x1_1.csv"]) == []


def test_a_doubtful_order_of_files_with_different_keys_is_no_hazard():
    topic = create()
    topic.folder.write("x_v2.csv", b"id,qty\n2,2\n")
    assert (deliver(topic, "x_final.csv:1"), topic.rows) == (1, {1: 1, 2: 2})


@pytest.mark.parametrize("names", ["south north", "260101 251231", "x_v2 x_v1", "e_834120 e_102330", "b_v2 a_final"])
def test_other_changes_may_be_written_in_any_order(names):
    assert write_all(create(), names) == 0


@pytest.mark.parametrize("settings", [{"file_order": "name"}, {}])
def test_a_mistyped_year_stops_before_it_replaces_rows(settings):
    topic = create(**settings)
    assert "2062-01-02.csv is dated long after it was written" in write_all(topic, "2026-01-01 2062-01-02 2026-01-03")
    assert topic.rows == {1: 0}
    topic.settings["file_order"] = "modified"
    assert [deliver(topic), deliver(topic, "2026-01-04.csv:4")] == [2, 4]


def test_a_mistyped_dump_stops_until_a_later_one_arrives():
    topic = create(sync=True)
    assert "2062-01-02.csv is dated long after it was written" in write_all(topic, "2026-01-01 2062-01-02")
    assert [topic.rows[1], deliver(topic, "2026-01-03.csv:3")] == [0, 3]


@pytest.mark.parametrize(("late", "qty"), [("2026-01-02.csv:2", 3), ("again.csv:1", 3), ("2026-01-04.csv:4", 4)])
def test_dates_order_changes_without_a_file_order(late, qty):
    topic = create()
    del topic.settings["file_order"]
    assert [deliver(topic, "2026-01-01.csv:1", "2026-01-03.csv:3"), deliver(topic, late)] == [3, qty]


def test_a_late_number_is_a_hazard_without_a_file_order():
    topic = create()
    del topic.settings["file_order"]
    deliver(topic, "d1.csv:1", "d3.csv:3")
    assert ('file_order = "name"' in deliver(topic, "d2.csv:2"), topic.rows) == (True, {1: 3})
