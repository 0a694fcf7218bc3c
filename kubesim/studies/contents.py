"""The inputs that are applied to a new cluster: manifests, generated Deployments, a fault scenario, and demand (load over time).

The commands ``kubesim run`` and ``kubesim explain`` use this module, and so do the functions ``replay`` and ``compare``.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Any, Self

from kubesim._base.spelling import spell_option
from kubesim.api.meta import with_field
from kubesim.scheduler.state import DEFAULT_SCHEDULER_NAME
from kubesim.studies.fault_source import FaultSource, Scenario
from kubesim.types import Object
from kubesim.workload import generators
from kubesim.workload.manifests import Item, Manifest

if TYPE_CHECKING:  # a trace replay that runs only the scheduler must not pay for importing the cluster
    from kubesim.cluster.cluster import Cluster
    from kubesim.snapshot import Snapshot
    from kubesim.studies.demand import DemandTable
    from kubesim.studies.recording.playback import Playback
    from kubesim.studies.recording.recorded import Recording

TIMEOUT = "24h"  # the virtual time limit of a run whose length is not given


@dataclass
class ClusterContents:
    """The parsed inputs. The files are read once, and can then be applied to any number of clusters."""

    manifest: Manifest | None = None
    pods: int = 0  # how many Pods to generate, as Deployments
    faults: Scenario | None = None
    create_namespaces: bool = False
    warnings: list[str] = field(default_factory=list)
    demand: "DemandTable | None" = None
    recording: "Recording | None" = None  # the past of a real cluster, to be replayed
    chart_assumptions: Sequence[str] = ()  # which release each chart is taken for

    @classmethod
    def read(cls, manifests: Any, pods: int, faults: FaultSource | None, recursive: bool, create_namespaces: bool) -> Self:
        """Read the file of faults. The manifests need a cluster, and are left to ``read_manifests``. Raises ValueError."""
        flags = {"--recursive": recursive, "--create-namespaces": create_namespaces}
        unused = []
        if not manifests:
            unused = [f"{flag}: has no effect without a MANIFEST" for flag, is_given in flags.items() if is_given]
        return cls(None, pods, Scenario.read(faults), create_namespaces, warnings=unused)

    def read_manifests(self, cluster: "Cluster", manifests: Any, recursive: bool, namespace: str | None = None) -> None:
        """Read the manifests for clusters like this one, as the what-if questions do. Raises ValueError."""
        from kubesim.cluster.install.assumptions import about_charts
        from kubesim.cluster.install.inputs import read_manifests

        self.manifest = read_manifests(cluster, [manifests], recursive, namespace)
        self.chart_assumptions = about_charts(cluster, self.manifest)
        self.create_namespaces = self.create_namespaces or bool(namespace)

    def read_demand(self, source: Any) -> int | None:
        """Read a file or table of demand, if there is one, and return the time at which it ends. Raises ValueError."""
        if source is None:
            return None
        from kubesim.studies.demand import DemandTable

        self.demand = DemandTable.read(source)
        return self.demand.end_ns

    def read_changes(self, dumps: Sequence[Any], changes: Any, progress: Callable[[str], object] = lambda text: None) -> "Snapshot":
        """Read a recording, and return the dump to replay it on. Raises ValueError."""
        from kubesim.studies.recording.recorded import read_recording

        if self.demand is not None:
            raise ValueError("changes replay the recorded scalings, so a demand would have no effect; expected one of them")
        snapshot, self.recording = read_recording(dumps, changes, progress)
        return snapshot

    def cluster_arguments(self) -> dict[str, Any]:
        """Return the defaults for ``Cluster`` that the inputs need."""
        return {} if self.recording is None else {"model": self.recording.model}

    def warn_of_default_nodes(self, count: int) -> None:
        """Add a warning if the manifests define Nodes, since the caller also creates ``count`` nodes by default."""
        if self.manifest and any(item.object["kind"] == "Node" for item in self.manifest.items):
            advice = f"pass {spell_option('--nodes 0')} to use only yours"
            self.warnings.append(f"the manifests' Nodes are added to {count} generated ones; {advice}")

    def apply(
        self, cluster: "Cluster", nodes: Sequence[Object] = (), stop_at: Item | None = None, has_length: bool = False
    ) -> "Playback | None":
        """Apply the objects, then schedule the faults, which may name a manifest's Nodes, and any recording. Raises ValueError.

        Generated Pods are sized for ``nodes``, by default the cluster's. ``stop_at`` is the hook at which the installation ends.
        ``has_length`` says that the user has set how long the run lasts.
        """
        if self.manifest is not None:
            from kubesim.cluster.install.installing import install
            from kubesim.workload import sources

            find_missing = sources.missing_namespaces if self.create_namespaces else sources.missing_release_namespaces
            namespaces = [Item(self.manifest.source, each) for each in find_missing(self.manifest, cluster.objects("namespaces"))]
            manifest = replace(self.manifest, items=(*namespaces, *self.manifest.items))
            # The user's times count from the start of the run, so waiting for hooks would shift the workloads against them.
            has_fixed_times = has_length or bool(self.faults) or self.demand is not None or self.recording is not None
            install(cluster, manifest, stop_at, waits=not has_fixed_times)
        if self.pods:
            nodes = nodes or cluster.config.all_nodes or cluster.list("Node")
            apply_generated(cluster, generators.deployments(self.pods, nodes, cluster.kernel.rng("workload")))
        if self.demand is not None:
            self.demand.apply(cluster)
        if self.faults:
            self.faults.schedule(cluster.faults)
        if self.recording is None:
            return None
        from kubesim.studies.recording.playback import Playback

        return Playback(cluster, self.recording)


def apply_generated(cluster: "Cluster", deployments: Sequence[Object]) -> None:
    """Apply generated Deployments. If no scheduler profile has the default name, their Pods use the first one."""
    engine = cluster.parts.scheduler.engine
    if engine.config.profiles and DEFAULT_SCHEDULER_NAME not in engine.profile_set:
        name = engine.config.profiles[0].scheduler_name
        deployments = [with_field(each, ("spec", "template", "spec", "schedulerName"), name) for each in deployments]
    cluster.apply(deployments)


def sample_cluster(snapshot: "Snapshot | None", options: Mapping[str, Any]) -> "Cluster":
    """Return a cluster with the version, kinds and releases of those that will be created from this dump and these options."""
    from kubesim.cluster.cluster import Cluster

    version: dict[str, Any] = {name: options[name] for name in ("kubernetes_version", "feature_gates") if name in options}
    return Cluster.from_snapshot(snapshot, record=False, **version) if snapshot else Cluster(0, record=False, **version)
