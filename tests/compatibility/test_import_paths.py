"""Modules that have moved are still importable from their released paths."""

import importlib

import pytest

from lakelog.aliases import MOVED_MODULES


@pytest.mark.parametrize("old", MOVED_MODULES)
def test_both_paths_give_the_same_module(old):
    assert importlib.import_module(old) is importlib.import_module(MOVED_MODULES[old])


def test_names_import_as_before():
    from lakelog.job import runs
    from lakelog.job.commands import commands, run_command

    assert (runs.__name__, run_command) == ("lakelog.job.leases.runs_table", commands.run_command)


@pytest.mark.parametrize(
    ("module", "name"),
    [
        ("lakelog.api.operations", "operation"),
        ("lakelog.model.data_limits", "choose_limits"),
        ("lakelog.sources.table.added_files", "list_added_files"),
    ],
)
def test_replaced_modules_keep_their_functions(module, name):
    assert getattr(importlib.import_module(module), name).__name__ == name
