"""Hypothesis strategies for faults of a ``Quorum``, a simulated etcd cluster, and of the client functions started with its ``spawn``.

All faults that are possible are listed in advance, in a table with a row for each kind. A strategy draws a row, one set of parameters from
it, and a duration. The strategies are cached, since a state machine asks for them at every step. A *message* is a request or a watch event
of a client, and its *place* is the client's host and the verb.
"""

from collections.abc import Collection
from functools import lru_cache
from itertools import permutations, product
from typing import Any

from hypothesis import strategies as st

from kubesim.quorum import Quorum, aimed_faults
from kubesim.quorum.client_host import PROCESS
from kubesim.quorum.traffic import WRITE_VERBS
from kubesim.types import Object

KINDS = (
    "pause-host", "fail-host", "isolate-host", "slow-host", "partition-members", "cut-link", "lose-quorum", "slow-etcd-disk", "lossy-links",
    "drift-clock",
)  # fmt: skip
SHORT_DURATIONS = ("3s", "500ms")  # longer and shorter than an election timeout
LATENCIES = ("3s", "300ms", "20ms")
Faults = st.SearchStrategy[Object]
Names = tuple[str, ...]
FaultTable = list[tuple[str, list[Object]]]  # each kind with all its sets of parameters; a kind listed twice is drawn twice as often


def quorum_faults(quorum: Quorum, kinds: Collection[str] | None = None) -> Faults:
    """Return a strategy for faults of the etcd members or their network. Pass a drawn fault to ``quorum.inject(**fault)``.

    Each fault ends by itself. One of its three possible durations is long enough for the existing leases to expire, except for leases with
    a TTL of more than ten minutes. ``kinds`` restricts the kinds of faults.
    """
    return _member_faults(tuple(quorum.members), *_cache_key(quorum, kinds))


def process_faults(quorum: Quorum, kinds: Collection[str] | None = None) -> Faults:
    """Like ``quorum_faults``, for the spawned functions. The strategy is empty if there are none, or if none of ``kinds`` fits."""
    return _spawned_process_faults(*_cache_key(quorum, kinds))


@lru_cache(64)
def message_faults(places: tuple[tuple[str, str], ...], kinds: Names) -> Faults:
    """Return a strategy for the arguments of ``Quorum.aim``, at one of the (host, verb) ``places``. Writes are drawn twice as often."""
    weighted = [*places, *((host, verb) for host, verb in places if verb in WRITE_VERBS)]
    rows = []  # each kind of fault, with the places that it can hit
    for name, kind in aimed_faults.KINDS.items():
        allowed = [(host, verb) for host, verb in weighted if verb in kind.verbs]
        if name in kinds and allowed:
            rows.append((name, allowed))

    @st.composite
    def fault(draw: st.DrawFn) -> Object:
        kind, allowed = draw(st.sampled_from(rows))
        host, verb = draw(st.sampled_from(allowed))
        return {"kind": kind, "host": host, "verb": verb, "after": draw(st.sampled_from(range(4)))}

    return fault() if rows else st.nothing()


def _cache_key(quorum: Quorum, kinds: Collection[str] | None) -> tuple[Names, Names, int]:
    """Return what a strategy depends on: the spawned functions, the allowed kinds, and the seconds that outlast the leases."""
    process_names = tuple(process.name for process in quorum.processes)
    return process_names, KINDS if kinds is None else tuple(kinds), aimed_faults.long_seconds(quorum._environment)


@lru_cache(64)
def _spawned_process_faults(process_names: Names, kinds: Names, long_seconds: int) -> Faults:
    """Return the faults of spawned functions. Pauses are drawn twice as often, since few programs handle them."""
    table = _host_fault_table(process_names, PROCESS)
    pauses = table[0]  # the row of "pause-host"
    return _strategy_from_table([pauses, *table], kinds, long_seconds)


@lru_cache(64)
def _member_faults(members: Names, process_names: Names, kinds: Names, long_seconds: int) -> Faults:
    """Return the faults of the etcd members and their links. The spawned functions take part in partitions and cut links."""
    # Slices of consecutive members, of each size up to half of them. A slice that reaches the end of the list may be shorter.
    minorities = [list(members[start : start + size]) for size in range(1, len(members) // 2 + 1) for start in range(len(members))]
    # Each partition cuts off a minority of the members, alone or together with one spawned function. The fault's parameter ``groups`` is a
    # list of groups of names, so each of its possible values here is a list of one group.
    groups = [[[*minority, *others]] for others in ([], *([name] for name in process_names)) for minority in minorities]
    links = [{"host": one, "to": other} for one, other in permutations((*members, *process_names), 2) if one in members or other in members]
    table = [
        *_host_fault_table(members, "etcd"),
        ("partition-members", _combinations(groups=groups)),
        ("cut-link", [{**link, "oneWay": one_way} for one_way in (False, True) for link in links]),
        ("lose-quorum", _combinations(seed=range(5))),
        ("slow-etcd-disk", _combinations(latency=LATENCIES, host=members)),
        ("lossy-links", _combinations(loss=(0.1, 0.5), duplication=(0.0, 0.05), reorder=(0.0, 0.3), host=members)),
        ("drift-clock", _combinations(rate=(0.1, -0.1, 0.01, -0.01), host=members)),
    ]
    return _strategy_from_table(table, kinds, long_seconds)


def _host_fault_table(names: Names, process: str) -> FaultTable:
    """Return the faults of the hosts ``names``. "fail-host" cuts a host's power or, given ``process``, kills only that process."""
    return [
        ("pause-host", _combinations(host=names)),
        ("fail-host", [*_combinations(host=names), *_combinations(host=names, process=[process])]),
        ("isolate-host", _combinations(host=names)),
        ("slow-host", _combinations(latency=LATENCIES, host=names)),
    ]


def _combinations(**values: Collection[Any]) -> list[Object]:
    """Every combination of the parameters' values."""
    return [dict(zip(values, combination, strict=True)) for combination in product(*values.values())]


def _strategy_from_table(table: FaultTable, kinds: Names, long_seconds: int) -> Faults:
    """Draw a fault as three choices whose types do not depend on its kind, so that hypothesis shrinks it in a few runs."""
    allowed_rows = [(kind, choices) for kind, choices in table if kind in kinds and choices]
    if not allowed_rows:
        return st.nothing()

    @st.composite
    def fault(draw: st.DrawFn) -> Object:
        kind, choices = draw(st.sampled_from(allowed_rows))
        parameters = draw(st.sampled_from(choices))
        duration = draw(st.sampled_from((f"{long_seconds}s", *SHORT_DURATIONS)))
        return {"kind": kind, **parameters, "duration": duration}

    return fault()
