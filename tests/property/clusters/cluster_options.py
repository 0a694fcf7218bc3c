"""The values that tiny clusters draw for the options of ``Cluster``. A new option gets one here; test_tiny_clusters.py fails without it.

Each entry of a table has options that belong together. ``kubelet`` is drawn as a dict of the fields of ``KubeletConfig``.
"""

from kubesim.client.leader_election import ElectionSettings
from kubesim.cluster.config import configure
from kubesim.kernel.time import MINUTE, SECOND
from kubesim.kubelet.config import KubeletConfig
from kubesim.kubelet.models.default import DefaultModel, Latencies
from kubesim.scheduler import ScalarPlugin, SchedulerConfig
from kubesim.testing.generate.choices import MERGED, OneOf, maybe, rarely
from tests.property.studies.replay_cases import EXTENDER, Tightest, emptiest, pass_all_nodes, tightest


class Spacious(ScalarPlugin):
    name = "Spacious"

    def filter_node(self, pod, node):
        return "node(s) had 30 Pods" if len(node.pods) >= 30 else None


class InstantModel(DefaultModel):
    """Pods then change in the very instant of the event that causes it."""

    def __init__(self):
        super().__init__(latencies=Latencies(*[(0, 0)] * 7))


class SlowModel(DefaultModel):
    """Faults then meet Pods that are starting or stopping."""

    def __init__(self):
        super().__init__(latencies=Latencies(*[(SECOND, 9 * SECOND)] * 7))


class MountedAtOnce:
    def set_up(self, pod, volume, node_name, done):
        return ""


def _values(name, *values):
    return OneOf(*({name: value} for value in values))


MODELS = OneOf(InstantModel, SlowModel)  # a model has random streams, so each cluster gets a new instance
PACKING = {"profiles": [{"pluginConfig": [{"name": "NodeResourcesFit", "args": {"scoringStrategy": {"type": "MostAllocated"}}}]}]}
POOLS = [{"name": "pool", "price": 0.4, "max": 3, "allocatable": {"cpu": 8, "memory": "32Gi"}, "provision_time": "30s"}]
SOFT_EVICTION = {"eviction_soft": {"memory.available": "10%"}, "eviction_soft_grace": {"memory.available": "10s"}}
KUBELET_FIELDS = OneOf(
    {"model": MODELS},
    {"shutdown_grace_ns": 30 * SECOND, "shutdown_critical_grace_ns": maybe(10 * SECOND)},
    {"node_status_period_ns": OneOf(0, 0, MINUTE)},
    {"serialize_image_pulls": False, "node_status_images_max": maybe(1)},
    {"report_images": False},
    {"lease_renew_ns": 30 * SECOND, "lease_duration_seconds": 120},
    {"eviction_hard": OneOf({}, {"memory.available": "1Gi"}), "eviction_reclaim": maybe({"memory.available": "500Mi"})},
    {"eviction_transition_ns": 0, "eviction_monitor_ns": SECOND},
    SOFT_EVICTION | {"eviction_pod_grace_ns_max": maybe(5 * SECOND)},
    {"image_gc_high_percent": 1, "image_gc_low_percent": 0, "image_gc_age_ns_min": 0, "image_gc_period_ns": maybe(MINUTE)},
    {"version": "v1.33.0", "node_capacity": maybe({"cpu": "2", "memory": "4Gi", "pods": "20"})},
    {"volume_plugins": {"persistentVolumeClaim": MountedAtOnce()}},
)
KUBELET = {"kubelet": {MERGED: KUBELET_FIELDS}}
SCHEDULER = {
    MERGED: maybe(
        _values("scheduler_config", PACKING, SchedulerConfig(batch_max=1), SchedulerConfig(tie_break="first")),
        {"scheduler_config": {"extenders": [EXTENDER]}, "extender_transport": pass_all_nodes},
    ),
    "scheduler_plugins": rarely([Tightest], [Spacious]),
    "tie_break": maybe("first", "first", "seeded"),
    "backlog": rarely("upstream"),
}
AUTOSCALER = OneOf(
    {"autoscaler": "karpenter", "pools": maybe(POOLS)},
    {"autoscaler": "cluster-autoscaler", "pools": maybe(POOLS), "autoscaler_options": maybe({"scale-down-unneeded-time": "10s"})},
)
OPTIONS = (
    _values("kubernetes_version", "1.34", "1.35", "1.37"),
    _values("feature_gates", {"GenericWorkload": True}, {"DeploymentReplicaSetTerminatingReplicas": False}),
    {"zones": 2},
    OneOf(_values("start_time", "2031-03-30T00:59:58.5+02:00", "1999-12-31T23:59:00Z"), {"start_ns": 1_800_000_000 * SECOND + 1}),
    _values("watch_latency", "0s", "20ms", "20ms", "1s"),
    SCHEDULER,
    SCHEDULER,
    _values("score", tightest, emptiest),
    AUTOSCALER,
    {"model": MODELS},
    KUBELET,
    KUBELET,
    OneOf({"images": ["*"]}, _values("proxy_mode", "ipvs", "nftables"), {"controllers": "*,-endpoints-controller"}),
    {"shuffle_ties": True},
)
# None of these may change a run. With ``config``, the cluster gets all of its options as one ``ClusterConfig``.
PASSIVE_OPTIONS = OneOf(
    {"debug": True}, {"record": False}, _values("timeline_entries_max", 0, 5), {"keep_decisions": True}, {"config": True}
)
HOSTS = {
    MERGED: OneOf(*[{"control_planes": 3}] * 5, {"control_planes": 2, "etcd_members": maybe(3)}, {"etcd_members": 1}),
    "local_apiserver": rarely(True),
    "balancing": rarely("least-connections", "source-hash"),
    "election": rarely(ElectionSettings(60 * SECOND, 40 * SECOND, 5 * SECOND)),
}
# A file cannot hold these, so ``load`` gets them again.
CODE_OPTIONS = frozenset((
    "scheduler_config", "scheduler_plugins", "score", "extender_transport", "model", "kubelet", "autoscaler", "pools", "autoscaler_options",
))  # fmt: skip


def arguments_of(options):
    """Return drawn options as arguments of ``Cluster``."""
    arguments = _with_model_instance(options)
    if "kubelet" in arguments:
        arguments["kubelet"] = KubeletConfig(**_with_model_instance(arguments["kubelet"]))
    if arguments.pop("config", False):
        return {"config": configure(**arguments)}
    return arguments


def _with_model_instance(fields):
    return {name: value() if name == "model" else value for name, value in fields.items()}
