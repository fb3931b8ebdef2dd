"""The steps of an incident. Each changes the topic and the model, and does nothing where it does not apply."""

from random import Random

from tests.properties.incidents.feeds import Folder
from tests.properties.incidents.model import State, compute_rows, draw_delivery

WEIGHTS = {
    "load": 5,
    "deliver": 1,
    "run": 2,
    "archive": 3,
    "pause": 1,
    "resume": 3,
    "revert": 3,
    "restore": 2,
    "recover": 2,
    "undo": 3,
    "replace": 1,
}


class Episode:
    def __init__(self, operator, feed, kind, seed):
        self.operator = operator
        self.feed = feed
        self.kind = kind
        self.random = Random(seed)
        self.has_files = isinstance(feed, Folder)
        self.deliveries = []
        self.available = set()
        self.state = State()
        self.published = None
        self.is_paused = False
        self.story = []
        # Each earlier state, with the names by which a restore accepts it.
        self.timeline = []
        # The printed command that undoes the last restore or revert, and the state that it leads to.
        self.way_back = None

    def draw_steps(self, count):
        return ["load", "load", *self.random.choices(list(WEIGHTS), list(WEIGHTS.values()), k=count), "resume", "run"]

    def play(self, steps):
        """Play the steps after a first load. A failed test shows the printed steps."""
        self.deliver()
        self.operator.init(self.feed.location, self.kind)
        try:
            for step in ("run", *steps):
                self.story.append(step)
                getattr(self, step)()
                self._compare()
        finally:
            print(*self.story, sep="\n")

    def deliver(self):
        number = len(self.deliveries)
        self.deliveries.append(draw_delivery(self.random, self.kind, number))
        self.feed.deliver(number, self.deliveries[number])
        self.available.add(number)

    def run(self):
        self.operator.run()
        if not self.is_paused:
            self._enter(self.state.load(self.available))

    def load(self):
        self.deliver()
        self.run()

    def archive(self):
        """Take away the newest loaded file, which a restore is the most likely to need."""
        if self.has_files and (numbers := self.available & self.state.loaded):
            self.feed.archive(max(numbers))
            self.available.remove(max(numbers))

    def pause(self):
        self.operator.pause()
        self.is_paused = True

    def resume(self):
        if self.is_paused:
            self.operator.resume()
            self.is_paused = False

    def revert(self):
        if len(self.state.loaded) < 2:
            return
        if self.has_files:
            name = self.feed.name(self.random.choice(sorted(self.state.loaded)))
            numbers = self.feed.identify(name)
        else:
            load = self.random.choice([load for load in self.operator.topic.loads() if not load.reverted])
            name = load.id
            numbers = self.feed.identify(load.position)
        self.story.append(f"  {name}")
        self.way_back = (self.operator.revert(name)["undo"], self.state)
        self._enter(self.state.revert(numbers))

    def restore(self):
        """Go to any other state, which may be ahead of this one, or have a load that was reverted since."""
        if others := [point for point in self.timeline if point[1].loaded != self.state.loaded]:
            self._restore(*self.random.choice(others))

    def recover(self):
        """Go back to before a bad delivery, follow the printed commands, and lose nothing but that delivery."""
        before = self.state
        earlier = [point for point in self.timeline if self._has_only_loads_since(point[1])]
        if not earlier:
            return
        result = self._restore(*earlier[-2:][0])
        removed = before.loaded - self.state.loaded
        assert self._identify(result["reloading"]) == removed & self.available
        assert self._identify(result["lost"]) == removed - self.available
        bad = self.feed.identify(result["suspect"])
        assert bad <= removed
        for command in (*result["keep_out"], *result["bring_back"]):
            self.story.append(f"  {command}")
            self.operator.follow(command)
        self.state = before.revert(bad)
        self.way_back = None
        self.resume()
        self.run()

    def undo(self):
        if self.way_back:
            command, state = self.way_back
            self.story.append(f"  {command}")
            undo = self.operator.follow(command)["undo"]
            self.way_back = undo and (undo, self.state)
            self._enter(state)

    def replace(self):
        """Start over. Readers keep their rows until the next run has loaded what the folder still has."""
        if not self.has_files or not self.available - self.state.reverted:
            return
        said = self.operator.init(self.feed.location, self.kind, replace=True)
        for number in self.available & self.state.reverted:
            assert self.feed.name(number) in said
        if self.state.loaded and max(self.state.loaded) not in self.available:
            assert self.feed.name(max(self.state.loaded)) in said
        self.state = State(reverted=self.state.reverted & self.available)
        self.timeline = []
        self.way_back = None

    def _has_only_loads_since(self, state):
        return state.loaded < self.state.loaded and state.reverted == self.state.reverted

    def _identify(self, inputs):
        return {number for item in inputs for number in self.feed.identify(item["name"])}

    def _restore(self, names, state):
        name = self.random.choice(names)
        self.story.append(f"  to {name}")
        result = self.operator.restore(name)
        self.way_back = (result["undo"], self.state)
        if self.has_files:
            # A reverted file stays out, unless the restored state has its rows.
            state = state.revert(self.state.reverted - state.loaded)
        self._enter(state)
        self._compare()
        return result

    def _enter(self, state):
        rows = compute_rows(self.kind, self.deliveries, state)
        if rows != self.published:
            newest = self.operator.topic.versions()[0]
            assert newest.restorable
            self.timeline.append(([newest.version, f"published:{newest.published_version}"], state))
        self.state = state
        self.published = rows
        self.story.append(f"  loaded {sorted(state.loaded)}, reverted {sorted(state.reverted)}")

    def _compare(self):
        actual = self.operator.read_published()
        assert actual == self.published, f"The published table has {actual}, and the model {self.published}."
