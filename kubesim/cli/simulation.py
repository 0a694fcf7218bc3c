"""The options and steps that the commands ``kubesim run`` and ``kubesim explain`` share: build a cluster, apply manifests, and run it."""

from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Any

from kubesim.cli import options as shared
from kubesim.cli.dumps import from_option, open_cluster
from kubesim.cli.errors import Interrupted
from kubesim.cli.progress import Progress, StatusLine
from kubesim.cli.reporting import print_error, print_warnings

if TYPE_CHECKING:
    from kubesim.cluster.cluster import Cluster
    from kubesim.observe.flow import Flow
    from kubesim.studies.contents import ClusterContents
    from kubesim.studies.recording.playback import Playback

simulation_options = shared.option_group(from_option(), shared.manifest_options, shared.namespace_option, shared.cluster_options)


@dataclass
class Simulation:
    """The values of ``simulation_options`` that are not arguments of ``Cluster``. The methods raise ValueError for bad input."""

    recursive: bool  # also read the manifests in subfolders
    create_namespaces: bool  # create the missing namespaces that the manifests use
    faults: str | None  # the scenario of faults to inject
    demand: str | None  # the table of load over time
    until: str | None  # how long to run; None runs until the cluster converges
    dumps: Sequence[Any]  # the dumps of a real cluster to start from (``--from``)
    changes: Sequence[str] = ()  # the recording of what followed the dumps
    namespace: str | None = None  # of a chart's release, and of the objects that name none
    playback: "Playback | None" = field(default=None, init=False)  # that of the latest run
    nodes_note: str = field(default="", init=False)  # says so if the given nodes replace those of the dump
    _paths: Sequence[str] = field(default=(), init=False)  # the manifests
    _hook: Any = field(default=None, init=False)  # where the installation stops

    def read(self, paths: Sequence[str], pods: int = 0) -> "ClusterContents":
        """Read the fault scenario and the ``--demand`` table (load over time). ``start`` reads the manifests at ``paths`` for its cluster.

        Without ``--until``, a demand table also sets the length of the run.
        """
        from kubesim.studies.contents import ClusterContents

        contents = ClusterContents.read(paths, pods, self.faults, self.recursive, self.create_namespaces)
        self._paths = paths
        end_ns = contents.read_demand(self.demand)
        if self.changes:
            with StatusLine() as line:
                self.dumps = [contents.read_changes(self.dumps, self.changes, line.show)]
        if end_ns and self.until is None:
            self.until = f"{end_ns}ns"
        return contents

    def start(
        self, contents: "ClusterContents", record: bool, follow: bool = False, pod: str = "", record_jobs: bool = False
    ) -> tuple["Cluster", "Flow | None"]:
        """Build the cluster and apply ``contents``. Its timeline (the log of writes) is turned off.

        ``record`` collects the data for ``Cluster.results``. With ``follow``, also return a ``Flow`` that traces the first Deployment.
        If ``pod`` is that of a hook, the installation stops there. Its scheduling decision is kept.
        ``record_jobs`` records only if the manifests have Jobs.
        """
        from kubesim.api.problems import Problem
        from kubesim.cli.ended_jobs import has_jobs
        from kubesim.cluster.install.installing import find_hook

        arguments = {**contents.cluster_arguments(), **shared.cluster_arguments()}
        dumps = self.dumps
        if contents.recording is not None and arguments.get("nodes"):
            from kubesim.studies.recording.resizing import with_nodes
            from kubesim.studies.rescheduling import replacement_note

            self.nodes_note = replacement_note(dumps[0], arguments["nodes"])
            snapshot, arguments["nodes"] = with_nodes(dumps[0], contents.recording, arguments["nodes"])
            dumps = [snapshot]
            contents.warnings.append(self.nodes_note)
            contents.warnings.append("the nodes are not the recorded ones, so a difference from the recording need not be an error")
        cluster = open_cluster(dumps, timeline_entries_max=0, record=record, keep_decisions=bool(pod), **arguments)
        if pod:
            _keep_decision(cluster, pod)
        if self._paths:
            contents.read_manifests(cluster, self._paths, self.recursive, self.namespace)
        # Recording slows a run down. Whether Jobs need it is known only now, since the manifests are read for the cluster.
        if record_jobs and not record and has_jobs(contents.manifest):
            cluster._start_recording()
        self._hook = find_hook(contents.manifest, pod) if pod and contents.manifest else None
        if "nodes" not in arguments and not self.dumps:
            contents.warn_of_default_nodes(len(cluster.config.nodes))
        cluster.warnings += [Problem("", text) for text in contents.warnings]
        flow = cluster.follow() if follow else None
        try:
            self.playback = contents.apply(cluster, stop_at=self._hook, has_length=self.until is not None)
        finally:  # print the warnings even after an error, because one of them, such as a skipped folder, may explain it
            print_warnings(cluster.warnings)
        return cluster, flow

    def run(self, cluster: "Cluster") -> None:
        """Run the cluster, then print new warnings on stderr, and the reason if it did not converge."""
        from kubesim.api.problems import Problem
        from kubesim.studies.usage_warnings import early_end_warnings

        printed_count = len(cluster.warnings)
        diagnosis = self._advance(cluster)
        if self.faults is not None:
            cluster.warnings += cluster.faults.no_effect_warnings()
        cluster.warnings += cluster._demand_warnings()
        cluster.warnings += self.playback.warnings() if self.playback else ()
        cluster.warnings += [Problem("", text) for text in cluster.parts.scheduler.engine.profile_set.plugin_warnings()]
        if self.until is None:
            cluster.warnings += [Problem("", text) for text in early_end_warnings(cluster)]
        if diagnosis:
            print_error(diagnosis)
        print_warnings(cluster.warnings[printed_count:])

    def repeat(self, cluster: "Cluster", contents: "ClusterContents", seed: int, pod: str = "") -> "Cluster":
        """Repeat the run of ``cluster`` with another seed or ``pod``, and return the new cluster. Only progress is printed."""
        other = type(cluster)(config=replace(cluster.config, seed=seed))
        if pod:
            _keep_decision(other, pod)
        self.playback = contents.apply(other, stop_at=self._hook, has_length=self.until is not None)
        self._advance(other)
        return other

    def _advance(self, cluster: "Cluster") -> str:
        """Run the cluster. Return why it does not converge, or ""."""
        from kubesim.cli.convergence import converge
        from kubesim.kernel.time import format_duration, parse_duration
        from kubesim.studies.contents import TIMEOUT

        try:
            with Progress(cluster) as progress:
                if self.until is None:
                    if self.playback is not None:
                        self.playback.run(progress.update)
                    return converge(cluster, parse_duration(TIMEOUT), progress.update)
                cluster.run_for(self.until, progress=progress.update)
                return ""
        except KeyboardInterrupt:
            passed = format_duration(cluster.kernel.now_ns - cluster.start_ns)
            raise Interrupted(f"interrupted after {passed} of virtual time, {cluster.metrics.running_count} Pods had started") from None


def _keep_decision(cluster: "Cluster", pod: str) -> None:
    """Keep only the decision about ``pod``, which is "name", "namespace/name", or the start of either up to a dash."""

    def is_asked_for(key: str) -> bool:
        name = key if "/" in pod else key.partition("/")[2]
        return f"{name}-".startswith(f"{pod}-")

    if decisions := cluster.parts.scheduler.decisions:
        decisions.keep_only(is_asked_for)


def assumptions_of(cluster: "Cluster", contents: "ClusterContents") -> str:
    """Return the sentence on what the result of a run assumes about the user's manifests and nodes, or ""."""
    from kubesim.cluster.install import assumptions

    return assumptions.as_sentence(assumptions.of_run(cluster, contents.manifest)) if contents.manifest else ""
