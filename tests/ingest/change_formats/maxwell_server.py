"""MySQL and Maxwell as local processes on loopback, and a workload for them.

They need Maven (`mvn`), MySQL 5.7's programs (in `MYSQLBIN`, or on the path), and for Maxwell Java 8 or 11
(`MAXWELL_JAVA`). To record `CAPTURE` again, run:

    python -m tests.ingest.change_formats.maxwell_server
"""

import json
import lzma
import os
import random
import shutil
import subprocess
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from tests.sources.kafka.broker import JARS, _free_port
from tests.sources.kafka.servers import JAVA, JavaServer, _download_to, _run_maven, wait_until

VERSION = "1.22.6"  # The last release on Maven Central. It does not know the character sets of MySQL 8.0.30.
CAPTURE = Path(__file__).parents[2] / "data" / "change-formats" / "maxwell-capture.json.xz"
KEYS = 40
TABLES = """
CREATE DATABASE depot CHARACTER SET utf8mb4;
CREATE TABLE depot.vans (
    Id BIGINT PRIMARY KEY, name VARCHAR(40) DEFAULT 'unnamed', price DECIMAL(30,10), checked DATE, seen DATETIME(6),
    moved TIMESTAMP(3) NULL, photo VARBINARY(8), active BOOLEAN, extras SET('ramp','tow'), notes JSON, opens TIME
);
CREATE TABLE depot.routes (id BIGINT PRIMARY KEY, name VARCHAR(40));
"""
# The topic of each table, and each column as text in MySQL and in Spark.
VALUES = {
    "vans": "name STRING, price DECIMAL(30,10), checked DATE, seen TIMESTAMP_NTZ, moved TIMESTAMP, photo BINARY,"
    " active BOOLEAN, extras ARRAY<STRING>, notes VARIANT, opens STRING",
    "routes": "name STRING",
}
COMPARED = {
    "vans": {
        "Id": "id",
        "name": "name",
        "price": "format_number(price, '0.0000000000')",
        "nullif(concat(checked), '0000-00-00')": "checked",
        "nullif(concat(seen), '0000-00-00 00:00:00.000000')": "date_format(seen, 'yyyy-MM-dd HH:mm:ss.SSSSSS')",
        "floor(unix_timestamp(moved) * 1000)": "unix_millis(moved)",
        "hex(photo)": "hex(photo)",
        "active": "int(active)",
        "extras": "array_join(extras, ',')",
        "notes->>'$.load'": "variant_get(notes, '$.load', 'string')",
        "opens": "opens",
    },
    "routes": {"id": "id", "name": "name"},
}


class MySQL:
    """A server with a row-based binary log, for the length of a `with` block."""

    def __enter__(self):
        self.programs = Path(os.environ.get("MYSQLBIN") or Path(shutil.which("mysqld")).parent)
        self.folder, self.port = tempfile.mkdtemp(prefix="lakelog-mysql-"), _free_port()
        server = [self.programs / "mysqld", "--no-defaults", f"--datadir={self.folder}/data", "--server-id=1"]
        server += ["--log-bin=binlog", "--binlog-format=ROW", "--performance-schema=OFF"]
        server += ["--user=root"] if os.geteuid() == 0 else []
        subprocess.run([*server, "--initialize-insecure"], check=True, capture_output=True)
        server += ["--bind-address=127.0.0.1", f"--port={self.port}", f"--socket={self.folder}/socket", "--sql-mode="]
        server += ["--sync-binlog=0", "--innodb-flush-log-at-trx-commit=0", "--default-time-zone=+00:00"]
        self.process = subprocess.Popen(server, stderr=subprocess.DEVNULL)
        wait_until(lambda: self.execute("SELECT 1", check=False), lambda: "MySQL did not start")
        return self

    def __exit__(self, *error):
        self.process.kill()
        self.process.wait()
        shutil.rmtree(self.folder)

    def execute(self, sql, *, check=True):
        """Run statements. Without `check`, those that fail, as in a deadlock, are skipped."""
        client = [self.programs / "mysql", "--no-defaults", "-uroot", "-h127.0.0.1", f"-P{self.port}", "-N", "--raw"]
        client += ["--default-character-set=utf8mb4", *([] if check else ["--force"])]
        return subprocess.run(client, input=sql, encoding="utf-8", check=check, capture_output=True).stdout

    def read_table(self, table):
        rows = self.execute(f"SELECT {', '.join(COMPARED[table])} FROM depot.{table}")
        return sorted(rows.splitlines())


def read_topic(topic, table):
    """Return a latest table in the form of `MySQL.read_table`."""
    cells = ", ".join(f"coalesce(string({column}), 'NULL')" for column in COMPARED[table].values())
    return sorted(row for (row,) in topic.latest().selectExpr(f"concat_ws('\t', {cells})").collect())


def fetch_maxwell():
    """Return a folder with Maxwell's jars."""
    target = JARS.parent / f"maxwell-{VERSION}"
    if not target.is_dir():
        with _download_to(target) as folder:
            (folder / "pom.xml").write_text(
                "<project><modelVersion>4.0.0</modelVersion><groupId>test</groupId><artifactId>maxwell</artifactId>"
                "<version>1</version><dependencies><dependency><groupId>com.zendesk</groupId>"
                f"<artifactId>maxwell</artifactId><version>{VERSION}</version><exclusions><exclusion>"
                "<groupId>com.google.cloud</groupId><artifactId>*</artifactId></exclusion></exclusions>"
                "</dependency></dependencies></project>"
            )
            _run_maven(folder, "dependency:copy-dependencies", "-DincludeScope=runtime")
    return target


class Maxwell(JavaServer):
    def __init__(self, folder, database, *options):
        super().__init__(folder)
        self.database = database
        self.arguments = ["-Dfile.encoding=UTF-8", "-cp", f"{fetch_maxwell()}/*", "com.zendesk.maxwell.Maxwell"]
        self.arguments += ["--host=127.0.0.1", f"--port={database.port}", "--user=maxwell", "--password=test"]
        self.arguments += options
        database.execute("CREATE USER maxwell IDENTIFIED BY 'test'; GRANT ALL ON *.* TO maxwell")

    def start(self):
        command = [os.environ.get("MAXWELL_JAVA", "java"), *JAVA[1:], *self.arguments]
        with (self.folder / "server.log").open("wb") as log:
            self.process = subprocess.Popen(command, cwd=self.folder, stdout=log, stderr=log)
        self.wait_until(lambda: "Binlog connected" in self.read_log())

    def bootstrap(self, table):
        """Have Maxwell read the existing rows of a table."""
        self.database.execute(f"INSERT INTO maxwell.bootstrap (database_name, table_name) VALUES ('depot', '{table}')")

    def wait_for_bootstraps(self):
        query = "SELECT count(*) FROM maxwell.bootstrap WHERE NOT is_complete"
        self.wait_until(lambda: self.database.execute(query).strip() == "0")


def generate_workload(rng, transactions):
    """Return SQL that upserts, updates, re-keys and deletes rows of both tables, and rolls some transactions back."""

    def generate_statement():
        key, other = rng.randrange(KEYS), rng.randrange(KEYS)
        day = f"{rng.randint(1971, 2037)}-0{rng.randint(1, 9)}-1{rng.randint(0, 9)}"
        choices = [
            ["NULL", "''", "'Zoë \"O''Neil\" 😀'", f"'van {other}'"],
            ["NULL", "0", f"{rng.randint(-(10**19), 10**19)}.{rng.randrange(10**10):010}"],
            ["NULL", "'0000-00-00'", f"'{day}'"],
            ["NULL", "'0000-00-00 00:00:00'", f"'{day} 10:11:12.{rng.randrange(10**6):06}'"],
            ["NULL", f"'{day} 23:59:59.{rng.randrange(1000):03}'"],
            ["NULL", "''", f"X'{rng.randbytes(3).hex()}'"],
            ["NULL", "TRUE", "FALSE"],
            ["NULL", "''", "'ramp,tow'"],
            ["NULL", f'\'{{"load": {other}, "tags": ["é"]}}\''],
            ["NULL", "'08:30:00'"],
        ]
        upsert = f"REPLACE INTO vans VALUES ({key}, {', '.join(map(rng.choice, choices))});"
        table = rng.choice(["vans", "routes"])
        return rng.choice(
            [
                *[upsert] * 3,
                *[f"REPLACE INTO routes VALUES ({key}, 'route {other}');"] * 2,
                f"UPDATE {table} SET name = 'renamed {other}' WHERE id BETWEEN {key} AND {key + 3};",
                f"DELETE FROM {table} WHERE id = {key};",
                f"DELETE FROM vans WHERE id = {key}; {upsert}",
                f"UPDATE {table} SET id = {other} WHERE id = {key};",
                # Each row moves to the key that the previous one has just left.
                f"UPDATE {table} SET id = id + 1 WHERE id BETWEEN {key} AND {key + 3} ORDER BY id DESC;",
            ]
        )

    return "USE depot;\n" + "\n".join(
        f"BEGIN; {' '.join(generate_statement() for _ in range(rng.randint(1, 4)))}"
        f" {'ROLLBACK' if rng.random() < 0.1 else 'COMMIT'};"
        for _ in range(transactions)
    )


def run_workload(database, rng, transactions):
    """Run transactions on four connections that contend for the same keys."""
    scripts = [generate_workload(rng, transactions // 4) for _ in range(4)]
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(lambda script: database.execute(script, check=False), scripts))


def record_capture(folder):
    rng, output = random.Random(1), folder / "changes.ndjson"
    options = ["--producer=file", f"--output_file={output}", "--output_binlog_position=true", "--output_ddl=true"]
    with MySQL() as database:
        database.execute(TABLES)
        database.execute(generate_workload(rng, 60), check=False)
        with Maxwell(folder / "maxwell", database, *options, "--output_primary_key_columns=true") as maxwell:
            run_workload(database, rng, 20)
            for table in VALUES:
                maxwell.bootstrap(table)
            maxwell.wait_for_bootstraps()
            run_workload(database, rng, 60)
            database.execute("ALTER TABLE depot.vans ADD INDEX (name); FLUSH BINARY LOGS;")
            run_workload(database, rng, 40)
            database.execute("INSERT INTO depot.routes VALUES (1000, 'last')")
            maxwell.wait_until(lambda: '"last"' in output.read_text(encoding="utf-8"))
        expected = {table: database.read_table(table) for table in VALUES}
    capture = {"lines": output.read_text(encoding="utf-8").splitlines(), "expected": expected}
    CAPTURE.write_bytes(lzma.compress(json.dumps(capture).encode()))


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as name:
        record_capture(Path(name))
