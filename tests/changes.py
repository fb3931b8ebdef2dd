"""Find the tests of the code that has changed since a commit."""

import re
import subprocess
from collections import Counter
from pathlib import PurePosixPath

# An entry of `git diff --numstat -z`. That of a moved file has the old path before the new one.
NUMSTAT = re.compile(r"([\d-]+)\t([\d-]+)\t(?:\0[^\0]+\0)?([^\0]+)\0")


def locate_tests(root, path):
    """Return the path prefix of the tests that cover a changed file, or None.

    The tests mirror the packages, so that is the folder of the innermost package that has one. The part of a feature
    in another layer, such as ``lakelog/latest/erasure``, is tested with that feature.
    """
    top, *packages = PurePosixPath(path).parent.parts or [""]
    if top == "tests":
        return path
    while top == "lakelog" and packages:
        for folder in ("/".join(packages), packages[-1]):
            if (root / "tests" / folder).is_dir():
                return f"tests/{folder}/"
        packages.pop()
    return None


def count_changed_lines(root, commit):
    """Count the lines in which the work tree differs from a commit, by the prefix of their tests. Moves count none."""
    command = ["git", "diff", "--numstat", "--find-renames", "-z", commit, "--"]
    output = subprocess.run(command, cwd=root, capture_output=True, text=True, check=True).stdout
    lines = Counter()
    for added, deleted, path in NUMSTAT.findall(output):
        if prefix := locate_tests(root, path):
            # Git gives no counts for a binary file.
            lines[prefix] += 1 if added == "-" else int(added) + int(deleted)
    return lines
