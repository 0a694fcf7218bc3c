"""The option ``speed`` of a replay: a user's function that says how fast a job works on its nodes.

It is called when a gang, or a Pod of any other job, starts. If it reads the job's *neighbours*, the other jobs on those nodes, it is called
again whenever they change. The compiled ``Speeds`` decides when; this module wraps the function and checks its result.
"""

from collections.abc import Callable, Mapping
from functools import cache, cached_property
from math import inf
from numbers import Real
from typing import TYPE_CHECKING

from kubesim._core.replay.speeds import Speeds
from kubesim.errors import PluginError
from kubesim.interruptions import raise_if_interruption
from kubesim.studies.replay.batch.jobs import Job, JobColumns

if TYPE_CHECKING:
    from kubesim.studies.replay.player import Player


class Placement:
    """Where a gang, or a Pod of any other job, runs. The function ``speed`` of a replay receives it.

    Attributes:
        nodes (list[str]): The name of each Pod's node.
        labels (list[Mapping[str, str]]): The labels of each Pod's node.
    """

    def __init__(self, nodes: list[str], labels: list[Mapping[str, str]], neighbours: Callable[[], list[Job]]) -> None:
        self.nodes = nodes
        self.labels = labels
        self._neighbours = neighbours

    @cached_property
    def neighbours(self) -> list[Job]:
        """The other jobs that run on these nodes, in order of arrival: a gang once, and any other job once for each of its Pods there."""
        return self._neighbours()

    def __repr__(self) -> str:
        return f"<Placement on {', '.join(self.nodes)}>"


Speed = Callable[[Job, Placement], float]


def attach_speeds(player: "Player", speed: Speed) -> Speeds:
    """Let ``speed`` set the speeds in the progress record of a replay."""
    labels_of = cache(player.node_labels)
    player.on_nodes_change.append(labels_of.cache_clear)

    def ask(job: Job, nodes: list[str], neighbours: Callable[[], list[Job]]) -> float:
        placement = Placement(nodes, list(map(labels_of, nodes)), neighbours)
        try:
            rate = speed(job, placement)
        except Exception as error:
            raise_if_interruption(error)
            raise PluginError(f"speed fails for job {job.name} on {nodes[0]}: {error!r}") from error
        if isinstance(rate, bool) or not isinstance(rate, (float, Real)) or not 0 <= float(rate) < inf:
            raise PluginError(f"speed returned {rate!r} for job {job.name} on {nodes[0]}; expected a finite number of at least 0")
        return float(rate)

    return Speeds(player.progress, cache(JobColumns(player.trace).job), ask)
