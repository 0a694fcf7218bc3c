"""The settings that describe how a simulated container behaves, and their parsers.

Users give these settings in annotations, in ``Behavior`` objects (a kind that kubesim defines) or through the Python API.

======================  ==============================================================================================
setting                 meaning (a duration is Go's notation: 90s, 5m, 1h30m; a plain number is seconds)
======================  ==============================================================================================
run-for                 how long the container runs before it exits by itself, or "never"
exit-code               its exit code; a list such as "1,1,0" gives one code per start, and the last one repeats
crash-loop              "COUNT AFTER [CODE]": the first COUNT starts (or "always") exit after the time AFTER with CODE (default 1)
ready-after             how long after its start it becomes ready, or "never"
live-for                how long after its start its liveness probe begins to fail
listens                 its TCP ports, each as PORT, PORT/PATH or grpc:PORT; probes and connections fail on any other
listens-after           how long after its start it begins to listen, or "never"
pull-error              the message with which each pull of its image fails
start-delay             extra time that its start takes
stop-delay              the time from SIGTERM to its exit, or "never" if it has to be killed
stop-exit-code          its exit code after SIGTERM
usage-memory            its memory usage as a curve over time: "100Mi", "50Mi+1Mi/s" or "0s=50Mi,1m=200Mi" (api/curve.py);
                        the container is OOMKilled when it exceeds its memory limit
usage-cpu               its CPU usage, as a curve
usage-ephemeral-storage the size of its writable layer, as a curve
usage-volume            "NAME CURVE": how much it has written to the emptyDir volume NAME
writes                  "PATH PERIOD TEXT": it appends TEXT to a file every PERIOD; "%d" in TEXT is the line number
log                     "PERIOD TEXT": the same for its log
tails                   "PATH": its log includes what is written to that file
======================  ==============================================================================================

Durations and exit codes may be distributions: ``uniform(1s, 5s)``, ``normal(30s, 5s)``, ``exponential(10s)``, ``choice(90%: 2s, 10%: 1m)``.
Those of run-for and exit-code are drawn at each start, the others once per Pod.
"""

import re
from collections.abc import Callable
from typing import Any

from kubesim.api.curve import parse_curve
from kubesim.kernel.time import read_duration
from kubesim.kubelet.interfaces.volumes import NEVER_NS
from kubesim.kubelet.models.contract import ContainerBehaviour, CrashLoop, Listener, PeriodicWrite
from kubesim.kubelet.models.distribution import Distribution, IntOrDistribution, parse_distribution

COUNT_MAX = 1_000_000  # the largest COUNT of a crash loop, which also stands for "always"
STDOUT = "/dev/stdout"
PORT_MAX = 65_535
parse_span = read_duration  # parses one fixed duration, not a distribution, into nanoseconds


def parse_code(text: str) -> int:
    """An exit code from 0 to 255. Raises ValueError."""
    if not text.strip().isdecimal() or int(text) > 255:
        raise ValueError(f"{text!r} is not an exit code; expected a number from 0 to 255")
    return int(text)


def parse_codes(text: str) -> tuple[int, ...]:
    """Exit codes 0 to 255, separated by commas. Raises ValueError."""
    return tuple(parse_code(part) for part in text.split(","))


def _parse_exit_codes(text: str) -> tuple[int, ...] | Distribution:
    if "(" not in text:
        return parse_codes(text)
    distribution = parse_distribution(text, parse_code)
    assert isinstance(distribution, Distribution)
    if distribution.kind != "choice":
        raise ValueError(f"{text!r}: expected exit codes, or choice(SHARE%: CODE, ...)")
    return distribution


def _parse_duration_or_distribution(text: str) -> IntOrDistribution:
    return parse_distribution(text, parse_span)


def _duration_or_never(never_value: Any) -> Callable[[str], Any]:
    """Return a parser for a duration that maps the word "never" to ``never_value``."""
    return lambda text: never_value if text == "never" else _parse_duration_or_distribution(text)


def _parse_crash_loop(text: str) -> CrashLoop:
    words = text.split()
    if not 2 <= len(words) <= 3:
        raise ValueError('expected "COUNT AFTER [CODE]"')
    if words[0] != "always" and not (words[0].isdecimal() and int(words[0]) <= COUNT_MAX):
        raise ValueError(f"{words[0]!r} is not a count; expected a number from 0 to {COUNT_MAX}, or always")
    count = COUNT_MAX if words[0] == "always" else int(words[0])
    code = parse_code(words[2]) if len(words) == 3 else 1
    return CrashLoop(count, parse_span(words[1]), code)


def _parse_writes(text: str) -> tuple[PeriodicWrite, ...]:
    path, period, line = text.split(" ", 2)
    period_ns = parse_span(period)
    if not path.startswith("/") or not period_ns:
        raise ValueError("expected an absolute PATH, a PERIOD above zero and a TEXT")
    return (PeriodicWrite(path, period_ns, line),)


def _parse_listener(text: str) -> Listener:
    match = re.fullmatch(r"(grpc:)?([0-9]{1,5})(/.*)?", text)
    if match is None or not 0 < int(match[2]) <= PORT_MAX or (match[1] and match[3]):
        raise ValueError(f"{text!r}: expected PORT, PORT/PATH or grpc:PORT, with a port from 1 to {PORT_MAX}")
    if match[3] and match[3].upper() in ("/TCP", "/UDP", "/SCTP"):  # as kubectl and docker print a port
        raise ValueError(f"{text!r}: a path follows the slash, not a protocol; list only TCP ports, and declare others in the container")
    return Listener(int(match[2]), (match[3] or "").partition("?")[0], is_grpc=bool(match[1]))


def _parse_listeners(text: str) -> tuple[Listener, ...]:
    return tuple(map(_parse_listener, text.replace(",", " ").split() or [text]))


def _parse_volume_usage(text: str) -> dict[str, Any]:
    name, _, curve = text.strip().partition(" ")
    return {name: parse_curve(curve.strip())}


def _usage_parser(resource: str) -> Callable[[str], dict[str, Any]]:
    return lambda text: {resource: parse_curve(text.strip(), resource)}


# For each setting: the attribute of ``ContainerBehaviour`` that it sets, and the parser of its value.
# "never" is stored as the endless duration ``NEVER_NS``, except in ``ready_after_ns``, where it is None.
SETTINGS: dict[str, tuple[str, Callable[[str], Any]]] = {
    "run-for": ("run_for_ns", _duration_or_never(NEVER_NS)),
    "exit-code": ("exit_codes", _parse_exit_codes),
    "crash-loop": ("crashes", _parse_crash_loop),
    "ready-after": ("ready_after_ns", _duration_or_never(never_value=None)),
    "live-for": ("live_for_ns", _parse_duration_or_distribution),
    "listens": ("listens", _parse_listeners),
    "listens-after": ("listens_after_ns", _duration_or_never(NEVER_NS)),
    "pull-error": ("pull_error", str),
    "start-delay": ("start_delay_ns", _parse_duration_or_distribution),
    "stop-delay": ("stop_delay_ns", _duration_or_never(NEVER_NS)),
    "stop-exit-code": ("stop_exit_code", parse_code),
    "usage-memory": ("usage", _usage_parser("memory")),
    "usage-cpu": ("usage", _usage_parser("cpu")),
    "usage-ephemeral-storage": ("usage", _usage_parser("ephemeral-storage")),
    "usage-volume": ("volumes", _parse_volume_usage),
    "writes": ("writes", _parse_writes),
    "log": ("writes", lambda text: _parse_writes(f"{STDOUT} {text}")),
    "tails": ("tails", lambda text: (text,)),
}


def apply_setting(behaviour: ContainerBehaviour, setting: str, text: str) -> None:
    """Parse one setting and store it in ``behaviour``. Usage curves and writes are added to the earlier ones.

    Raises ValueError for an invalid value, and KeyError for an unknown setting.
    """
    field, parse = SETTINGS[setting]
    value = parse(text)
    previous = getattr(behaviour, field)
    if isinstance(value, dict):
        value = {**previous, **value}
    elif field == "writes":
        value = (*previous, *value)
    setattr(behaviour, field, value)
