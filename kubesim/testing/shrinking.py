"""Make hypothesis report a failure sooner for state machines in which each example starts a cluster and an operator.

The two changes below use private attributes of hypothesis. If it renames one, that change is skipped, and only speed is lost.

- The shrinker begins by replacing each step with every simpler rule, followed by random steps. That takes hundreds of runs for an
  example of twenty steps, most of which the failure does not need. Here it begins by dropping steps instead.
- The *explain* phase names the first line that only the failing examples ran. For that it traces every line of every run. Here it traces
  only the user's code.

In hypothesis's terms, an example is a list of *nodes*, one for each drawn value, and a *span* is a labelled range of nodes.
"""

import sys
import sysconfig
from functools import cache, partial
from pathlib import PurePath
from traceback import walk_stack
from typing import Any

from hypothesis import stateful
from hypothesis.control import cleanup

LIBRARY_FOLDERS = (PurePath(__file__).parents[1], PurePath(sysconfig.get_path("stdlib")))
STEP_LABEL = getattr(stateful, "STATE_MACHINE_RUN_LABEL", None)  # the label of the span of one step
SHRINKER_ATTRIBUTES = ("initial_coarse_reduction", "consider_new_nodes", "nodes", "spans")


def drop_steps_first() -> None:
    """Make the running test's shrinker drop steps first. Call this inside an example, since the runner is found on the call stack."""
    callers = (frame.f_locals.get("self") for frame, _ in walk_stack(sys._getframe()))
    runner = next((each for each in callers if type(each).__name__ == "ConjectureRunner"), None)
    if runner is not None and hasattr(runner, "new_shrinker"):
        runner.new_shrinker = partial(_new_shrinker, runner.new_shrinker)


def _new_shrinker(make: Any, *arguments: Any, **options: Any) -> Any:
    shrinker = make(*arguments, **options)
    if STEP_LABEL is not None and all(hasattr(shrinker, name) for name in SHRINKER_ATTRIBUTES):
        shrinker.initial_coarse_reduction = partial(_drop_steps, shrinker)
    return shrinker


def _drop_steps(shrinker: Any) -> None:
    """Try the example without each half of its steps, then without each quarter, and so on down to single steps."""
    _drop_rejected_rules(shrinker)
    size = len(_steps_of(shrinker))
    while size > 1:
        size = (size + 1) // 2
        for first in reversed(range(0, len(_steps_of(shrinker)), size)):
            if dropped := _steps_of(shrinker)[first : first + size]:
                nodes = shrinker.nodes
                shrinker.consider_new_nodes(nodes[: dropped[0].start] + nodes[dropped[-1].end :])


def _drop_rejected_rules(shrinker: Any) -> None:
    """Remove the rejected draws of each step's rule.

    Hypothesis draws rules until it gets one that can run. Once an earlier step is dropped, a rejected rule might run in its place.
    """
    innermost = {span.start: span for span in shrinker.spans if span.end > span.start}
    nodes = list(shrinker.nodes)
    for step in reversed(_steps_of(shrinker)):
        if rule := innermost.get(step.start + 1):
            del nodes[rule.start : rule.end - 1]
    shrinker.consider_new_nodes(tuple(nodes))


def _steps_of(shrinker: Any) -> list[Any]:
    """Return the spans of the steps after the first, which builds the simulation. A span with a single node has run no rule."""
    steps = [span for span in shrinker.spans if span.label == STEP_LABEL and span.end - span.start > 1]
    return steps[1:]


def trace_only_user_code() -> None:
    """Keep hypothesis from tracing kubesim and the installed libraries, until the running example ends."""
    tracing = getattr(sys.modules.get("hypothesis.internal.branches"), "__dict__", {})
    should_trace = tracing.get("should_trace_lines")
    if should_trace is not None:
        tracing["should_trace_lines"] = lambda path: not _is_library(path) and should_trace(path)
        cleanup(lambda: tracing.update(should_trace_lines=should_trace))


@cache
def _is_library(path: str) -> bool:
    return any(map(PurePath(path).is_relative_to, LIBRARY_FOLDERS)) or "site-packages" in path or "dist-packages" in path
