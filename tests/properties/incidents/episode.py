"""Play a plan on a real topic. Each method performs the operation of that name, and checks that it took effect."""

import re
import time
from collections import Counter
from pathlib import Path

from tests.properties.incidents.deliveries import list_unwanted
from tests.properties.incidents.model import compute_inserted
from tests.properties.incidents.operators import read_rows
from tests.properties.incidents.options import INSERT_ONLY, QUALITY, Layout
from tests.properties.incidents.sources import (
    DUMPS,
    EMPTY,
    EXEMPT_DELIVERIES,
    FILES,
    MAINTENANCE,
    RESEND,
)
from tests.recovery.repair.damages import find_data_file


class Episode:
    """Plays one plan.

    Attributes:
        model: The model before the current step.
        points: The names by which a restore accepts each state of the model's timeline.
        undo_command: What the last restore, revert or undo has printed.
        shown: The loads that have been published.
        earlier_uuid: The id of the topic before the last replacement.
        is_replaced: The topic has been replaced, so it may have read several deliveries at once, or only their result.
    """

    def __init__(self, operator, feed, plan):
        self.operator = operator
        self.feed = feed
        self.plan = plan
        self.layout = feed.layout = Layout(plan.start.options)
        self.shown = ()
        self.is_replaced = False
        self.earlier_uuid = None
        self.model = plan.start
        self.points = []
        self.undo_command = None
        self.story = []

    def play(self):
        """Set the topic up, and play the steps. A failed test shows the steps so far, with their seconds."""
        try:
            self._play_step("setup", None, self.plan.start)
            for step in self.plan.steps:
                self._play_step(step.name, step.argument, step.model)
        finally:
            print(*self.story, sep="\n")

    def _play_step(self, name, argument, after):
        started = time.monotonic()
        self.story.append(name if argument is None else f"{name} {argument}")
        getattr(self, name)(argument, after)
        self._compare(after)
        self._name_points(after)
        self.model = after
        state = f"loaded {sorted(after.state.loaded)}, reverted {sorted(after.state.reverted)}"
        self.story.append(f"  {state}, gone {sorted(after.gone)} ({time.monotonic() - started:.0f} s)")

    # ---- the operations ----

    def setup(self, _, after, **keywords):
        self._deliver(after)
        source = after.source
        if source.is_adopted:
            self.operator.adopt(self.feed.location, source.kind, after.shown, **keywords)
        else:
            self.operator.init(self.feed.location, source.kind, **self.feed.options, **keywords)
        self.operator.run()

    def run(self, _, after):
        if self.model.is_paused:
            self.operator.resume()
        self.operator.run()

    def load(self, _, after):
        self._deliver(after)
        self.run(None, after)
        if rejected := list_unwanted(after).get(QUALITY):
            rows = read_rows(self.operator.folder / "quarantine")
            assert rejected.qty in [row["value"]["qty"] for row in rows if row["value"]]

    def idle(self, _, after):
        for name in (RESEND, EMPTY, MAINTENANCE):
            if (name, after.source) not in EXEMPT_DELIVERIES:
                getattr(self.feed, name)(after)
        self.operator.run()

    def pause(self, _, after):
        self.operator.pause()
        self._deliver(after)
        self.operator.run()

    def archive(self, numbers, after):
        self.feed.archive(numbers)

    def revert(self, numbers, after):
        self.undo_command = self.operator.revert(self.feed.name_load(numbers, self.operator.topic))["undo"]

    def restore(self, index, after):
        if held := self._go_to(index)["accept"]:
            self.operator.release(held)

    def _go_to(self, index):
        """Name the point by a version of the latest table and of the published table in turn."""
        names = self.points[index]
        result = self.operator.restore(names[len(self.model.deliveries) % len(names)])
        self.undo_command = result["undo"]
        return result

    def recover(self, argument, after):
        index, _ = argument
        model = self.model
        target = model.timeline[index]
        result = self._go_to(index)
        self._compare(model.publish(target))
        removed = model.state.loaded - target.loaded
        assert bool(result["lost"]) == bool(removed & model.gone), result
        if model.source.keeps == FILES:
            assert {item["name"] for item in result["lost"]} == set(map(self.feed.name, removed & model.gone))
            assert {item["name"] for item in result["reloading"]} == set(map(self.feed.name, removed - model.gone))
        for command in (*result["keep_out"], *result["bring_back"]):
            self._follow(command)
        self.run(None, after)

    def undo(self, _, after):
        self.undo_command = self._follow(self.undo_command)["undo"]

    def replace(self, _, after, **keywords):
        self.is_replaced = True
        source = after.source
        self.earlier_uuid = self.operator.topic.uuid
        if source.is_adopted or (source.keeps != FILES and self.model.state.reverted and self.model.gone):
            keywords["confirm"] = True
        said = self.operator.init(self.feed.location, source.kind, replace=True, **self.feed.options, **keywords)
        self.story += [f"  {warning}" for warning in re.findall("Warning: .*", said)]
        assert self.operator.topic.uuid != self.earlier_uuid
        if source.keeps == FILES:
            for number in self.model.state.reverted - self.model.gone:
                assert self.feed.name(number) in said
        if source.keeps == FILES and source.kind != DUMPS:
            for number in self.model.state.loaded & self.model.gone:
                assert self.feed.name(number) in said
        if self.model.state.reverted - after.state.reverted:
            assert "What you reverted cannot be kept out" in said

    def undo_replace(self, _, after):
        assert self.operator.undo_backfill()["set_back"] == []
        assert self.operator.topic.uuid == self.earlier_uuid

    def copy(self, _, after):
        self.operator.rename(f"orders_{after.copies}")

    def compact(self, _, after):
        self.operator.compact()
        keys = Counter(self.layout.read_key(key) for key in self.operator.topic.read().toArrow()["key"].to_pylist())
        assert set(keys.values()) == {1}, f"The compacted log has these numbers of records by key: {keys}"

    def erase(self, key, after):
        self.operator.erase(key)

    def repair(self, table, after):
        folder = self.operator.published if table == "published" else self.operator.folder / table
        find_data_file(Path(folder).absolute()).unlink()
        assert self.operator.repair()["problems"]

    def upgrade(self, _, after):
        assert self.operator.name in self.operator.upgrade()["rules"]

    # ---- what they share ----

    def _deliver(self, after):
        self.feed.deliver(len(after.deliveries) - 1, [*after.deliveries[-1], *list_unwanted(after).values()])

    def _follow(self, command):
        self.story.append(f"  {command}")
        return self.operator.follow(command)

    def _name_points(self, after):
        """Note how to name the state that a step has added to the timeline, or has started it again with."""
        if after.timeline is self.model.timeline and self.points:
            return
        del self.points[max(len(after.timeline) - 1, 0) :]
        if after.timeline:
            newest = self.operator.topic.versions()[0]
            assert newest.restorable
            published = [] if newest.published_version is None else [f"published:{newest.published_version}"]
            self.points.append([newest.version, *published])

    def _compare(self, model):
        actual = self.operator.read_published()
        assert actual == model.rows, f"The published table has {actual}, and the model {model.rows}."
        assert self.operator.is_paused() == model.is_paused
        self.shown = model.state.loads
        if INSERT_ONLY in model.options:
            self._compare_inserted(model)
        if model.erased and self.operator.folder:
            self._search_for_erased(model)

    def _compare_inserted(self, model):
        actual = {key: born for key, born, *_ in self.operator.read_published("born")}
        if self.is_replaced:
            delivered = (*model.shown, *model.list_delivered(model.numbers))
            assert set(actual.items()) <= {change[:2] for change in delivered}
        else:
            assert actual == compute_inserted(model, self.shown)

    def _search_for_erased(self, model):
        """Look for the erased values in the current rows of the topic's own tables."""
        erased = {(change.id, change.qty) for change in model.erased}
        for table in self.operator.folder.iterdir():
            if table.name not in ("published", "history") and (table / "_delta_log").is_dir():
                rows = [row for row in read_rows(table) if row["key"] and row["value"]]
                stored = {(self.layout.read_key(row["key"]), row["value"]["qty"]) for row in rows}
                assert not stored & erased, f"{table} has erased values."
