"""What a cluster is made of, checked: nodes, seed, latencies. Every error names the field, the value and what was expected."""

from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from kubesim.api.kinds import KINDS, KindRegistry
from kubesim.api.kinds.registry import kinds_with
from kubesim.api.plain import is_object
from kubesim.client.leader_election import ElectionSettings
from kubesim.cloud.balancing import ALGORITHMS, ROUND_ROBIN
from kubesim.cluster import scheduling
from kubesim.cluster.durations import Duration, duration_ns
from kubesim.cluster.scheduling import SchedulerSource
from kubesim.kernel.time import EPOCH_NS, MILLISECOND, SECOND, format_duration, parse_time
from kubesim.kubelet.config import KubeletConfig
from kubesim.kubelet.doors.cni import NODE_COUNT_MAX
from kubesim.kubelet.models.contract import Model
from kubesim.proxy.modes import all_modes
from kubesim.scheduler import Plugin, SchedulerConfig
from kubesim.scheduler.extender import Door, nobody
from kubesim.scheduler.profile import default_profile
from kubesim.snapshot.model import Snapshot
from kubesim.types import Object
from kubesim.workload import nodes as node_maker

Nodes = int | str | Path | Mapping[str, Any] | Sequence[Mapping[str, Any]]
CONTROL_PLANES_MAX = 9
ETCD_MEMBERS_MAX = 7
YEARS = range(1971, 2100)
SEED_MAX = 2**64 - 1
LATENCY_NS_MAX = 60 * SECOND


@dataclass(frozen=True, slots=True)
class ClusterConfig:
    """The validated, immutable configuration of a cluster. ``Cluster`` builds it from its options, and documents them.

    The fields differ from the options in three ways: ``nodes`` are complete Node objects, times are nanoseconds, and ``scheduler``
    is the parsed ``scheduler_config``. An invalid value raises ValueError.
    """

    nodes: tuple[Object, ...] = ()
    seed: int = 0
    watch_latency_ns: int = MILLISECOND
    timeline_entries_max: int = 100_000
    proxy_mode: str = "iptables"
    model: Model | None = None
    kubelet: KubeletConfig | None = None
    control_planes: int = 1
    etcd_members: int = 0
    balancing: str = ROUND_ROBIN
    election: ElectionSettings | None = None
    shuffle_ties: bool = False
    debug: bool = False
    scheduler: SchedulerConfig | None = None
    scheduler_plugins: tuple[type[Plugin], ...] = ()
    scheduler_door: Door = nobody
    record: bool = True
    start_ns: int = EPOCH_NS
    snapshot: Snapshot | None = None

    def __post_init__(self) -> None:
        _number("the number of nodes", len(self.nodes), 0, NODE_COUNT_MAX)
        _number("seed", self.seed, 0, SEED_MAX)
        _number("watch_latency_ns", self.watch_latency_ns, 0, LATENCY_NS_MAX)
        _number("timeline_entries_max", self.timeline_entries_max, 0, 2**31)
        _number("control_planes", self.control_planes, 1, CONTROL_PLANES_MAX)
        _number("etcd_members", self.etcd_members, 0, ETCD_MEMBERS_MAX)
        if self.balancing not in ALGORITHMS:
            raise ValueError(f"balancing is {self.balancing!r}; expected one of {', '.join(ALGORITHMS)}")
        for field in ("shuffle_ties", "debug", "record"):
            if not isinstance(getattr(self, field), bool):
                raise ValueError(f"{field} is {getattr(self, field)!r}; expected True or False")
        if self.proxy_mode not in all_modes():
            raise ValueError(f"proxy_mode is {self.proxy_mode!r}; expected one of {', '.join(all_modes())}")
        if self.snapshot is not None and self.is_spread:
            raise ValueError("a dump or saved cluster runs on a control plane in one process; expected no control_planes or etcd_members")
        names = set(self.snapshot.objects.get("nodes", ()) if self.snapshot else ())
        for node in self.nodes:
            name = node["metadata"]["name"]
            if name in names:
                raise ValueError(f"nodes has {name!r} twice; expected different names")
            names.add(name)

    @property
    def kinds(self) -> KindRegistry:
        """What the apiserver serves, with the alpha kinds of the scheduler's plugins: a profile that has one is their gate."""
        has_gangs = self.scheduler is not None and self.scheduler.enables("GangScheduling")
        return kinds_with(KINDS, "GenericWorkload") if has_gangs else KINDS

    @property
    def is_spread(self) -> bool:
        """Whether the control plane is on hosts of a network."""
        return self.control_planes > 1 or self.etcd_members > 0


def configure(
    nodes: Nodes = 10,
    seed: int = 0,
    *,
    watch_latency: Duration = MILLISECOND,
    scheduler_config: SchedulerSource | None = None,
    scheduler_plugins: Iterable[type[Plugin]] = (),
    backlog: str | None = None,
    zones: int = 0,
    start_time: str | datetime | None = None,
    **rest: Any,
) -> ClusterConfig:
    """Build a ClusterConfig from the options of ``Cluster``. Raises ValueError (ManifestError for a file) that names the option."""
    if start_time is not None:
        rest["start_ns"] = time_ns("start_time", start_time)
    plugins = tuple(scheduler_plugins)
    scheduler = scheduling.scheduler_config(scheduler_config, plugins)
    if backlog is not None:
        scheduler = replace(scheduler or SchedulerConfig((default_profile(plugins),)), backlog=backlog)
    latency_ns = duration_ns("watch_latency", watch_latency)
    made = tuple(node_maker.with_zones(make_nodes(nodes), _plain(zones)))
    rest = {name: _plain(value) for name, value in rest.items()}
    return ClusterConfig(made, _plain(seed), latency_ns, scheduler=scheduler, scheduler_plugins=plugins, **rest)


def _plain(value: Any) -> Any:
    """A numpy value as Python's own."""
    return value.tolist() if hasattr(value, "dtype") else value


def make_nodes(nodes: Nodes) -> list[Object]:
    """The Node objects that ``nodes`` means."""
    nodes = _plain(nodes)
    if is_object(nodes):
        return node_maker.from_entries([nodes], "nodes")
    if isinstance(nodes, bool) or not isinstance(nodes, int | Path | Iterable):
        raise ValueError(f"nodes is {nodes!r}; expected a number, a template, a list of Nodes or a file of these")
    if isinstance(nodes, int):
        return node_maker.from_count(nodes)
    if isinstance(nodes, str | Path):
        return node_maker.read_nodes(nodes)
    return node_maker.from_entries(nodes, "nodes")


def time_ns(field: str, value: str | datetime) -> int:
    """Nanoseconds since 1970 of an ISO 8601 text or a datetime, in UTC by default; raises ValueError that names ``field``."""
    with suppress(TypeError, ValueError):
        moment = value if isinstance(value, datetime) else datetime.fromisoformat(value)
        if moment.year in YEARS:
            return parse_time((moment if moment.tzinfo else moment.replace(tzinfo=UTC)).isoformat())
    raise ValueError(f'{field} is {value!r}; expected a time such as "2026-03-01T08:00:00Z", from {YEARS[0]} to {YEARS[-1]}')


def _number(field: str, value: Any, low: int, high: int) -> None:
    if isinstance(value, bool) or not isinstance(value, int) or not low <= value <= high:
        expected = f"a number from {low} to {high}"
        if field.endswith("_ns"):
            expected += f" ({format_duration(low)} to {format_duration(high)})"
        raise ValueError(f"{field} is {value!r}; expected {expected}")
