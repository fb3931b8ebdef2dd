"""Find the tests of the code that has changed since a commit."""

import subprocess
from collections import Counter

# The tests of the packages that have no folder of the same name. Both paths are prefixes, and the first match applies.
ELSEWHERE = {
    "lakelog/sources/kafka": ["tests/sources/kafka"],
    "lakelog/sources/jdbc": ["tests/sources/databases"],
    "lakelog/sources/databases": ["tests/sources/databases"],
    "lakelog/sources": ["tests/sources"],
    "lakelog/ingest/messages": ["tests/sources/kafka", "tests/ingest/debezium", "tests/ingest/change_formats"],
    "lakelog/job/config": ["tests/cli/test_init", "tests/job/test_python_init", "tests/job/test_replace"],
    "lakelog/erasure": ["tests/maintenance/test_eras"],
    "lakelog/recovery/revert": ["tests/recovery/revert"],
    "lakelog/api": ["tests/api/test_"],
}


def locate_tests(path):
    """Return the prefixes of the test files that cover a changed file."""
    top, *rest = path.split("/")
    if top == "tests":
        return [path]
    if top != "lakelog" or len(rest) < 2:
        return []
    return next((tests for package, tests in ELSEWHERE.items() if path.startswith(package)), [f"tests/{rest[0]}/"])


def count_changed_lines(root, commit):
    """Count the lines in which the work tree differs from a commit, by the prefix of their tests."""
    command = ["git", "diff", "--numstat", "--no-renames", commit, "--"]
    lines = Counter()
    for line in subprocess.run(command, cwd=root, capture_output=True, text=True, check=True).stdout.splitlines():
        added, deleted, path = line.split("\t")
        for prefix in locate_tests(path):
            # Git gives no counts for a binary file.
            lines[prefix] += 1 if added == "-" else int(added) + int(deleted)
    return lines
