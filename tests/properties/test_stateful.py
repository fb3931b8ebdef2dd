"""Random sequences of operations give what the documentation promises. See `tests.properties.stateful`."""

import pytest

from lakelog.api.binding.access import get_context
from lakelog.metadata.progress import open_silver
from tests.properties.stateful import checks, cleaning
from tests.properties.stateful.episode import STEP_MS, Episode, encode
from tests.properties.stateful.model import Message, Model
from tests.properties.stateful.operations import OPERATIONS, follow_with_history
from tests.properties.stateful.runner import run_episode
from tests.worst_settings import SKIPPING_WARNING, create_worst_session


def play(episode, script):
    """Run the named operations, with the cheap checks after each and all checks at the end."""
    for episode.step, name in enumerate(script.split(), 1):
        episode.clock.tick(STEP_MS)
        OPERATIONS[name].run(episode)
        follow_with_history(episode)
        for check in (checks.status, checks.log, checks.latest, checks.published_history, cleaning.expired_deletes):
            check(episode)
    for check, _ in checks.CHECKS:
        check(episode)


def test_model_expects_a_refused_revert_only_if_needed_records_are_beyond_reach():
    model = Model("offset", barriers=False, partitions=1, fields=["qty"])
    first, second = (model.append(Message(1, {"qty": qty}), now=0) for qty in range(2))
    model.merge()
    model.lose([first])
    assert model.list_refusals([second]) == set()

    model.expire_log_versions()
    assert model.list_refusals([second]) == {"LOG_INCOMPLETE"}
    assert model.list_refusals([first]) == set()

    model.versions |= {1: (first,), 2: (first, second)}
    assert model.list_refusals([second]) == set()
    model.merged = (first,)
    assert model.list_refusals([second]) == {"MERGE_NEEDED"}


@pytest.mark.long
@pytest.mark.parametrize("seed", [0, 3])
def test_reverts_after_records_have_left_the_log(spark, tmp_path, seed):
    script = """
        append_natively append_natively merge append_natively clean revert append_natively append_natively clean vacuum
        revert snapshot truncate append_natively merge revert revert
    """
    play(Episode(spark, tmp_path, seed, keys=12), script)


@pytest.mark.long
@pytest.mark.parametrize("seed", [0, 3])
def test_rebuilds_after_postponed_and_overdue_cleans(spark, tmp_path, seed):
    episode = Episode(spark, tmp_path, seed, keys=60)
    play(episode, "append_natively append_natively")
    assert "postponed" in cleaning.run_with_a_lag(episode, steps=1000)
    episode.clock.tick(20 * STEP_MS)
    assert "max-compaction-lag" in cleaning.run_with_a_lag(episode, steps=10)
    play(episode, "append_natively run_with_a_lag rebuild_latest append_natively run_with_a_lag rebuild_latest")
    assert any(record.tombstone for record in episode.model.removed & episode.model.expirable)


@pytest.mark.long
@pytest.mark.parametrize("retention", [0, STEP_MS])
def test_a_version_outlasts_a_late_record_whose_clean_is_postponed(spark, tmp_path, retention):
    episode = Episode(spark, tmp_path, seed=3, keys=20)
    episode.topic.configure({"tombstone.version.retention.ms": retention})

    def send(*messages):
        episode.native.append(encode(messages))
        for message in messages:
            episode.model.append(message, episode.clock())

    def run(lag):
        episode.clock.tick(2 * STEP_MS)
        cleaning.run_with_a_lag(episode, steps=lag)
        cleaning.expired_deletes(episode)

    def count_rows():
        return len(open_silver(get_context(episode.native).log).select("SELECT bucket FROM t WHERE bucket >= 0"))

    send(*(Message(key, {"rev": 1}) for key in episode.keys), Message(0, {"rev": 3}, tombstone=True))
    run(lag=1)
    send(Message(0, {"rev": 2}), *(Message(key, {"rev": 1}) for key in range(20, 80)))
    run(lag=1000)
    run(lag=1000)
    cleaning.rebuild_latest(episode)
    checks.latest(episode)
    assert count_rows() == 80
    run(lag=1)
    run(lag=1)
    assert count_rows() == 79, "the version goes once the late record has gone"


@pytest.mark.long
def test_short_episode(spark, tmp_path):
    operations = ("append_natively", "append_conditionally", "update_partially", "sync", "retry", "merge")
    run_episode(spark, tmp_path, seed=35, steps=10, keys=60, only=operations, skip=("verify", "quarantine"))


@pytest.mark.long
@pytest.mark.parametrize("seed", [3, 4])
def test_concurrent_runs_on_tables_of_every_size(spark, tmp_path, seed):
    """Each run follows another change. The tables count as tiny, small, large, and then tiny again."""
    operations = ("restore", "revert", "erase", "clean", "add_column", "update_partially")
    run_episode(spark, tmp_path, seed, steps=15, keys=24, runs=2, only=operations)


@pytest.mark.long
@pytest.mark.filterwarnings(f"ignore:{SKIPPING_WARNING}")
@pytest.mark.parametrize("seed", [3, 6])
def test_administration_under_the_worst_settings(spark, tmp_path, seed):
    """Each of the administrator's steps is followed by steps that it could disturb."""
    episode = Episode(create_worst_session(spark), tmp_path, seed, keys=12)
    script = """
        append merge publish comment sync merge_without_a_file optimize update_partially merge publish_without_a_file
        vacuum expire_history append_natively merge publish revert clean erase
    """
    play(episode, script)


@pytest.mark.long
@pytest.mark.parametrize("seed", [1, 2])
def test_reverts_among_dumps(spark, tmp_path, seed):
    episode = Episode(spark, tmp_path, seed, keys=24)
    script = "overwrite_dump sync append_natively sync merge revert sync revert merge revert reload_file"
    play(episode, script)


@pytest.mark.long
def test_undos_among_restores_and_reverts(spark, tmp_path):
    episode = Episode(spark, tmp_path, 2, keys=12)
    script = "load_files append_natively merge append_natively merge append_natively undo revert restore load_files"
    play(episode, script)


@pytest.mark.long
@pytest.mark.parametrize("seed", [1, 3])
def test_partial_updates_after_an_adoption(spark, tmp_path, seed):
    play(Episode(spark, tmp_path, seed, keys=24), "append_natively merge adopt update_partially merge")


@pytest.mark.long
def test_transformed_files_among_other_loads(spark, tmp_path):
    play(Episode(spark, tmp_path, 2, keys=12), "append_natively load_transformed_files merge revert")


@pytest.mark.long
@pytest.mark.parametrize("seed", [2, 3])
def test_change_only_columns(spark, tmp_path, seed):
    play(Episode(spark, tmp_path, seed, keys=24), "append_natively append_with_change_only append_natively merge")


@pytest.mark.long
@pytest.mark.parametrize("seed", [1, 3])
def test_history_table_follows_every_step(spark, tmp_path, seed):
    script = """
        attach_history append_natively merge sync update_partially merge revert snapshot truncate clean erase add_column
        append_natively merge restore
    """
    play(Episode(spark, tmp_path, seed, keys=12), script)


@pytest.mark.long
def test_history_table_of_a_compacted_log(spark, tmp_path):
    script = "append_natively append_natively clean attach_history append_natively merge copy append_natively merge"
    play(Episode(spark, tmp_path, 2, keys=12), script)


@pytest.mark.soak
@pytest.mark.parametrize("seed", range(4))
def test_episode_with_a_history_table(spark, tmp_path, seed):
    run_episode(spark, tmp_path, seed, steps=125, keys=24, cheap=2, history=True)


@pytest.mark.soak
@pytest.mark.parametrize("worst", [False, True], ids=["default settings", "worst settings"])
@pytest.mark.parametrize("seed", range(8))
def test_episode(spark, tmp_path, seed, worst):
    """The seeds cover the four ordering rules, with and without deletion vectors."""
    run_episode(spark, tmp_path, seed, steps=125, keys=24, cheap=5, worst=worst)


@pytest.mark.long
def test_topic_goes_on_after_a_switch(spark, tmp_path):
    play(Episode(spark, tmp_path, 1, keys=12), "append_natively merge switch_and_go_back append_natively merge publish")
