"""Describes lakelog's public surface. Run with a release, it prints that release's ``released.json``."""

import dataclasses
import importlib
import inspect
import json
import pkgutil
import re

import typer.main

import lakelog


def describe_parameters(function):
    """Return ``[name, kind, default]`` for each parameter."""

    def describe_default(value):
        return "required" if value is inspect.Parameter.empty else "callable" if callable(value) else repr(value)

    return [
        [parameter.name, parameter.kind.name, describe_default(parameter.default)]
        for parameter in inspect.signature(function).parameters.values()
        if not parameter.name.startswith("_") and parameter.name != "self"
    ]


def public_members(cls):
    """Return the members that lakelog's own classes define, inherited ones included."""
    bases = [base for base in cls.__mro__ if base.__module__.startswith("lakelog")]
    names = {name for base in bases for name in vars(base) if not name.startswith("_") or name == "__init__"}
    return {name: getattr(cls, name) for name in sorted(names)}


def describe(value):
    """Describe an exported function or class."""
    if not inspect.isclass(value):
        return {"calls": {"()": describe_parameters(value)}}
    members = public_members(value)
    description = {
        "calls": {name: describe_parameters(member) for name, member in members.items() if inspect.isroutine(member)},
        "attributes": [name for name, member in members.items() if isinstance(member, property)],
    }
    if issubclass(value, Warning):
        return description
    if issubclass(value, Exception):
        bases = [base.__name__ for base in value.__mro__]
        description["error"] = {"name": value.name, "exit": value.exit_code, "retry": value.retryable, "bases": bases}
    return description


def load_modules():
    return [importlib.import_module(module.name) for module in pkgutil.walk_packages(lakelog.__path__, "lakelog.")]


def describe_json_fields():
    """Return the fields of every result class, which are the fields of the JSON output."""
    from lakelog.model.results import Result

    return {
        value.__name__: [field.name for field in dataclasses.fields(value)]
        for module in load_modules()
        for value in vars(module).values()
        if dataclasses.is_dataclass(value) and inspect.isclass(value) and issubclass(value, Result)
    }


def describe_commands():
    """Return the flags of every CLI command and job."""
    from lakelog.cli.main import app
    from lakelog.job.commands.parameters import _build_parser

    def walk(name, command):
        options = [parameter for parameter in command.params if parameter.param_type_name == "option"]
        yield name, sorted(flag for option in options for flag in (*option.opts, *option.secondary_opts))
        for child_name, child in getattr(command, "commands", {}).items():
            yield from walk(f"{name} {child_name}", child)

    commands = dict(walk("lakelog", typer.main.get_command(app)))
    jobs = next(action.choices for action in _build_parser()._actions if action.dest == "verb")
    return commands | {f"lakelog-job {name}": sorted(job._option_string_actions) for name, job in jobs.items()}


def describe_settings():
    from lakelog.model.config import SETTINGS

    return {name: {"default": setting.default, "lake": setting.lake_name} for name, setting in SETTINGS.items()}


def describe_imports():
    """Return, by defining module, the exported names and the types in their signatures."""
    from lakelog.model.results import Result

    modules = load_modules()
    imports, pending = {}, [(name, getattr(lakelog, name)) for name in lakelog.__all__] + [("Result", Result)]
    while pending:
        name, value = pending.pop()
        definition = re.compile(rf"^(class {name}\b|def {name}\(|{name}(: \w+)? = )", re.MULTILINE)
        for module in modules:
            if vars(module).get(name) is not value or not definition.search(inspect.getsource(module)):
                continue
            if name in imports.setdefault(module.__name__, []):
                continue
            imports[module.__name__] = sorted([*imports[module.__name__], name])
            if name not in lakelog.__all__ and not dataclasses.is_dataclass(value):
                continue
            members = (
                [value, *public_members(value).values()]
                if name in lakelog.__all__ and inspect.isclass(value)
                else [value]
            )
            for member in (getattr(member, "fget", member) for member in members):
                scope = vars(inspect.getmodule(member) or module)
                for parameter, annotation in getattr(member, "__annotations__", {}).items():
                    words = [] if parameter.startswith("_") else re.findall(r"\b[A-Z]\w+", str(annotation))
                    pending += [(word, scope[word]) for word in words if word in scope]
    return imports


def describe_surface():
    return {
        "api": {name: describe(getattr(lakelog, name)) for name in lakelog.__all__},
        "json": describe_json_fields(),
        "commands": describe_commands(),
        "settings": describe_settings(),
    }


if __name__ == "__main__":
    sections = {**describe_surface(), "imports": describe_imports()}
    blocks = [
        f'"{section}": {{\n'
        + ",\n".join(f'  "{name}": {json.dumps(entries[name])}' for name in sorted(entries))
        + "\n}"
        for section, entries in sections.items()
    ]
    print("{" + ",\n".join(blocks) + "}")
