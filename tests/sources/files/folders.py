"""A drop folder in memory, and a topic that follows the plans for it without Spark."""

import gzip
import hashlib
from dataclasses import replace

from lakelog import InvalidRequest, LakelogError
from lakelog.log.ledger import Unpacked, index_entries
from lakelog.sources.configured import parse_source
from lakelog.sources.files import bad_files
from lakelog.sources.files.contents import Contents
from lakelog.sources.files.listing import File
from lakelog.sources.files.planning.loads import plan_loads

START = 1_766_000_000
HEADER = b"id,qty\n"


class Folder(Contents):
    """Each file's bytes and modification time. A write takes a minute."""

    def __init__(self):
        self.files = {}
        self.now = START
        self.reads = 0

    def write(self, name, content, modified=None):
        self.now += 60
        self.files[name] = (content, modified or self.now)

    def remove(self, name):
        return self.files.pop(name)

    def move(self, name, target):
        self.write(target, *self.remove(name))

    def read(self, name):
        content = self.files[name][0]
        return gzip.decompress(content) if name.endswith(".gz") else content

    def list_files(self):
        return [File(name, name, len(content), time * 10**9) for name, (content, time) in sorted(self.files.items())]

    def read_ahead(self, files, *, only_unpacked=False):
        """These files are in memory already."""

    def hash(self, file):
        return self.hash_start(file, file.size)

    def hash_start(self, file, size):
        self.reads += 1
        return hashlib.sha256(self.files[file.name][0][:size]).hexdigest()

    def has_final_break(self, file):
        return self.read(file.name).endswith(b"\n")

    def hash_unpacked(self, file):
        if not file.name.endswith(".gz"):
            return None
        self.reads += 1
        content = self.read(file.name)
        return Unpacked(len(content), hashlib.sha256(content).hexdigest())


class PlannedTopic:
    """A table of quantities by id, with ``input.hazards=fail``. ``settings`` are those of its source."""

    def __init__(self, folder, *, has_quarantine=False, doubts_arrival=False, **settings):
        self.folder = folder
        self.has_quarantine = has_quarantine
        self.doubts_arrival = doubts_arrival
        self.settings = {"directory": "/in", "recursive": True, "file_order": "auto", **settings}
        self.rows = {}
        self.ledger = []
        self.withdrawn = {}
        self._appended = {}

    @property
    def source(self):
        return parse_source(self.settings, "source", "/")

    def plan(self):
        return plan_loads(
            self.source,
            self.folder.list_files(),
            index_entries(self.ledger),
            self.folder,
            doubts_arrival=self.doubts_arrival,
            settings="s",
            read_withdrawn=self.withdrawn.copy,
            now_ns=self.folder.now * 10**9,
        )

    def run(self):
        """Return the message of the error that stopped the run, or None."""
        try:
            plan = self.plan()
            for load in plan.loads:
                self._load(load, plan.revisions)
        except LakelogError as error:
            return str(error)
        self._record(plan.obsolete)
        return None

    def _record(self, entries, **fields):
        self.folder.now += 10
        assert {entry.key for entry in entries}.isdisjoint(entry.key for entry in self.ledger)
        self.ledger += [replace(entry, taken_ms=self.folder.now * 1000, **fields) for entry in entries]

    def _load(self, load, revisions):
        name, files = load.delivery
        entries = [self.folder.build_entry(file, name, revisions.get(file.name, 0)) for file in files]
        texts = [self.folder.read(file.name) for file in files]
        if load.hazard:
            self._stop(load, load.hazard)
        if not all(text.startswith(HEADER) for text in texts):
            if not self.has_quarantine:
                self._stop(load, "There is no column id.")
            self._record(entries, skipped=bad_files.SET_ASIDE, settings="s")
            return
        rows = dict(map(int, line.split(b",")) for text in texts for line in text.splitlines()[1:])
        if load.placement:
            changed = {key for later in load.placement.later for key in self._appended[later]}
            if changed & rows.keys() and not load.placement.is_certain:
                self._stop(load, load.placement.hazard)
            rows = {key: qty for key, qty in rows.items() if key not in changed}
        self.rows = rows if self.source.sync else self.rows | rows
        self._appended[entries[0].key] = rows
        self._record(entries, is_empty=not rows)

    def _stop(self, load, problem):
        error = InvalidRequest(problem, fix=getattr(problem, "fix", ""))
        bad_files.explain_stop(error, "t", self.source, load.delivery, waiting=1)
        raise error
