"""Hypothesis strategies for faults of a ``Quorum``, and of the client functions started with its ``spawn``.

A strategy draws a kind, its parameters from the table in ``fault_kinds.py``, and a duration. The strategies are cached, since a state
machine asks for them at every step. A *message* is a request or a watch event of a client, and its *place* is the client's host and the
verb.
"""

from collections.abc import Collection
from functools import lru_cache

from hypothesis import strategies as st

from kubesim.quorum import Quorum, aimed_faults
from kubesim.quorum.client_host import PROCESS
from kubesim.quorum.traffic import WRITE_VERBS
from kubesim.testing.generate.fault_kinds import ROWS, Names, Targets
from kubesim.types import Object

HOST_KINDS = ("pause-host", "fail-host", "isolate-host", "slow-host")  # these also hit spawned functions
KINDS = (*HOST_KINDS, "partition-members", "cut-link", "lose-quorum", "slow-etcd-disk", "lossy-links", "drift-clock")
SHORT_DURATIONS = ("3s", "500ms")  # longer and shorter than an election timeout
Faults = st.SearchStrategy[Object]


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
    allowed = [kind for kind in ("pause-host", *HOST_KINDS) if kind in kinds]
    return _faults(Targets(hosts=process_names, process=PROCESS), allowed, long_seconds)


@lru_cache(64)
def _member_faults(members: Names, process_names: Names, kinds: Names, long_seconds: int) -> Faults:
    """Return the faults of the etcd members and their links. The spawned functions take part in partitions and cut links."""
    targets = Targets(hosts=members, members=members, clients=process_names, process="etcd")
    return _faults(targets, [kind for kind in KINDS if kind in kinds], long_seconds)


def _faults(targets: Targets, kinds: Collection[str], long_seconds: int) -> Faults:
    """Draw a fault as three choices whose types do not depend on its kind, so that hypothesis shrinks it in a few runs."""
    rows = [(kind, ROWS[kind].parameters(targets)) for kind in kinds if ROWS[kind].need.is_met(targets)]
    if not rows:
        return st.nothing()

    @st.composite
    def fault(draw: st.DrawFn) -> Object:
        kind, choices = draw(st.sampled_from(rows))
        parameters = draw(choices)
        duration = draw(st.sampled_from((f"{long_seconds}s", *SHORT_DURATIONS)))
        return {"kind": kind, **parameters, "duration": duration}

    return fault()
