"""The table of the kinds of faults that hypothesis draws, for a ``Cluster`` and for a ``Quorum``.

``Targets`` lists what faults can hit at the moment. A kind's row says which targets it needs, and gives the strategy of its parameters.
"""

from collections.abc import Callable, Collection
from dataclasses import dataclass
from functools import partial
from itertools import permutations, product
from typing import Any, NamedTuple

from hypothesis import strategies as st

from kubesim.faults import api
from kubesim.faults.kinds.workloads import STUCK_TERMINATION
from kubesim.testing.generate.objects import any_of
from kubesim.testing.search.selection import API_KINDS
from kubesim.types import Object

Names = tuple[str, ...]
Parameters = st.SearchStrategy[Object]
SHORT_DURATIONS = st.integers(1, 40).map("{}s".format)  # may outlast a leader's Lease
LONG_SECONDS_MAX = 400  # a rule may wait for ten minutes, so every drawn fault has to end well before that
LONG_DURATIONS = st.integers(1, LONG_SECONDS_MAX).map("{}s".format)  # may outlast the toleration of an unreachable node
PRESSURE_DURATIONS = st.integers(11, LONG_SECONDS_MAX).map("{}s".format)  # a kubelet looks for pressure every 10 s
STUCK_DURATIONS = st.just(f"{LONG_SECONDS_MAX}s")  # may outlast the time for which an operator waits for a Pod to stop
LATENCIES = ("3s", "300ms", "20ms")


@dataclass(frozen=True)
class Targets:
    """The names of what faults can hit."""

    programs: Names = ()  # the user's
    components: Names = ()  # the built-in ones
    lease_seconds: int = 0  # how long the longest of the programs' Leases lasts; 0 if they have none
    leaders: Names = ()  # the programs that a Lease names as its holder
    nodes: Names = ()
    pod_labels: tuple[tuple[str, str], ...] = ()  # a namespace, and "key=value"
    pools: Names = ()  # of a node autoscaler
    spot_nodes: Names = ()
    hosts: Names = ()
    members: Names = ()  # the hosts that run etcd
    clients: Names = ()  # further hosts, which only take part in partitions and cut links
    placements: tuple[tuple[str, str], ...] = ()  # a host, and a process on it
    process: str = ""  # if given, "fail-host" may kill only this process
    host_latencies: Names = LATENCIES
    quorum_seed_count: int = 5  # the seed of "lose-quorum" varies which members crash

    def hosts_with(self, process: str) -> Names:
        """Return the hosts that run a process."""
        return tuple(host for host, each in self.placements if each == process)


class Need(NamedTuple):
    """What a kind of fault needs. ``text`` completes "it needs". If ``is_fixed``, only the cluster's options decide it."""

    text: str
    is_met: Callable[[Targets], object]
    is_fixed: bool = False


NOTHING = Need("nothing", lambda targets: True)
PROGRAM = Need("a program, as from add_operator, add_controller or spawn", lambda targets: targets.programs)
NODE = Need("a node", lambda targets: targets.nodes)
TWO_NODES = Need("two nodes", lambda targets: len(targets.nodes) > 1)
POD = Need("a Pod with a label", lambda targets: targets.pod_labels)
AUTOSCALER = Need("a node autoscaler, from the option autoscaler", lambda targets: targets.pools, is_fixed=True)
SPOT_NODE = Need("a spot node of a node autoscaler", lambda targets: targets.spot_nodes)
HOST = Need("a control plane on several hosts, as with control_planes = 3", lambda targets: targets.hosts, is_fixed=True)
TWO_HOSTS = Need("several hosts: control_planes = 3, or a quorum's members", lambda targets: len(targets.hosts + targets.clients) > 1)
TWO_MEMBERS = Need("several members of etcd: control_planes = 3, or a quorum's members", lambda targets: len(targets.members) > 1)


class Row(NamedTuple):
    """How to draw one kind of fault. A quorum ignores ``durations`` and ``extra_share``; see ``quorum_faults.py``."""

    need: Need
    parameters: Callable[[Targets], Parameters]
    durations: st.SearchStrategy[str] = SHORT_DURATIONS
    # How often it is drawn in addition, as a share of all kinds. That is for a kind whose bugs no other kind finds.
    extra_share: Callable[[Targets], float] = lambda targets: 0


def _fields(**values: st.SearchStrategy[Any]) -> Parameters:
    return st.builds(dict, **values)


def _combinations(**values: Collection[Any]) -> list[Object]:
    """Every combination of the parameters' values."""
    return [dict(zip(values, combination, strict=True)) for combination in product(*values.values())]


def _one_combination(**values: Collection[Any]) -> Parameters:
    """Draw all parameters as one choice, which hypothesis shrinks in a few runs."""
    return st.sampled_from(_combinations(**values))


# -- components and programs


@st.composite
def _component(draw: st.DrawFn, targets: Targets, names: Names) -> Object:
    """Draw one of the components ``names``, and its node or host."""
    name = draw(any_of(*names))
    if name == "kubelet":
        return {"component": name, "node": draw(any_of(*targets.nodes))}
    hosts = targets.hosts_with(name)
    return {"component": name, "host": draw(any_of(*hosts))} if hosts else {"component": name}


def _process(targets: Targets) -> Parameters:
    return _component(targets, targets.programs + targets.components)


def _pause(targets: Targets) -> Parameters:
    """If the programs have a Lease, most pauses hold one of them up until a rival has had the time to take that over."""
    if not targets.lease_seconds:
        return _process(targets)
    seconds = min(3 * targets.lease_seconds, LONG_SECONDS_MAX)
    long_pause = _fields(component=any_of(*(targets.leaders or targets.programs)), duration=st.just(f"{seconds}s"))
    return any_of(True, True, True, False).flatmap(lambda is_long: long_pause if is_long else _process(targets))


def _stale_restart(targets: Targets) -> Parameters:
    return _fields(component=any_of(*targets.programs), lag=st.integers(1, 5))


def _api_fault(targets: Targets, **filters: st.SearchStrategy[object]) -> Parameters:
    """The fault lets ``after`` matching requests or events pass, and then hits at most ``times`` of them."""
    return _fields(user=any_of(*targets.programs), after=st.integers(0, 3), times=st.integers(1, 2), delay=SHORT_DURATIONS, **filters)


def _conflict(targets: Targets) -> Parameters:
    """Hit only the updates with a resourceVersion. A correct program expects no 409 for a write without a precondition."""
    return _api_fault(targets, verb=st.just("update"), precondition=st.just(True))


def _stale_read(targets: Targets) -> Parameters:
    """Hit only the reads that accept a state of any age, since a real apiserver serves the others consistently."""
    return _api_fault(targets, resourceVersion=st.just(api.ANY_VERSION))


# -- hosts


def _host(targets: Targets) -> Parameters:
    return _one_combination(host=targets.hosts)


def _failed_host(targets: Targets) -> Parameters:
    kills = _combinations(host=targets.hosts, process=[targets.process]) if targets.process else []
    return st.sampled_from([*_combinations(host=targets.hosts), *kills])


def _slow_host(targets: Targets) -> Parameters:
    return _one_combination(latency=targets.host_latencies, host=targets.hosts)


def _cut_link(targets: Targets) -> Parameters:
    pairs = [pair for pair in permutations(targets.hosts + targets.clients, 2) if not set(pair) <= set(targets.clients)]
    return st.sampled_from([{"host": one, "to": other, "oneWay": one_way} for one_way in (False, True) for one, other in pairs])


def _host_partition(targets: Targets) -> Parameters:
    """Cut off all hosts or the load balancers, so that no client reaches an apiserver, or else a single host."""
    groups = [targets.hosts, targets.hosts_with("haproxy"), *([host] for host in targets.hosts)]
    return st.sampled_from(groups).map(lambda group: {"groups": [list(group)]})


def _member_partition(targets: Targets) -> Parameters:
    """Cut off a minority of the members, alone or together with one client."""
    members = targets.members
    # Slices of consecutive members, of each size up to half of them. A slice that reaches the end of the list may be shorter.
    minorities = [members[start : start + size] for size in range(1, len(members) // 2 + 1) for start in range(len(members))]
    groups = [minority + others for others in ((), *((name,) for name in targets.clients)) for minority in minorities]
    return st.sampled_from(groups).map(lambda group: {"groups": [list(group)]})


def _lost_quorum(targets: Targets) -> Parameters:
    return _one_combination(seed=range(targets.quorum_seed_count))


def _slow_etcd_disk(targets: Targets) -> Parameters:
    return _one_combination(latency=LATENCIES, host=targets.members)


def _lossy_links(targets: Targets) -> Parameters:
    return _one_combination(loss=(0.1, 0.5), duplication=(0.0, 0.05), reorder=(0.0, 0.3), host=targets.members)


def _drifting_clock(targets: Targets) -> Parameters:
    return _one_combination(rate=(0.1, -0.1, 0.01, -0.01), host=targets.members)


# -- nodes and Pods


def _node(targets: Targets, **values: st.SearchStrategy[Any]) -> Parameters:
    return _fields(node=any_of(*targets.nodes), **values)


def _node_partition(targets: Targets) -> Parameters:
    return _fields(nodes=st.lists(any_of(*targets.nodes), min_size=1, max_size=2, unique=True))


@st.composite
def _slow_link(draw: st.DrawFn, targets: Targets) -> Object:
    one, other = draw(st.lists(any_of(*targets.nodes), min_size=2, max_size=2, unique=True))
    return {"from": one, "to": other, "latency": draw(any_of(*LATENCIES))}


def _stock_out(targets: Targets) -> Parameters:
    return st.sampled_from([{}, *_combinations(pool=targets.pools)])


def _spot_interruption(targets: Targets) -> Parameters:
    return _fields(node=any_of(*targets.spot_nodes), notice=any_of("2m", "30s"))


@st.composite
def _pods(draw: st.DrawFn, targets: Targets, **values: st.SearchStrategy[Any]) -> Object:
    namespace, selector = draw(any_of(*targets.pod_labels))
    selection = {"selector": selector} if namespace == "default" else {"selector": selector, "namespace": namespace}
    return selection | draw(_fields(**values))


_long_row = partial(Row, durations=LONG_DURATIONS)
# A failure shrinks towards the first rows.
ROWS: dict[str, Row] = {
    "crash": Row(NOTHING, _process),
    "pause": Row(NOTHING, _pause, extra_share=lambda targets: 1 if targets.lease_seconds else 0),
    "lose-quorum": Row(NOTHING, _lost_quorum),
    **{kind: Row(PROGRAM, _api_fault) for kind in API_KINDS},
    "fail-host": Row(HOST, _failed_host),
    "pause-host": Row(HOST, _host),
    "isolate-host": Row(HOST, _host),
    "slow-host": Row(HOST, _slow_host),
    "cut-link": Row(TWO_HOSTS, _cut_link),
    "fail-node": _long_row(NODE, _node),
    "shutdown-node": _long_row(NODE, _node),
    "lose-lease": _long_row(NODE, _node),
    "disk-pressure": Row(NODE, _node, PRESSURE_DURATIONS),
    "memory-pressure": Row(NODE, _node, PRESSURE_DURATIONS),
    "flap-node": _long_row(NODE, partial(_node, down=any_of("50s"), up=any_of("15s"))),
    "slow-disk": _long_row(NODE, partial(_node, factor=st.integers(2, 20))),
    "partition": _long_row(NODE, _node_partition),
    "image-pull-error": _long_row(NODE, lambda targets: _fields(image=any_of("*"))),
    "crash-loop": _long_row(POD, _pods),
    "oom": _long_row(POD, _pods),
    "kill-pods": _long_row(POD, partial(_pods, count=st.integers(1, 3))),
    STUCK_TERMINATION: Row(POD, _pods, STUCK_DURATIONS, extra_share=lambda targets: 1 / 3 if targets.programs else 0),
    api.CONFLICT: Row(PROGRAM, _conflict),
    api.STALE: Row(PROGRAM, _stale_read),
    **{kind: Row(PROGRAM, _api_fault) for kind in api.KINDS if kind not in (*API_KINDS, api.CONFLICT, api.STALE)},
    "stale-restart": Row(PROGRAM, _stale_restart),
    "partition-hosts": Row(HOST, _host_partition),
    "partition-members": Row(TWO_MEMBERS, _member_partition),
    "slow-etcd-disk": Row(HOST, _slow_etcd_disk),
    "lossy-links": Row(HOST, _lossy_links),
    "drift-clock": Row(HOST, _drifting_clock),
    "cordon-node": _long_row(NODE, _node),
    "drain-node": _long_row(NODE, _node),
    "slow-link": _long_row(TWO_NODES, _slow_link),
    "random-failures": _long_row(NODE, partial(_node, mtbf=any_of("10s", "1m"), mttr=any_of("1m", "10s"))),
    "stock-out": _long_row(AUTOSCALER, _stock_out),
    "spot-interruption": Row(SPOT_NODE, _spot_interruption),
}
DEFAULT_KINDS = tuple(kind for kind in ROWS if kind != api.DROP_EVENT)  # no real watch loses an event


def never_drawn(kind: str, need: str) -> str:
    """Return the message for a kind in ``fault_kinds`` that cannot apply."""
    return f"fault_kinds has {kind!r}, which is never drawn: it needs {need}"
