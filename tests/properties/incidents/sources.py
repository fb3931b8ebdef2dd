"""The sources that sequences are played on, by the traits that decide what a topic of theirs should publish."""

from typing import NamedTuple

from tests.properties.incidents import options

# How the changes of a key rank: by the column ``rev``, by their arrival, or by being in the newest dump.
ORDERED = "ordered"
UNORDERED = "unordered"
DUMPS = "dumps"

# What a source keeps of its deliveries: a file of each, all of them in a row, only the last, or a row for each key.
FILES = "files"
EVENTS = "events"
LAST_BATCH = "last batch"
CURRENT_ROWS = "current rows"


class Source(NamedTuple):
    """A kind of source.

    Attributes:
        reverts_runs: A revert takes out all that a run has read, and not a single delivery.
        is_adopted: The topic starts from the table of another job, which has merged the first delivery.
    """

    name: str
    kind: str
    keeps: str
    reverts_runs: bool = False
    is_adopted: bool = False


FOLDER = Source("folder", ORDERED, FILES)
ARRIVALS = Source("arrivals", UNORDERED, FILES)
DUMP_FOLDER = Source("dumps", DUMPS, FILES)
DELTA_EVENTS = Source("delta-events", ORDERED, EVENTS)
DELTA_ROWS = Source("delta-rows", ORDERED, CURRENT_ROWS)
STAGING = Source("staging", UNORDERED, LAST_BATCH)
TRANSFORM = Source("transform", ORDERED, EVENTS)
ADOPTED = Source("adopted", ORDERED, EVENTS, is_adopted=True)
KAFKA = Source("kafka", ORDERED, EVENTS, reverts_runs=True)
DATABASE = Source("postgresql", ORDERED, CURRENT_ROWS)
SOURCES = (FOLDER, ARRIVALS, DUMP_FOLDER, DELTA_EVENTS, DELTA_ROWS, STAGING, TRANSFORM, ADOPTED, KAFKA, DATABASE)

# The operations that cannot apply to a source, and why.
EXEMPT = {
    ("archive", DATABASE): "a removed row is a delete",
    ("revert", DATABASE): "the next comparison copies the database again",
    ("recover", DATABASE): "a restore prints no commands, because bad rows are corrected in the database",
    ("replace", DATABASE): "a run follows a change of type by itself",
    ("undo_replace", DATABASE): "it is never replaced",
    ("copy", DATABASE): "the topic has no section of its own in lakelog.toml, so a copy would have no source",
}

# The options that cannot apply to a source, and why.
EXEMPT_OPTIONS = {
    **{
        (options.TWO_COLUMNS, source): "it stands for the topics without an ordering column"
        for source in (ARRIVALS, DUMP_FOLDER, STAGING)
    },
    (options.TWO_COLUMNS, DATABASE): "the database's current row always wins",
    (options.TRANSFORM, DATABASE): "JDBC sources take none",
    (options.COMPOSITE, DATABASE): "no part of a primary key can be NULL",
}

# The deliveries that must change no row. The last is the operation ``archive``, and `Feed` has a method for each other.
IDLE_DELIVERIES = EMPTY, MAINTENANCE, RESEND, RETENTION = "deliver_nothing", "maintain", "resend", "retention"
EXEMPT_DELIVERIES = {
    (EMPTY, DUMP_FOLDER): "an empty dump would delete every row",
    (EMPTY, KAFKA): "a producer cannot send an empty batch",
    (EMPTY, DATABASE): "an empty transaction leaves no trace",
    **{(MAINTENANCE, source): "a folder has no commits" for source in (FOLDER, ARRIVALS, DUMP_FOLDER)},
    (MAINTENANCE, KAFKA): "the broker's upkeep adds no offset",
    **{(RETENTION, source): "a removed row is a delete" for source in (DELTA_ROWS, DATABASE)},
    (RETENTION, STAGING): "each delivery removes the one before it",
}
