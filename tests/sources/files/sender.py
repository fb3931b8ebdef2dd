"""A careless sender, a housekeeping script and an operator who does what errors advise.

An incident is a generator that changes the folder, and yields whenever a run is due: True if the rows must be right.
"""

import datetime
import gzip
import itertools
import json
import random
import re
import uuid

from tests.sources.files.folders import HEADER

FIRST_DAY = datetime.date(2025, 12, 30)
ERROR_PAGE = b"<html>\n<body>502 Bad Gateway</body>\n</html>\n"
NAMES = {
    "iso": "{day:%Y-%m-%d}.csv",
    "american": "{day:%m-%d-%Y}.csv",
    "european": "stock_{day:%d.%m.%y}.csv",
    "months": "Stock {day:%d %b %Y}.csv",
    "counter": "d{number}.csv",
    "random": "{unique}.csv",
    "reused": "changes.csv",
    "parts": "{day:%Y-%m-%d}/",
}


def encode(rows):
    return HEADER + "".join(f"{key},{qty}\n" for key, qty in rows).encode()


class Sender:
    """Sends a delivery a day. ``sent`` has the rows of each that has arrived whole, by its number."""

    def __init__(self, folder, style, *, are_dumps, seed):
        self.folder = folder
        self.style = style
        self.are_dumps = are_dumps
        self.random = random.Random(seed)
        self.names = []
        self.sent = {}
        self.broken = set()

    @property
    def expected(self):
        deliveries = [self.sent[number] for number in sorted(self.sent)]
        return deliveries[-1] if self.are_dumps else {key: qty for rows in deliveries for key, qty in rows.items()}

    def list_incidents(self):
        """List what can happen under these names. Without an order in them, nobody could tell a late file."""
        incidents = [self.deliver, self.miss_a_run, self.upload_slowly, self.fail, self.fail_and_correct]
        incidents += [self.add_companions, self.compress, self.archive, self.purge, self.resend, self.repeat_rows]
        return incidents if self.style in ("random", "reused") else [*incidents, self.deliver_late]

    def _start_day(self):
        number = len(self.names)
        day = FIRST_DAY + datetime.timedelta(number)
        self.folder.now += 86_400
        if "changes.csv" in self.folder.files:
            self.folder.move("changes.csv", f"changes_{day}.csv")
            if self.folder.read(f"changes_{day}.csv") == ERROR_PAGE:
                self.folder.remove(f"changes_{day}.csv")
        unique = uuid.UUID(int=self.random.getrandbits(128))
        self.names.append(NAMES[self.style].format(day=day, number=number + 1, unique=unique))
        return number

    def _build_files(self, number, rows=None):
        keys = [1, *self.random.sample(range(2, 10), 6 if self.are_dumps else 2)]
        rows = rows or {key: self.random.randrange(1000, 10_000) for key in keys}
        name = self.names[number]
        pairs = list(rows.items())
        if self.style != "parts":
            return rows, {name: encode(pairs)}
        parts = {"part-00000.csv": encode(pairs[:5]), "part-00001.csv": encode(pairs[5:]), "_SUCCESS": b""}
        return rows, {name + part: content for part, content in parts.items()}

    def _write(self, files):
        for name, content in files.items():
            self.folder.write(name, content)

    def send(self, number=None, rows=None):
        number = self._start_day() if number is None else number
        self.sent[number], files = self._build_files(number, rows)
        self._write(files)
        self.broken.discard(self.names[number])

    def _choose_old_files(self):
        """Choose the files of one good delivery that is still in its place, if possible not of the newest."""
        names = [name for name in self.folder.files if name.startswith("changes_") and name.endswith(".csv")]
        names = names or [name for name in self.names[-10:] if name not in self.broken]
        groups = ([file for file in self.folder.files if name in (file, file[:11])] for name in names)
        present = list(filter(None, groups))
        return self.random.choice(present[:-1] or present or [[]])

    def deliver(self):
        self.send()
        yield True

    def miss_a_run(self):
        self.send()
        yield from self.deliver()

    def deliver_late(self):
        number = self._start_day()
        yield from self.deliver()
        self.send(number)
        yield True

    def upload_slowly(self):
        number = self._start_day()
        rows, files = self._build_files(number)
        first = next(iter(files))
        self.folder.write(first, files[first][:-3])
        yield self.style == "parts"
        if self.style not in ("reused", "random") and self.random.random() < 0.5:
            self.send()
            yield False
        self.send(number, rows)
        yield True

    def fail(self):
        number = self._start_day()
        _, files = self._build_files(number)
        self._write(files | {max(files): ERROR_PAGE})
        self.broken.add(self.names[number])
        yield True

    def fail_and_correct(self):
        yield from self.fail()
        number = len(self.names) - 1
        if self.style not in ("reused", "random"):
            yield from self.deliver()
        self.send(number)
        yield True

    def repeat_rows(self):
        """Really send what was sent before. Under a random name, changes could not be told from a file sent twice."""
        is_distinct = self.are_dumps or self.style != "random"
        self.send(rows=self.sent[sorted(self.sent)[-2:][0]] if is_distinct else None)
        yield True

    def add_companions(self):
        self.send()
        self._write({f"{self.names[-1]}sum.md5": b"d41d8cd9", "manifest.json": b'{"files": %d}' % len(self.names)})
        yield True

    def compress(self):
        for name in self._choose_old_files():
            if name.endswith(".csv"):
                self.folder.write(f"{name}.gz", gzip.compress(self.folder.remove(name)[0], mtime=0))
        yield True

    def archive(self):
        for name in self._choose_old_files():
            self.folder.move(name, f"archive/{name}")
        yield True

    def resend(self):
        suffix = "".join(self.random.sample("ghijklpqrstuvwxyz", 4))
        for name in self._choose_old_files():
            self.folder.write(re.sub(r"(/|\.csv)", rf"_resent_{suffix}\1", name, count=1), self.folder.files[name][0])
        yield True

    def purge(self):
        for name in [name for name, (_, time) in self.folder.files.items() if time < self.folder.now - 7 * 86_400]:
            self.folder.remove(name)
        yield True

    def copy_folder(self):
        names = self.random.sample(list(self.folder.files), len(self.folder.files))
        self._write({name: self.folder.files[name][0] for name in names})
        yield True


def play(sender, topic, incidents):
    """Run after each step of the incidents, follow the advice of each stop, and check the rows. Return the stops."""
    stops = []
    for incident in incidents:
        for is_settled in incident():
            # The operator takes a name out of exclude when the sender says that it is corrected.
            excluded = topic.settings.get("exclude", [])
            topic.settings["exclude"] = [pattern for pattern in excluded if pattern.rstrip("*") in sender.broken]
            for attempt in itertools.count():
                if (message := topic.run()) is None:
                    break
                # The folder's clock is in the past, so a real run takes a slow upload for a stalled one.
                if incident.__name__ == "upload_slowly" and re.search("cut_file|incomplete_dump", message):
                    break
                assert attempt < 2, message
                stops.append(message)
                follow_advice(sender, topic, message)
            assert not is_settled or topic.rows == sender.expected, (incident.__name__, sender.names[-3:])
    return stops


def follow_advice(sender, topic, message):
    orders = re.findall(r'file_order = "(\w+)"', message)
    if right := next((order for order in ("day_first", "name") if order in orders), None):
        topic.settings["file_order"] = right
    else:
        (pattern,) = json.loads(re.search(r'exclude = (\[".*?"\])', message)[1])
        assert pattern.rstrip("*") in sender.broken, message
        topic.settings["exclude"].append(pattern)
