"""A seeded year in the life of an application's database, and the check that its copy keeps up.

`follow_migrations` takes a server and a `Mode`, which is all that it knows of how the changes are read.
"""

import datetime
import random
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from deltalake import DeltaTable

from tests.sources.databases.replicas import assert_equal, read_published, read_rows, run, run_json
from tests.sources.databases.servers import PASSWORD, PostgreSQL

TABLES = ("orders", "visits", "alembic_version")
USER = "copier"
# Daylight saving ends at 02:00 that night, and the hour from 01:00 repeats.
LAST_SUMMER_MINUTES = datetime.datetime.fromisoformat("2021-11-07 01:55")


@dataclass(frozen=True)
class Mode:
    """One way to follow a database.

    Attributes:
        options: Further options of `lakelog replicate`.
        catch_up: If runs do not see deletes, the line of lakelog.toml that makes them. The last step adds it.
        prepare: Called with the server once the tables and `USER` exist.
    """

    options: str = ""
    catch_up: str = ""
    prepare: Callable = lambda server: None


class Application:
    """Owns the tables. Each write sets `updated_at`, and `visits` keeps it in local time.

    Attributes:
        values: For each column of `orders`, a function that returns a literal.
        types: The Arrow type that some of those columns must be published with.
        stale: The tables that `USER` may not read at present.
    """

    def __init__(self, server, seed):
        self.server = server
        self.random = random.Random(seed)
        self.is_postgresql = isinstance(server, PostgreSQL)
        self.account = USER if self.is_postgresql else f"{USER}@'127.0.0.1'"
        self.local_time = "timestamp" if self.is_postgresql else "datetime"
        self.now = datetime.datetime.fromisoformat("2021-01-01 12:00")
        self.key = "id"
        self.ids = []
        self.values = {
            "price": lambda: f"{self.random.randrange(10**6) / 100}",
            "quantity": lambda: str(self.random.randrange(100)),
            "code": lambda: str(self.random.randrange(100)),
            "placed": lambda: f"'2020-03-{self.random.randrange(10, 29)} 10:00:00'",
            "due": lambda: f"'2020-04-{self.random.randrange(10, 29)}'",
            "note": lambda: f"'note {self.random.randrange(100)}'",
        }
        self.types = {}
        self.stale = set()

    def create_tables(self):
        text = "text" if self.is_postgresql else "longtext"
        login = f"LOGIN PASSWORD '{PASSWORD}'" if self.is_postgresql else f"IDENTIFIED BY '{PASSWORD}'"
        self.server.execute(
            f"""
            CREATE TABLE orders (id int PRIMARY KEY, price numeric(10, 2), quantity int, code int,
                placed {self.local_time}, due date, note {text}, updated_at {self.local_time});
            CREATE TABLE visits (id int NOT NULL, page int NOT NULL, updated_at {self.local_time});
            CREATE UNIQUE INDEX visit ON visits (id, page);
            CREATE TABLE alembic_version (version_num varchar(32) PRIMARY KEY);
            INSERT INTO visits VALUES (1, 1, '2021-01-01'), (1, 2, '2021-06-01'), (2, 1, '{LAST_SUMMER_MINUTES}');
            INSERT INTO alembic_version VALUES ('first');
            CREATE USER {self.account} {login};
            """
        )
        for table in TABLES:
            self.grant(table)
        for _ in range(8):
            self.insert()

    def _draw_row(self, **given):
        self.now += datetime.timedelta(days=1)
        return {name: draw() for name, draw in self.values.items()} | {"updated_at": f"'{self.now}'"} | given

    def insert(self, key=None, **given):
        self.ids.append(key or max(self.ids, default=0) + 1)
        row = {self.key: str(self.ids[-1]), **self._draw_row(**given)}
        self.server.execute(f"INSERT INTO orders ({', '.join(row)}) VALUES ({', '.join(row.values())})")

    def write(self, *, deletes):
        """Insert, update and perhaps delete orders, and record a new version of the schema."""
        self.insert()
        assignments = ", ".join(f"{name} = {value}" for name, value in self._draw_row().items())
        self.server.execute(f"UPDATE orders SET {assignments} WHERE {self.key} = {self.random.choice(self.ids[:4])}")
        if deletes:
            self.server.execute(f"DELETE FROM orders WHERE {self.key} = {self.ids.pop(self.random.randrange(4))}")
        self.server.execute(f"UPDATE alembic_version SET version_num = '{self.random.getrandbits(48):x}'")

    def _retype(self, name, declared, published, literal):
        """Change a column's type, and insert a value that the old one cannot hold."""
        name = self._find(name)
        change = f"ALTER {name} TYPE {declared}" if self.is_postgresql else f"MODIFY {name} {declared} NULL"
        self.server.execute(f"ALTER TABLE orders {change}")
        self.types[name] = published
        self.insert(**{name: literal})

    def _find(self, name):
        return name if name in self.values else f"new_{name}"

    def add_decimals(self):
        self._retype("price", "numeric(10, 4)", "decimal128(12, 4)", "1.2345")

    def allow_fractions(self):
        self._retype("quantity", "numeric(8, 1)", "decimal128(8, 1)", "2.5")

    def allow_letters(self):
        self._retype("code", "text", "string", "'X7'")

    def add_time_zone(self):
        declared = "timestamptz" if self.is_postgresql else "timestamp"
        self._retype("placed", declared, "timestamp[us, tz=UTC]", "'2020-05-01 08:00:00'")

    def add_time_of_day(self):
        self._retype("due", self.local_time, "timestamp[us]", "'2020-05-01 08:30:00'")

    def widen_key(self):
        change = f"ALTER {self.key} TYPE bigint" if self.is_postgresql else f"MODIFY {self.key} bigint"
        self.server.execute(f"ALTER TABLE orders {change}")
        self.types[self.key] = "int64"
        self.insert(2**31)

    def rename_key(self):
        self._rename(self.key)
        self.key = f"new_{self.key}"

    def rename_column(self):
        self._rename("note")
        self.values["new_note"] = self.values.pop("note")

    def _rename(self, name):
        self.server.execute(f"ALTER TABLE orders RENAME COLUMN {name} TO new_{name}")
        if name in self.types:
            self.types[f"new_{name}"] = self.types.pop(name)

    def add_column(self):
        self.server.execute("ALTER TABLE orders ADD priority int DEFAULT 3")
        self.values["priority"] = lambda: str(self.random.randrange(5))

    def insert_large_row(self):
        self.insert(**{self._find("note"): "repeat('z', 1500000)"})

    def end_daylight_saving(self):
        """Ten minutes after the last visit, the clock shows fifty minutes before it."""
        self.server.execute(
            f"INSERT INTO visits VALUES (3, 1, '{LAST_SUMMER_MINUTES - datetime.timedelta(minutes=50)}')"
        )

    def reload_with_new_ids(self):
        self.server.execute(
            "INSERT INTO visits SELECT id + 100, page, updated_at FROM visits; DELETE FROM visits WHERE id < 100"
        )

    def revoke(self, table="alembic_version"):
        self.server.execute(f"REVOKE SELECT ON {table} FROM {self.account}")
        self.stale.add(table)

    def grant(self, table="alembic_version"):
        self.server.execute(f"GRANT SELECT ON {table} TO {self.account}")
        self.stale.discard(table)

    def plan_steps(self, count):
        """Deal every migration to one of the steps."""
        migrations = [
            *(self.add_decimals, self.allow_fractions, self.allow_letters, self.add_time_zone, self.add_time_of_day),
            *(self.widen_key, self.rename_key, self.rename_column, self.add_column, self.insert_large_row),
        ]
        self.random.shuffle(migrations)
        steps = [migrations[index::count] for index in range(count)]
        # These two must not fall on the last step, whose full comparison would hide a row that a cursor missed.
        for step, event in zip(steps[:-1], (self.end_daylight_saving, self.reload_with_new_ids), strict=False):
            step.append(event)
        revoked = self.random.randrange(count - 1)
        steps[revoked].append(self.revoke)
        steps[revoked + 1].append(self.grant)
        return steps


def follow_migrations(server, mode, cli, *, seed, steps=3):
    """Replicate into the working directory, and after each step run once and compare every published table."""
    application = Application(server, seed)
    application.create_tables()
    mode.prepare(server)
    run(cli, f"replicate {server.url} --user {USER} --password env:DB_PASSWORD --name shop {mode.options}")
    table_ids = read_table_ids()
    for number, step in enumerate(application.plan_steps(steps), 1):
        before = {table: read_rows(table) for table in TABLES}
        for migrate in step:
            migrate()
        is_last = number == steps
        application.write(deletes=is_last or not mode.catch_up)
        if is_last:
            with Path("lakelog.toml").open("a") as file:
                file.write(f"{mode.catch_up}\n")
        summary = run_json(cli, "run --all", 2 if application.stale else 0)
        assert {item["topic"] for item in summary["runs"] if item["exit_code"]} == application.stale
        try:
            assert_copied(application, summary, before)
            assert read_table_ids() == table_ids
        except AssertionError as error:
            raise AssertionError(f"After step {number}: {', '.join(item.__name__ for item in step)}") from error


def read_table_ids():
    return [DeltaTable(f"lake/{table}/published").metadata().id for table in TABLES]


def assert_copied(application, summary, before):
    for table in TABLES:
        if table in application.stale:
            assert read_rows(table) == before[table]
            (report,) = summary["databases"]
            assert any(table in line and "keeps its last rows" in line for line in list_reasons(report))
        else:
            assert_equal(application.server, table, table)
    types = {field.name: str(field.type) for field in read_published("orders").schema}
    assert types.keys() == {application.key, *application.values, "updated_at"}
    assert {name: types[name] for name in application.types} == application.types


def list_reasons(report):
    return [*report["warnings"], *report["skipped"].values()]
