"""The settings of a container's behaviour and their parsers, shared by annotations, Behavior objects and the Python API.

======================  ==============================================================================================
setting                 meaning (a duration is Go's notation: 90s, 5m, 1h30m; a plain number is seconds)
======================  ==============================================================================================
run-for                 the container ends by itself after this time, drawn anew at each start; or "never"
exit-code               its exit code; "1,1,0" by restart, the last one repeats; or a choice, drawn at each end
crash-loop              "COUNT AFTER [CODE]": the first COUNT starts ("always": all) end AFTER that time with CODE (1)
ready-after             it becomes ready this long after its start, or "never"
live-for                its liveness probe fails from then on
start-delay             added to the time that its start takes
stop-delay              time from TERM to its end, or "never": it has to be killed
stop-exit-code          its exit code after TERM
usage-memory            what it uses over time: "100Mi", "50Mi+1Mi/s", "0s=50Mi,1m=200Mi" (api/curve.py); more than
usage-cpu               its limit of memory ends it (OOMKilled); ephemeral-storage is its writable layer
usage-ephemeral-storage
usage-volume            "NAME CURVE": what it writes into the emptyDir volume NAME
writes                  "PATH PERIOD TEXT": it adds a line to a file ("%d" in it is the number of the line)
log                     "PERIOD TEXT": it adds a line to its log
tails                   "PATH": its log is what others write to that file
======================  ==============================================================================================

Durations and exit codes may be distributions: ``uniform(1s, 5s)``, ``normal(30s, 5s)``, ``exponential(10s)``, ``choice(90%: 2s, 10%: 1m)``.
Those of run-for and exit-code are drawn at each start, the others once per Pod.
"""

from collections.abc import Callable
from typing import Any

from kubesim.api.curve import parse_curve
from kubesim.kernel.time import read_duration
from kubesim.kubelet.interfaces.volumes import NEVER_NS
from kubesim.kubelet.models.contract import ContainerBehaviour, Crashes, Writes
from kubesim.kubelet.models.distribution import Distribution, Drawn, parse_distribution

COUNT_MAX = 1_000_000
STDOUT = "/dev/stdout"
parse_span = read_duration


def parse_code(text: str) -> int:
    """An exit code from 0 to 255. Raises ValueError."""
    if not text.strip().isdecimal() or int(text) > 255:
        raise ValueError(f"{text!r} is not an exit code; expected a number from 0 to 255")
    return int(text)


def parse_codes(text: str) -> tuple[int, ...]:
    """Exit codes 0 to 255, separated by commas. Raises ValueError."""
    return tuple(parse_code(part) for part in text.split(","))


def _codes(text: str) -> tuple[int, ...] | Distribution:
    if "(" not in text:
        return parse_codes(text)
    found = parse_distribution(text, parse_code)
    assert isinstance(found, Distribution)
    if found.kind != "choice":
        raise ValueError(f"{text!r}: expected exit codes, or choice(SHARE%: CODE, ...)")
    return found


def _span(text: str) -> Drawn:
    return parse_distribution(text, parse_span)


def _never_or_span(never: Any) -> Callable[[str], Any]:
    return lambda text: never if text == "never" else _span(text)


def _crashes(text: str) -> Crashes:
    words = text.split()
    if not 2 <= len(words) <= 3:
        raise ValueError('expected "COUNT AFTER [CODE]"')
    if words[0] != "always" and not (words[0].isdecimal() and int(words[0]) <= COUNT_MAX):
        raise ValueError(f"{words[0]!r} is not a count; expected a number from 0 to {COUNT_MAX}, or always")
    count = COUNT_MAX if words[0] == "always" else int(words[0])
    code = parse_code(words[2]) if len(words) == 3 else 1
    return Crashes(count, parse_span(words[1]), code)


def _writes(text: str) -> tuple[Writes, ...]:
    path, period, line = text.split(" ", 2)
    period_ns = parse_span(period)
    if not path.startswith("/") or not period_ns:
        raise ValueError("expected an absolute PATH, a PERIOD above zero and a TEXT")
    return (Writes(path, period_ns, line),)


def _volume(text: str) -> dict[str, Any]:
    name, _, curve = text.strip().partition(" ")
    return {name: parse_curve(curve.strip())}


def _usage(resource: str) -> Callable[[str], dict[str, Any]]:
    return lambda text: {resource: parse_curve(text.strip(), resource)}


SETTINGS: dict[str, tuple[str, Callable[[str], Any]]] = {
    "run-for": ("run_for_ns", _never_or_span(NEVER_NS)),
    "exit-code": ("exit_codes", _codes),
    "crash-loop": ("crashes", _crashes),
    "ready-after": ("ready_after_ns", _never_or_span(None)),
    "live-for": ("live_for_ns", _span),
    "start-delay": ("start_delay_ns", _span),
    "stop-delay": ("stop_delay_ns", _never_or_span(NEVER_NS)),
    "stop-exit-code": ("stop_exit_code", parse_code),
    "usage-memory": ("usage", _usage("memory")),
    "usage-cpu": ("usage", _usage("cpu")),
    "usage-ephemeral-storage": ("usage", _usage("ephemeral-storage")),
    "usage-volume": ("volumes", _volume),
    "writes": ("writes", _writes),
    "log": ("writes", lambda text: _writes(f"{STDOUT} {text}")),
    "tails": ("tails", lambda text: (text,)),
}


def apply_setting(behaviour: ContainerBehaviour, setting: str, text: str) -> None:
    """Set one setting in place. Raises ValueError for an invalid value, and KeyError for an unknown setting."""
    field, parse = SETTINGS[setting]
    value = parse(text)
    known = getattr(behaviour, field)
    if isinstance(value, dict):
        value = {**known, **value}
    elif field == "writes":
        value = (*known, *value)
    setattr(behaviour, field, value)
