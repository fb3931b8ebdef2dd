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
    """Write files whose quantities count up from 0, and return the plan's warnings."""
    for qty, name in enumerate(names.split()):
        topic.folder.write(f"{name}.csv", b"id,qty\n1,%d\n" % qty)
    return topic.plan().warnings


@pytest.mark.parametrize("names", ["311225 010126", "x_123125 x_010126", "x_v2 x_final", "tue fri", "x_jan x_feb"])
def test_changes_whose_doubtful_names_contradict_the_times(names):
    older, newer = names.split()
    topic = create()
    assert 'file_order = "modified"' in deliver(topic, f"{older}.csv:1", f"{newer}.csv:2")
    topic.settings["file_order"] = "modified"
    assert deliver(topic) == 2
    assert list(write_all(create(file_order="name"), names)) == [f"{older}.csv"]
    assert write_all(create(), f"{newer} {older}") == {}


@pytest.mark.parametrize("names", ["south north", "260101 251231", "x_v2 x_v1", "e_834120 e_102330", "b_v2 a_final"])
def test_other_changes_may_be_written_in_any_order(names):
    assert write_all(create(), names) == {}


@pytest.mark.parametrize("settings", [{"sync": True}, {"file_order": "name"}, {}])
def test_a_mistyped_year_among_new_files(settings):
    topic = create(**settings)
    assert list(write_all(topic, "2026-01-01 2062-01-02 2026-01-03")) == ["2062-01-02.csv"]
    assert [deliver(topic), deliver(topic, "2026-01-04.csv:4")] == [2, 4]


@pytest.mark.parametrize(
    ("names", "doubted"),
    [("d2", "d2"), ("again", "again"), ("12-31-2025 01-01-2026", "12-31-2025"), ("x_v2 x_final", "x_v2")],
)
def test_changes_without_a_file_order_load_by_arrival_and_name_with_a_warning(names, doubted):
    topic = create()
    del topic.settings["file_order"]
    assert deliver(topic, "d1.csv:0", "d3.csv:3") == 3
    assert "set file_order" in write_all(topic, names)[f"{doubted}.csv"]
    assert deliver(topic) == 0
