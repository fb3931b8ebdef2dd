"""The README starts with the commands to run and test lakelog, and CI uses the same test command."""

import os
import re
import subprocess

from tests.docs.pages import ROOT, find_block, read_page


def test_demo_and_test_commands_are_on_the_first_screen():
    first_screen = read_page("README.md").splitlines()[:50]
    for mark, ending in {"ci: demo": ".venv/bin/lakelog demo --into demo", "ci: test": ".venv/bin/pytest"}.items():
        command = find_block("README.md", mark).text.strip()
        assert command in first_screen
        assert command.startswith("python3 -m venv .venv && .venv/bin/pip install") and command.endswith(ending)


def test_ci_runs_the_readme_command():
    script = (ROOT / ".ci" / "run").read_text(encoding="utf-8")
    extraction = re.search(r'command="\$\((.*)\)"', script)
    assert extraction is not None
    result = subprocess.run(["bash", "-c", extraction[1]], cwd=ROOT, capture_output=True, text=True, check=True)

    assert result.stdout == find_block("README.md", "ci: test").text
    assert os.access(ROOT / ".ci" / "run", os.X_OK)
    assert "set -euo pipefail" in script
