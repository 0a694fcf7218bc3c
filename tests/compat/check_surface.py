#!/usr/bin/env python3
"""Calls, command lines and readers of `run --json` that work with kubesim 0.1.0 must go on working.

    check_surface.py [KUBESIM]

Checks the kubesim that this Python imports or, given an executable, the one of the `python` beside it; pytest, hypothesis and the
extra `server` must be installed. New names, optional parameters, flags and keys pass. What `surface.json` lists may not vanish, move
to another position or become required. Values of defaults are not compared.

A name is `module:attribute.path`; `@cluster`, `@masters` and `@fixture` in place of a module are live objects.
"""

import contextlib
import importlib
import inspect
import json
import os
import shutil
import subprocess
import sys
from functools import reduce
from pathlib import Path

POSITIONAL = ("POSITIONAL_ONLY", "POSITIONAL_OR_KEYWORD")


def live_objects(stack):
    from kubesim import Cluster
    from kubesim.server.embedded import Embedded

    return {
        "@cluster": stack.enter_context(Cluster(nodes=1)),
        "@masters": stack.enter_context(Cluster(nodes=1, control_planes=3)),
        "@fixture": stack.enter_context(contextlib.closing(Embedded())),
    }


def resolve(name, live):
    home, _, path = name.partition(":")
    return reduce(getattr, filter(None, path.split(".")), live[home] if home in live else importlib.import_module(home))


def parameters(value):
    """[name, kind, required] of each parameter; None for what has no signature."""
    try:
        found = inspect.signature(value).parameters.values()
    except (TypeError, ValueError):
        return None
    return [[each.name, each.kind.name, each.default is each.empty and not each.kind.name.startswith("VAR_")] for each in found]


def check_name(name, old, live):
    value = resolve(name, live)
    if old is None:
        return
    signature, new = inspect.signature(value), parameters(value)
    for used in (old, [each for each in old if each[2]]):
        for by_position in (POSITIONAL, POSITIONAL[:1]):
            arguments = [each for each, kind, _ in used if kind in by_position]
            signature.bind(*arguments, **{each: each for each, kind, _ in used if kind not in by_position and not kind.startswith("VAR_")})
    for (was, kind, _), (now, new_kind, _) in zip(old, new):
        if kind == "POSITIONAL_OR_KEYWORD" and new_kind in POSITIONAL and was != now:
            raise TypeError(f"{now} has the position of {was}")
    for was, kind, _ in old:
        if kind.startswith("VAR_") and all(each[1] != kind for each in new):
            raise TypeError(f"the variadic {was} is gone")


def commands(command=None, path="kubesim"):
    import click

    command = command or importlib.import_module("kubesim.cli.main").cli
    inputs = {}
    for index, each in enumerate(each for each in command.params if isinstance(each, click.Argument)):
        inputs[f"argument {index + 1}"] = {"values": each.nargs, "required": each.required}
    for each in command.params:
        for flag in each.opts + each.secondary_opts if isinstance(each, click.Option) else ():
            inputs[flag] = {"values": 0 if each.is_flag else each.nargs, "required": each.required}
    found = {path: inputs}
    if isinstance(command, click.Group):
        context = click.Context(command)
        for name in command.list_commands(context):
            found |= commands(command.get_command(context, name), f"{path} {name}")
    return found


def keys(value, at=""):
    yield f"{at}: {'number' if type(value) in (int, float) else type(value).__name__}"
    if isinstance(value, dict):
        for key, child in value.items():
            yield from keys(child, f"{at}.{key}")
    elif isinstance(value, list):
        for child in value:
            yield from keys(child, f"{at}[]")


def run_keys(run):
    line = [sys.executable, "-m", "kubesim", *run["arguments"]]
    done = subprocess.run(line, input=run["input"], stdout=subprocess.PIPE, text=True, timeout=120, check=False)
    return set(keys(json.loads(done.stdout or "null")))


def results(surface):
    """(what, problem) of every check; the problem is empty if it holds."""
    with contextlib.ExitStack() as stack:
        live = live_objects(stack)
        for name, old in surface["python"].items():
            try:
                yield name, check_name(name, old, live)
            except (ImportError, AttributeError, TypeError, ValueError) as error:
                yield name, str(error)
    today = commands()
    for path, old in surface["commands"].items():
        new = today.get(path, {})
        required = [name for name, each in new.items() if each["required"] and not old.get(name, {}).get("required")]
        yield path, "is gone" if path not in today else required and f"now requires {required}"
        for name, each in old.items():
            yield (
                f"{path} {name}",
                "is gone" if name not in new else new[name]["values"] not in (each["values"], -1) and "takes other values",
            )
    found = run_keys(surface["run"])
    for key in surface["run"]["keys"]:
        yield f"run --json {key}", key not in found and "is gone, or of another type"


def main():
    if len(sys.argv) > 1:
        python = Path(shutil.which(sys.argv[1]) or sys.exit(__doc__)).resolve().with_name("python")
        os.execv(python, [python, __file__])
    found = list(results(json.loads(Path(__file__).with_name("surface.json").read_text())))
    failures = [f"FAIL {what}: {problem}" for what, problem in found if problem]
    print(*failures, f"{len(found) - len(failures)} passed, {len(failures)} failed", sep="\n")
    return int(bool(failures))


if __name__ == "__main__":
    sys.exit(main())
