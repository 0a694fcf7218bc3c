"""Strategies for faults that fit a given quorum."""

from collections.abc import Collection
from functools import lru_cache
from itertools import permutations, product
from typing import Any

from hypothesis import strategies as st

from kubesim.quorum import Quorum
from kubesim.quorum.client_host import PROCESS
from kubesim.types import Object

KINDS = (
    "pause-host", "fail-host", "isolate-host", "slow-host", "partition-members", "cut-link", "lose-quorum", "slow-etcd-disk", "lossy-links",
    "drift-clock",
)  # fmt: skip
SHORT = ("3s", "500ms")  # longer and shorter than an election timeout
LONG_SECONDS_MIN, LONG_SECONDS_MAX = 10, 600
BEYOND_LEASE_SECONDS = 5  # for the lease to be revoked, and for another client to act on that
LATENCIES = ("3s", "300ms", "20ms")
Names = tuple[str, ...]
Table = list[tuple[str, list[Object]]]  # each kind with all its sets of parameters; a kind that is listed twice is drawn twice as often


def quorum_faults(quorum: Quorum, kinds: Collection[str] | None = None) -> st.SearchStrategy[Object]:
    """Arguments for ``quorum.inject(**fault)`` that hit the members or their network.

    Each fault ends; a third of them outlast the longest lease of up to ten minutes. ``kinds`` restricts them.
    """
    functions = tuple(process.name for process in quorum.processes)
    return _of_members(tuple(quorum.members), functions, _chosen(kinds), _long_seconds(quorum))


def process_faults(quorum: Quorum, kinds: Collection[str] | None = None) -> st.SearchStrategy[Object]:
    """Like ``quorum_faults``, for the spawned functions. The strategy is empty if there are none, or if none of ``kinds`` fits."""
    return _of_functions(tuple(process.name for process in quorum.processes), _chosen(kinds), _long_seconds(quorum))


def _chosen(kinds: Collection[str] | None) -> Names:
    return KINDS if kinds is None else tuple(kinds)


def _long_seconds(quorum: Quorum) -> int:
    """Long enough to outlast the leases that exist now."""
    environment = quorum._environment
    leases = (lease for place in environment.places for lease in environment.etcd.member(place).state.leases.by_id.values())
    longest = max((lease.ttl_seconds for lease in leases if lease.ttl_seconds <= LONG_SECONDS_MAX), default=0)
    return max(longest + BEYOND_LEASE_SECONDS, LONG_SECONDS_MIN)


@lru_cache(64)
def _of_functions(functions: Names, kinds: Names, long_seconds: int) -> st.SearchStrategy[Object]:
    """Return the faults of spawned functions. Pauses are drawn twice as often, since few programs handle them."""
    table = _of_hosts(functions, PROCESS)
    return _drawn([table[0], *table], kinds, long_seconds)


@lru_cache(64)
def _of_members(members: Names, functions: Names, kinds: Names, long_seconds: int) -> st.SearchStrategy[Object]:
    minorities = [list(members[start : start + size]) for size in range(1, len(members) // 2 + 1) for start in range(len(members))]
    groups = [[[*minority, *others]] for others in ([], *([name] for name in functions)) for minority in minorities]
    links = [{"host": one, "to": other} for one, other in permutations((*members, *functions), 2) if one in members or other in members]
    table = [
        *_of_hosts(members, "etcd"),
        ("partition-members", _all(groups=groups)),
        ("cut-link", [{**link, "oneWay": one_way} for one_way in (False, True) for link in links]),
        ("lose-quorum", _all(seed=range(5))),
        ("slow-etcd-disk", _all(latency=LATENCIES, host=members)),
        ("lossy-links", _all(loss=(0.1, 0.5), duplication=(0.0, 0.05), reorder=(0.0, 0.3), host=members)),
        ("drift-clock", _all(rate=(0.1, -0.1, 0.01, -0.01), host=members)),
    ]
    return _drawn(table, kinds, long_seconds)


def _of_hosts(names: Names, process: str) -> Table:
    return [
        ("pause-host", _all(host=names)),
        ("fail-host", [*_all(host=names), *_all(host=names, process=[process])]),
        ("isolate-host", _all(host=names)),
        ("slow-host", _all(latency=LATENCIES, host=names)),
    ]


def _all(**values: Collection[Any]) -> list[Object]:
    """Every combination of the parameters' values."""
    return [dict(zip(values, combination, strict=True)) for combination in product(*values.values())]


def _drawn(table: Table, kinds: Names, long_seconds: int) -> st.SearchStrategy[Object]:
    """Draw a fault as three choices whose types do not depend on its kind, so that hypothesis shrinks it in a few runs."""
    fitting = [(kind, choices) for kind, choices in table if kind in kinds and choices]
    if not fitting:
        return st.nothing()

    @st.composite
    def fault(draw: st.DrawFn) -> Object:
        kind, choices = draw(st.sampled_from(fitting))
        return {"kind": kind, **draw(st.sampled_from(choices)), "duration": draw(st.sampled_from((f"{long_seconds}s", *SHORT)))}

    return fault()
