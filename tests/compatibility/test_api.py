"""Programs written against any release keep working. The surface may grow, but nothing may go."""

import importlib
import json
from pathlib import Path

import pytest

import lakelog
from tests.compatibility.surface import describe_surface

RELEASED = json.loads((Path(__file__).parent / "released.json").read_text(encoding="utf-8"))


@pytest.fixture(scope="module")
def current():
    return describe_surface()


def test_functions_and_classes(current):
    for name, released in RELEASED["api"].items():
        now = current["api"][name]
        assert now.get("error") == released.get("error"), name
        assert set(released.get("attributes", [])) <= set(now.get("attributes", [])), name
        for call, before in released["calls"].items():
            # A parameter that was required may have gained a default.
            required = {parameter[0] for parameter in before if parameter[2] == "required"}
            after = [[*new[:2], "required"] if new[0] in required else new for new in now["calls"][call]]
            positional = [parameter for parameter in before if parameter[1].startswith("POSITIONAL")]
            assert after[: len(positional)] == positional, (name, call)
            assert [parameter for parameter in before if parameter not in after] == [], (name, call)
            # **options has no default, but no caller has to pass it.
            added = [new for new in after if new not in before and new[1] != "VAR_KEYWORD"]
            assert [new for new in added if new[2] == "required"] == [], (name, call)


@pytest.mark.parametrize("section", ["json", "commands"])
def test_json_fields_and_flags(current, section):
    for name, released in RELEASED[section].items():
        assert set(released) <= set(current[section][name]), name


def test_settings(current):
    assert {name: current["settings"][name] for name in RELEASED["settings"]} == RELEASED["settings"]


def test_names_import_from_their_released_modules():
    for module, names in RELEASED["imports"].items():
        for name in names:
            assert hasattr(importlib.import_module(module), name), (module, name)
            if name in lakelog.__all__:
                assert getattr(importlib.import_module(module), name) is getattr(lakelog, name)
