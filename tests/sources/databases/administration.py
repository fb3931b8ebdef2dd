"""Tables, and administration that changes their rows without saying so in the log. Each event can be repeated."""

SCHEMA = """
CREATE TYPE state AS ENUM ('new'); CREATE DOMAIN states AS state[]; CREATE TYPE place AS (town text, states states);
CREATE TABLE items (id int PRIMARY KEY, n int, home place, body text, serial uuid NOT NULL DEFAULT gen_random_uuid());
INSERT INTO items SELECT i, 0, '(Ulm,{new})', 'small' FROM generate_series(1, 9) i;
CREATE TABLE events (id int, day int, n int, PRIMARY KEY (id, day)) PARTITION BY LIST (day);
CREATE TABLE day1 PARTITION OF events FOR VALUES IN (1);
INSERT INTO events SELECT i, 1, 0 FROM generate_series(1, 9) i;
"""
# The table that each event affects, and its statements. `{n}` is a number above 1 that no earlier event had.
EVENTS = {
    "partition edited while detached": (
        "events",
        """ALTER TABLE events DETACH PARTITION day1; UPDATE day1 SET n = {n};
        ALTER TABLE events ATTACH PARTITION day1 FOR VALUES IN (1)""",
    ),
    "table edited as a partition": (
        "items",
        """CREATE TABLE parent (LIKE items) PARTITION BY HASH (id);
        ALTER TABLE parent ATTACH PARTITION items FOR VALUES WITH (MODULUS 1, REMAINDER 0); UPDATE parent SET n = {n};
        ALTER TABLE parent DETACH PARTITION items; DROP TABLE parent""",
    ),
    "new partition truncated": (
        "events",
        """CREATE TABLE day{n} PARTITION OF events FOR VALUES IN ({n}); INSERT INTO events VALUES (1, {n});
        TRUNCATE day{n}""",
    ),
    "new partition dropped": (
        "events",
        """CREATE TABLE day{n} PARTITION OF events FOR VALUES IN ({n}); INSERT INTO events VALUES (1, {n});
        DROP TABLE day{n}""",
    ),
    "filled partition attached": (
        "events",
        """CREATE TABLE day{n} (LIKE events); INSERT INTO day{n} VALUES (1, {n});
        ALTER TABLE events ATTACH PARTITION day{n} FOR VALUES IN ({n})""",
    ),
    "partitions published on their own": (
        "events",
        """ALTER PUBLICATION lakelog SET (publish_via_partition_root = false); UPDATE events SET n = {n};
        ALTER PUBLICATION lakelog SET (publish_via_partition_root = true)""",
    ),
    "new enum value renamed": (
        "items",
        """ALTER TYPE state ADD VALUE 'dnoe'; UPDATE items SET home.states = '{{dnoe}}';
        ALTER TYPE state RENAME VALUE 'dnoe' TO 'done{n}'""",
    ),
    "composite type extended": ("items", "ALTER TYPE place ADD ATTRIBUTE floor{n} int"),
    "publication narrowed": (
        "items",
        """ALTER PUBLICATION lakelog SET (publish = 'insert'); UPDATE items SET n = {n};
        ALTER PUBLICATION lakelog SET (publish = 'insert, update, delete, truncate')""",
    ),
    "row filter": (
        "items",
        """ALTER PUBLICATION lakelog SET TABLE events, items WHERE (id < 0); UPDATE items SET n = {n};
        ALTER PUBLICATION lakelog SET TABLE events, items""",
    ),
    "column list": (
        "items",
        """ALTER PUBLICATION lakelog SET TABLE events, items (id); UPDATE items SET n = {n};
        ALTER PUBLICATION lakelog SET TABLE events, items""",
    ),
    "replica identity changed": (
        "items",
        """CREATE UNIQUE INDEX other_key ON items (serial); ALTER TABLE items REPLICA IDENTITY USING INDEX other_key;
        UPDATE items SET id = -{n} WHERE id = (SELECT max(id) FROM items);
        ALTER TABLE items REPLICA IDENTITY DEFAULT; DROP INDEX other_key""",
    ),
    "values converted": ("items", "ALTER TABLE items ALTER n TYPE int USING n + 1"),
    "column added with a default": ("items", "ALTER TABLE items ADD extra{n} int DEFAULT {n}"),
    "table swapped for a copy": (
        "items",
        """CREATE TABLE copy (LIKE items INCLUDING ALL); INSERT INTO copy SELECT * FROM items; UPDATE copy SET n = {n};
        DROP TABLE items; ALTER TABLE copy RENAME TO items""",
    ),
}
