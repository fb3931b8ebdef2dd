"""Use a stored lake without Spark. ``nox -s lowest`` runs this on the lowest versions of the dependencies."""

import json
import subprocess
import sys
import tarfile
import tempfile
from pathlib import Path

DATA = Path(__file__).parent.parent / "data"


def run(*arguments, stdin=None):
    command = [str(Path(sys.executable).parent / "lakelog"), *arguments]
    done = subprocess.run(command, input=stdin, capture_output=True, text=True, check=False)
    assert done.returncode == 0, f"lakelog {' '.join(arguments)}: {done.stdout}{done.stderr}"
    return done.stdout


def check_lake(archive, folder, statuses, history):
    with tarfile.open(DATA / archive) as files:
        files.extractall(folder)

    def read(*arguments):
        lines = run("--root", f"{folder}/lake", *arguments, "--format", "json").splitlines()
        return [json.loads(line) for line in lines]

    assert {row["id"]: row["status"] for row in read("latest", "orders")}.items() >= statuses.items()
    assert [row["status"] for row in read("get", "orders", "1")] == [statuses[1]]
    assert [row["status"] for row in read("history", "orders", "1")] == history
    assert read("sql", "SELECT status FROM orders WHERE id = 1", "--engine", "duckdb") == [{"status": statuses[1]}]
    assert read("read", "orders")
    run("--root", f"{folder}/lake", "status")
    run("--root", f"{folder}/lake", "status", "--json")


def check_append(folder):
    """Append to a lake of the current format. An earlier one is read-only, and its upgrade needs Spark."""
    from lakelog import Lake

    Lake(f"{folder}/lake").topic("orders").append([{"id": 99, "status": "last", "revision": 99}])
    printed = run("--root", f"{folder}/lake", "get", "orders", "99", "--fresh", "--format", "json")
    assert json.loads(printed)["status"] == "last"


if __name__ == "__main__":
    for command in ([], ["append"], ["topic", "create"]):
        assert "Usage" in run(*command, "--help")
    with tempfile.TemporaryDirectory() as old, tempfile.TemporaryDirectory() as new:
        check_lake("format-2.tar.gz", old, {0: "new", 1: "shipped"}, ["shipped"])
        check_lake("release-8a4dbb1.tar.gz", new, {1: "paid", 20: "raw"}, ["new", "paid"])
    with tempfile.TemporaryDirectory() as current:
        check_lake("format-3.tar.gz", current, {0: "new", 1: "shipped"}, ["shipped"])
        check_append(current)
