"""The inputs of a what-if *question*, such as ``drain`` or ``capacity``: a cluster, manifests, or both.

A question first calls ``read_inputs``, and then passes its simulation to ``Inputs.ask``, which runs it on a copy of the cluster.
A *dump* is a file with the objects of a real cluster. The user gives it with ``--from``.
"""

from collections.abc import Callable, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any, NamedTuple

from kubesim._base.spelling import spell_option
from kubesim.api.meta import uid_of
from kubesim.api.problems import Problem
from kubesim.cluster.cluster import Cluster, Source
from kubesim.cluster.install import assumptions
from kubesim.cluster.install.inputs import read_manifests
from kubesim.report.units import format_count
from kubesim.snapshot.model import list_briefly
from kubesim.whatif.answer import Answer
from kubesim.whatif.isolation import Progress, run_on_copy
from kubesim.workload.manifests import SUFFIXES, Manifest
from kubesim.workload.node_sources import Nodes

NODE_OPTIONS = spell_option("--nodes, --nodes-file or --from")
DEFAULT_NODES_WARNING = f"none are given, so the cluster has 10 nodes of 8 CPUs and 32 GiB; give yours with {NODE_OPTIONS}"
# The warning of a question that generates nodes to suit the manifests.
NO_NODES = (
    "there is no dump, so the nodes are made up: large, in three zones, and with the labels that the Pods select; "
    f"or give {spell_option('--nodes')}"
)


class NewCluster(NamedTuple):
    """A request to create the cluster, because the command line gives neither nodes nor a dump. ``read_inputs`` chooses its nodes."""

    options: dict[str, Any]  # keyword arguments of ``Cluster``


class Inputs(NamedTuple):
    """The cluster to ask about, and the manifests that are yet to be applied to a copy of it."""

    cluster: Cluster
    manifest: Manifest

    def ask[AnyAnswer: Answer](
        self, experiment: Callable[[Progress], AnyAnswer], progress: Progress | bool | None, moment: str = "", **options: bool
    ) -> AnyAnswer:
        """Run an experiment on a copy of the cluster. Return its answer, with the names of the inputs and what is assumed of them.

        Args:
            experiment: Simulates the question. It runs in a forked process, in which ``self.cluster`` is the copy.
            progress: Whether or where to report progress.
            moment: The answer states how much room the nodes have when the experiment returns. These words tell the user when that is,
                as in " before an outage".
            **options: Passed to ``run_on_copy``.
        """

        def run(show: Progress) -> AnyAnswer:
            answer = experiment(show)
            self._state_assumptions(answer, moment)
            return answer

        answer = run_on_copy(self.cluster, run, progress, **options)
        answer.input = self._describe()
        return answer

    def _describe(self) -> str:
        """Name the inputs, as in "the dump prod.json; app.yaml; 12 nodes"."""
        parts = []
        if snapshot := self.cluster.config.snapshot:
            parts.append(f"the dump {snapshot.source}")
        if self.manifest.items:
            parts.append(list_briefly(dict.fromkeys(item.source for item in self.manifest.items)))
        if count := len(list(self.cluster.objects("nodes"))):
            parts.append(format_count(count, "node"))
        return "; ".join(parts)

    def _state_assumptions(self, answer: Answer, moment: str) -> None:
        """Add the sentence "This assumes that ..." to an answer, and note each Helm upgrade that could not be simulated."""
        clauses = assumptions.about_charts(self.cluster, self.manifest)
        if NO_NODES in answer.warnings:
            made_up = f"they are made up, in three zones; {spell_option('--nodes or --from')} gives yours"
            clauses.append(f"the nodes are large enough for all Pods, and have the labels that those select ({made_up})")
        else:
            clauses += assumptions.about_nodes(self.cluster, self.manifest, moment)
        clauses += assumptions.about_volumes(self.cluster, self.manifest)
        clauses += filter(None, [answer.volume_clause])
        if clauses:
            # ``assumes`` is the one sentence in the answer's summary, and ``assumptions`` is the full list.
            answer.assumes = assumptions.as_sentence(clauses)
            answer.assumptions.insert(0, answer.assumes)
        for release in self.manifest.releases:
            if release.is_ambiguous:  # the cluster has several releases of the chart, so none was upgraded
                answer.unchecked[f"upgrade of {' or '.join(release.others)}"] = "the chart's release is ambiguous"

    def refuse_dump(self) -> None:
        """Raise ValueError if the manifests have the Nodes of a real cluster. Applying a dump would lose the placement of its Pods."""
        for item in self.manifest.items:
            if item.object["kind"] == "Node" and uid_of(item.object):  # only a server assigns a uid
                advice = "give it with --from, or load it with Cluster.from_snapshot"
                for_nodes = f"for its nodes alone, use {spell_option('--nodes-file')}"
                raise ValueError(f"{item.source} is the dump of a cluster; {advice}; {for_nodes}")


def read_inputs(
    cluster: Cluster | NewCluster | Source,
    sources: Sequence[Source],
    recursive: bool,
    namespace: str | None,
    default_nodes: Nodes | None = None,
) -> Inputs:
    """Read the manifests, hooks included, and create a cluster if none is given.

    Args:
        cluster: A cluster, or the options of a new one. Anything else is the first of the sources, for a new cluster.
        sources: The manifests, such as files, folders or charts.
        recursive: Whether to read subfolders.
        namespace: The user's choice of a namespace for the manifests.
        default_nodes: The nodes of a new cluster, unless the manifests have Nodes. None means the default of ``Cluster``.

    Raises:
        ManifestError: A manifest cannot be read.
    """
    if not isinstance(cluster, Cluster | NewCluster):
        sources = (cluster, *sources)
        cluster = NewCluster({"record": False})
    if isinstance(cluster, Cluster):
        return Inputs(cluster, read_manifests(cluster, sources, recursive, namespace))
    if not sources:
        raise ValueError("there is no cluster to ask about; expected --from DUMP, manifests, or both")

    # Reading needs a cluster, but the nodes depend on what is read. So the cluster starts without any.
    target = Cluster(0, **cluster.options)
    manifest = read_manifests(target, sources, recursive, namespace)
    nodes = tuple(item for item in manifest.items if item.object["kind"] == "Node")
    if nodes:
        Inputs(target, manifest).refuse_dump()
        target.apply(replace(manifest, items=nodes))
    elif default_nodes != 0:
        target = Cluster(default_nodes, **cluster.options)
        if default_nodes is None and "pools" not in cluster.options:
            target.warnings.append(Problem("nodes", DEFAULT_NODES_WARNING))
    return Inputs(target, manifest)


def split_node_names(cluster: Cluster | Source, arguments: Sequence[Source]) -> tuple[list[str], list[Source]]:
    """Split the arguments of ``drain`` or ``outage`` into node names and manifests. A node of the cluster wins over a file of its name."""
    names: list[str] = []
    sources: list[Source] = []
    for each in arguments:
        is_known_node = isinstance(each, str) and isinstance(cluster, Cluster) and cluster.apiserver.peek("nodes", "", each)
        if isinstance(each, str) and (is_known_node or not _is_source(each)):
            names.append(each)
        else:
            sources.append(each)
    return names, sources


def _is_source(text: str) -> bool:
    """Whether a string is standard input, YAML or JSON text, a URL, or a path. A missing file counts if its name is that of a manifest."""
    return text == "-" or ":" in text or text.endswith(SUFFIXES) or (bool(text) and Path(text).expanduser().exists())
