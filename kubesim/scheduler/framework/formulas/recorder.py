"""Call a user's score, rank or plugin with symbols. Its errors and numpy's warnings are dropped, so a plain call must raise them."""

import sys
import warnings
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any

import numpy as np

from kubesim._core.formula.guards import ITEM, ITEMS, RESULT, Guards
from kubesim.interruptions import raise_if_interruption
from kubesim.scheduler.framework.formulas.arguments import SymbolicJobs, SymbolicNodes, SymbolicPod, request_symbol
from kubesim.scheduler.framework.formulas.isolation import Isolation
from kubesim.scheduler.framework.formulas.recording import NotRecorded, Recording
from kubesim.scheduler.framework.formulas.terms import Term
from kubesim.scheduler.framework.formulas.values import constant_of, is_symbol

# Each returns something other than None while a debugger or a coverage tool follows the lines of this thread.
FOLLOWERS: list[Callable[[], object]] = [sys.gettrace, partial(sys.monitoring.get_tool, sys.monitoring.DEBUGGER_ID)]
ERROR_STATE = np._core.umath._extobj_contextvar.get  # type: ignore[attr-defined]


def record_marked(function: Callable[..., Any], pod: Any, nodes: Any) -> Recording:
    """Record a score itself. Only its mark allows that, since it may keep a symbol, or count the call."""
    recording = Recording(len(nodes), is_isolated=False)
    without_warnings: dict[str, Any] = {kind: "ignore" for kind, action in np.geterr().items() if action == "warn"}
    with np.errstate(**without_warnings):
        _complete(recording, lambda: [function(SymbolicPod(recording, pod), SymbolicNodes(recording, nodes))])
    return recording


def record_score(function: Callable[..., Any], pod: Any, nodes: Any, has_warned: bool) -> Recording:
    """Record the copy of a score. Unless the function ``has_warned``, a Pod for which numpy may warn is left to it."""
    recording = Recording(len(nodes), is_isolated=True)
    arguments = (SymbolicPod(recording, pod), SymbolicNodes(recording, nodes))
    _complete(recording, lambda: [_call_copy(Isolation(recording), function, arguments, has_warned)])
    return recording


def record_rank(
    function: Callable[..., Any], jobs: Any, now: float, has_fixed_amounts: Callable[[str], bool], has_warned: bool
) -> Recording:
    """Record the copy of a rank, which may return a pair of arrays."""
    recording = Recording(len(jobs), is_isolated=True)
    arguments = (SymbolicJobs(recording, jobs, has_fixed_amounts), request_symbol(recording, None, now))

    def keys() -> Sequence[Any]:
        answer = _call_copy(Isolation(recording), function, arguments, has_warned)
        return answer if type(answer) is tuple and len(answer) in (1, 2) else [answer]

    _complete(recording, keys)
    return recording


def record_path(method: Callable[..., Any], requests: Mapping[str, int], node: Any) -> Recording:
    """Record the copy of a plugin's ``filter_node`` or ``score_node``, for a Pod with these requests and one ``NodeView``."""
    from kubesim.scheduler.framework.formulas.node_paths import NodeIsolation

    recording = Recording(1, is_isolated=True)
    isolation = NodeIsolation(recording, requests, node)
    _complete(recording, lambda: [_call_copy(isolation, method, isolation.arguments, has_warned=False)], isolation.term_of)
    return recording


def _complete(recording: Recording, call: Callable[[], Sequence[Any]], term_of: Callable[[Any], Term] | None = None) -> None:
    try:
        terms = list(map(term_of or partial(_term_of_answer, recording), call()))
        if not recording.refusal:
            recording.set_answer(terms)
    except Exception as error:
        raise_if_interruption(error)
        cause = str(error) if isinstance(error, NotRecorded) else f"a call that needs real arrays ({type(error).__name__})"
        recording.refusal = recording.refusal or cause
    finally:
        recording.is_over = True


def _call_copy(isolation: Isolation, function: Callable[..., Any], arguments: Sequence[Any], has_warned: bool) -> Any:
    recording = isolation.recording
    guards = recording.guards
    if any(guards.assume(RESULT, follower) is not None for follower in FOLLOWERS):
        recording.stop("a debugger or a coverage tool")
    guards.assume(RESULT, ERROR_STATE)
    actions = np.geterr()
    if not {"warn", "ignore"}.issuperset(actions.values()) or actions["under"] == "warn":
        recording.stop("np.errstate")
    strictest = _strictest_filter(guards)
    recording.watches_warnings = strictest == "always" or (strictest == "default" and not has_warned)
    # Unlike "ignore", this tells the operations that would warn from those under the function's own ``np.errstate``.
    replaced: dict[str, Any] = {kind: "call" for kind, action in actions.items() if action == "warn"}
    with np.errstate(call=recording.note_warning, **replaced):
        return isolation.call(function, arguments)


def _strictest_filter(guards: Guards) -> str:
    """Return whether a warning of numpy's may be shown or raised "always", by "default" only once, or never ("ignore")."""
    if sys.flags.context_aware_warnings:  # then the filters are no global variable
        return "always"
    strictest = "ignore"
    for action, message, category, module, line in guards.assume(ITEMS, guards.assume(ITEM, vars(warnings), "filters")):
        if not issubclass(RuntimeWarning, category):
            continue
        if action in ("error", "always", "all"):
            return "always"
        if action != "ignore":
            strictest = "default"
        if not (message or module or line):
            return strictest
    return "default"


def _term_of_answer(recording: Recording, answer: Any) -> Term:
    if not is_symbol(answer) and not recording.is_isolated:
        return constant_of(recording, answer, ndim=1)
    if not is_symbol(answer) or answer._recording is not recording or answer._mask is not None or np.ndim(answer._real) != 1:
        raise NotRecorded("an answer that is not an array from its arguments")
    return answer._terms[0]
