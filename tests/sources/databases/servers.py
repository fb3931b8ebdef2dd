"""PostgreSQL, MariaDB and MySQL as local processes on loopback. `USER` can read everything, with `PASSWORD`."""

import contextlib
import getpass
import itertools
import json
import os
import shutil
import subprocess
import tempfile
from concurrent.futures import ThreadPoolExecutor
from glob import glob
from pathlib import Path

import pyarrow
import pytest

from tests.sources.kafka.broker import _free_port
from tests.sources.kafka.servers import wait_until

USER, PASSWORD = "reader", "s3cret-of-the-reader"


def find_program(name, package, *folders):
    found = shutil.which(name, path=os.pathsep.join(filter(None, [*folders, os.environ["PATH"]])))
    if not found:
        # CI installs the servers that it needs, so a skip there would hide a fault.
        stop = pytest.fail if os.environ.get("CI") else pytest.skip
        stop(f"{name} is missing. Install it with: apt-get install {package}")
    return Path(found)


class Server:
    """What both servers offer. `client` is the command of their SQL client."""

    def execute(self, sql):
        return subprocess.run(self.client, input=sql, encoding="utf-8", check=True, stdout=subprocess.PIPE).stdout

    @contextlib.contextmanager
    def commit_late(self, sql):
        """Run statements before the block, and commit them after it."""
        with subprocess.Popen(self.client, stdin=subprocess.PIPE, stdout=subprocess.PIPE, encoding="utf-8") as client:
            client.stdin.write(f"BEGIN; {sql}; SELECT 1;\n")
            client.stdin.flush()
            assert client.stdout.readline() == "1\n"
            yield
            client.communicate("COMMIT;")
        assert client.returncode == 0

    def read_texts(self, table, columns):
        """Return a table's rows as the client prints them. `columns` are pairs of a name and an Arrow type."""
        return [json.loads(line) for line in self.execute(self.select_texts(table, columns)).split("\n") if line]


class PostgreSQL(Server):
    """A server with logical replication, for the length of a `with` block."""

    def __init__(self, encoding="UTF8"):
        self.encoding = encoding

    def _find_programs(self):
        return find_program("initdb", "postgresql", os.environ.get("PGBIN"), *glob("/usr/lib/postgresql/*/bin")).parent

    def __enter__(self):
        self.programs = self._find_programs()
        # PostgreSQL does not run as root, and another user cannot enter pytest's temporary folders.
        self.user = "postgres" if os.geteuid() == 0 else None
        self.folder, self.port = tempfile.mkdtemp(prefix="lakelog-postgresql-"), _free_port()
        if self.user:
            shutil.chown(self.folder, self.user)
        self.psql = [self.programs / "psql", "-XqAt", "-vON_ERROR_STOP=1", "-h127.0.0.1", f"-p{self.port}"]
        self.psql += ["-Ucdc", "postgres"]
        self.url, self.client = f"jdbc:postgresql://127.0.0.1:{self.port}/postgres", self.psql
        self.connector_settings = {
            "database.hostname": "127.0.0.1",
            "database.port": self.port,
            "database.user": "cdc",
            "database.dbname": "postgres",
        }
        self.options = (
            f"-p {self.port} -c listen_addresses=127.0.0.1 -c unix_socket_directories= -c wal_level=logical"
            " -c timezone=UTC -c fsync=off -c deadlock_timeout=20ms"
        )
        self._run("initdb", "-Ucdc", "-Atrust", f"-E{self.encoding}", "--no-locale", "--no-sync")
        rules = Path(self.folder, "data", "pg_hba.conf")
        rules.write_text(f"host all {USER} 127.0.0.1/32 scram-sha-256\n{rules.read_text()}")
        self._run("pg_ctl", "-w", "-l", "server.log", "start", "-o", self.options)
        self.execute(f"CREATE ROLE {USER} LOGIN PASSWORD '{PASSWORD}' IN ROLE pg_read_all_data")
        return self

    def __exit__(self, *error):
        self._run("pg_ctl", "-w", "-m", "immediate", "stop")
        shutil.rmtree(self.folder)

    def crash(self):
        """Stop the server without a checkpoint, and start it again."""
        self._run("pg_ctl", "-w", "-l", "server.log", "-m", "immediate", "restart", "-o", self.options)

    @contextlib.contextmanager
    def lose_changes(self):
        """Take a snapshot of the server's disk before the block, and restore it afterwards."""
        self._while_stopped("cp -a data snapshot")
        yield
        self._while_stopped("rm -r data && mv snapshot data")

    def _while_stopped(self, script):
        self._run("pg_ctl", "-w", "-m", "fast", "stop")
        subprocess.run(["sh", "-c", script], cwd=self.folder, check=True)
        self._run("pg_ctl", "-w", "-l", "server.log", "start", "-o", self.options)

    def _run(self, program, *arguments):
        command = [self.programs / program, "-D", "data", *arguments]
        subprocess.run(command, cwd=self.folder, user=self.user, check=True, stdout=subprocess.DEVNULL)

    def execute_concurrently(self, scripts):
        """Run each script on a connection of its own, past any errors, and return the error messages."""

        def run(script):
            command = [*self.psql, "-vON_ERROR_STOP=0"]
            return subprocess.run(command, input=script, encoding="utf-8", check=True, capture_output=True, timeout=120)

        with ThreadPoolExecutor(len(scripts)) as pool:
            return "".join(result.stderr for result in pool.map(run, scripts))

    def select_texts(self, table, columns):
        def build(name, kind):
            name = '"' + name.replace('"', '""') + '"'
            if pyarrow.types.is_list(kind):
                return f"to_json({name}::text[])"
            if pyarrow.types.is_binary(kind):
                return f"encode({name}, 'hex')"
            return f"CASE WHEN num_nulls({name}) = 0 THEN concat({name}) END"

        return f"SELECT json_build_array({', '.join(itertools.starmap(build, columns))}) FROM {table}"


class PostgreSQL18(PostgreSQL):
    """PostgreSQL 18, from the folder in PG18_BIN. The test is skipped without it."""

    def _find_programs(self):
        if "PG18_BIN" not in os.environ:
            pytest.skip("Set PG18_BIN to the programs of conda-forge's postgresql=18.")
        return Path(os.environ["PG18_BIN"])


POSTGRESQL_VERSIONS = [PostgreSQL, pytest.param(PostgreSQL18, marks=pytest.mark.long)]


class MariaDB(Server):
    """A server with the database `shop`, for the length of a `with` block."""

    SCHEME = "mariadb"

    def __enter__(self):
        install, server, client = self._find_programs()
        self.folder, self.port = tempfile.mkdtemp(prefix=f"lakelog-{self.SCHEME}-"), _free_port()
        options = ["--no-defaults", f"--datadir={self.folder}/data", f"--user={getpass.getuser()}"]
        subprocess.run([install[0], *options, *install[1:]], check=True, capture_output=True)
        options += [f"--port={self.port}", "--bind-address=127.0.0.1", f"--socket={self.folder}/socket"]
        options += ["--character-set-server=utf8mb4", "--default-time-zone=+05:30", "--skip-name-resolve"]
        command = [server[0], *options, *server[1:]]
        self.process = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        self.client = [client, "--no-defaults", "-Nsrn", "-uroot", f"-S{self.folder}/socket"]
        self.client += ["--default-character-set=utf8mb4", "--init-command=SET time_zone = '+00:00', sql_mode = ''"]
        wait_until(lambda: not subprocess.run([*self.client, "-eSELECT 1"], capture_output=True).returncode, str)
        self.execute(
            f"CREATE DATABASE shop; CREATE USER {USER}@'127.0.0.1' IDENTIFIED BY '{PASSWORD}';"
            f" GRANT SELECT ON shop.* TO {USER}@'127.0.0.1'"
        )
        self.url, self.client = f"jdbc:{self.SCHEME}://127.0.0.1:{self.port}/shop", [*self.client, "shop"]
        return self

    def _find_programs(self):
        """Return the commands that create and start a server, and the client."""
        install, server, client = (
            find_program(name, "mariadb-server", "/usr/sbin") for name in ("mariadb-install-db", "mariadbd", "mariadb")
        )
        return [install, "--auth-root-authentication-method=normal"], [server], client

    def __exit__(self, *error):
        self.process.kill()
        self.process.wait()
        shutil.rmtree(self.folder)

    def select_texts(self, table, columns):
        def build(name, kind):
            name = "`" + name.replace("`", "``") + "`"
            return f"hex({name})" if pyarrow.types.is_binary(kind) else f"concat({name}, '')"

        return f"SELECT json_array({', '.join(itertools.starmap(build, columns))}) FROM {table}"


class MySQL(MariaDB):
    """MySQL 8, from the folder in MYSQL_BIN. The test is skipped without it."""

    SCHEME = "mysql"

    def _find_programs(self):
        if "MYSQL_BIN" not in os.environ:
            pytest.skip("Set MYSQL_BIN to the programs of conda-forge's mysql-server and mysql-client.")
        server = Path(os.environ["MYSQL_BIN"], "mysqld")
        options = ["--mysqlx=OFF", "--skip-log-bin", "--innodb-flush-log-at-trx-commit=0"]
        return [server, "--initialize-insecure"], [server, *options], server.with_name("mysql")
