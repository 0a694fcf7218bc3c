"""Properties whose example is a seed, from which all choices are uniform.

A seed draws many times faster than hypothesis does. But a smaller seed is no simpler, and tells a reader nothing. So a failure shows its
inputs, and the command that repeats it:

- A property that knows which inputs matter raises ``Counterexample`` with them.
- Any other failure shows the last draws, and the variables of the check that failed.
"""

import os
import shlex
from collections import deque
from functools import wraps
from pathlib import Path
from pprint import pformat
from textwrap import indent
from traceback import walk_tb

import pytest
from hypothesis import Phase, given, settings
from hypothesis import strategies as st

from kubesim.kernel import Stream
from kubesim.testing.generate.choices import resolve

__tracebackhide__ = True
SEEDS = st.binary(min_size=4, max_size=4).map(int.from_bytes)  # ``st.integers`` would return to the same small numbers in every run
SEED_VARIABLE = "PROPERTY_SEED"
FAILURES = (Exception, pytest.fail.Exception)
PLAIN_DATA = (int, float, str, bytes, tuple, list, dict, set, type(None))
LINES_MAX = 100  # of one input
_last_draws = deque(maxlen=30)


class Counterexample(AssertionError):
    """A failed claim, with the inputs that it failed for."""

    def __init__(self, problem, **inputs):
        super().__init__(f"{problem}\n{format_inputs(inputs)}")


def format_inputs(inputs):
    """Return each value under its name. A string is taken to be formatted already."""
    parts = []
    for name, value in inputs.items():
        text = value if isinstance(value, str) else pformat(value, width=160, sort_dicts=False, compact=True)
        lines = text.splitlines()
        if len(lines) > LINES_MAX:
            lines[LINES_MAX // 2 : -LINES_MAX // 2] = ["..."]
        parts.append(f"{name}:\n" + indent("\n".join(lines), "    ") if len(lines) > 1 else f"{name}: {text}")
    return "\n".join(parts)


def repeats_one_seed():
    """Whether this run only repeats a failure. It then cannot reach all the cases that a whole run must."""
    return SEED_VARIABLE in os.environ


def for_seeds(count):
    """Call the test with this many values of ``seed``; ``make soak`` has ten times as many."""
    if repeats_one_seed():
        seeds = st.just(int(os.environ[SEED_VARIABLE]))
        phases = [Phase.generate]
    else:
        seeds = SEEDS
        phases = [Phase.explicit, Phase.generate]
    options = settings(max_examples=count * settings().max_examples // 100, phases=phases, report_multiple_bugs=False)
    return lambda test: options(given(seed=seeds)(_showing_its_case(test)))


def _showing_its_case(test):
    @wraps(test)
    def run(*arguments, seed, **keywords):
        _last_draws.clear()
        try:
            test(*arguments, seed=seed, **keywords)
        except FAILURES as error:
            if not isinstance(error, Counterexample):
                draws = {"last draws, oldest first": list(_last_draws)} if _last_draws else {}
                error.add_note(format_inputs(draws | _variables_of_the_check(error)))
            test_id = os.environ.get("PYTEST_CURRENT_TEST", "").removesuffix(" (call)")
            error.add_note(f"To repeat it: {SEED_VARIABLE}={seed} .venv/bin/pytest {shlex.quote(test_id)}")
            raise

    return run


def _variables_of_the_check(error):
    """Return the plain data in the frames of the properties. Those of kubesim itself would bury the inputs."""
    variables = {}
    for frame, _ in walk_tb(error.__traceback__.tb_next):
        if Path(frame.f_code.co_filename).is_relative_to(Path(__file__).parent):
            variables |= frame.f_locals
    # pytest's rewritten assertions add names that begin with "@".
    return {name: value for name, value in variables.items() if name.isidentifier() and isinstance(value, PLAIN_DATA)}


def note_draw(value):
    """Keep a drawn value for the report of a failure, and return it."""
    _last_draws.append(value)
    return value


def drawing(seed):
    """Return a function that makes the choices in a value, such as ``{"replicas": OneOf(1, 3)}``."""
    stream = Stream(seed, "example")
    return lambda value: note_draw(resolve(stream, value))


def check_steps(run, steps):
    """Call ``run(steps)``. If that fails, drop each step that the failure does not need, and raise Counterexample with the others."""
    error = _failure_of(run, steps)
    if error is None:
        return
    size = len(steps)  # of the stretches to drop. Long ones come first, which makes the later runs short
    length = None
    while size > 1 or len(steps) != length:  # a dropped step can make another needless
        length = len(steps)
        size = max(size // 2, 1)
        for index in reversed(range(0, length, size)):
            fewer = steps[:index] + steps[index + size :]
            other_error = _failure_of(run, fewer)
            if type(other_error) is type(error):
                steps = fewer
                error = other_error
    raise Counterexample(f"{type(error).__name__}: {error}", steps="\n".join(map(str, steps))) from error


def _failure_of(run, steps):
    try:
        run(steps)
    except FAILURES as error:
        return error
    return None
