"""Estimate how much capacity a node autoscaler can still add, so that a batch queue knows whether a job should wait for new nodes.

A *pool* is a group of nodes with a maximum count. An *offering* is one type of node that can be launched in a pool. The amounts are upper
bounds, since they ignore affinity, taints, DaemonSets and the autoscaler's own limits.

The suffix of an array's name gives its dimensions: L pools, R resources.
"""

from collections import Counter
from typing import TYPE_CHECKING

import numpy as np

from kubesim.api.resources import PODS, node_amounts
from kubesim.scheduler.state import Bools, Ints
from kubesim.studies.replay.batch.nodes import QueueNodes

if TYPE_CHECKING:
    from kubesim.autoscaler.base import Autoscaler


class PoolRoom:
    """The sizes of the pools' nodes, and how many more of them the queue may get.

    Attributes:
        size_LR: The allocatable resources of a new node of each pool, in the columns of ``QueueNodes.request_PR``.
    """

    def __init__(self, autoscaler: "Autoscaler", nodes: QueueNodes) -> None:
        self.autoscaler = autoscaler
        self._nodes = nodes
        self._pools = autoscaler.cloud.pools
        row_by_name = {pool.name: row for row, pool in enumerate(self._pools)}
        self.size_LR = np.zeros((len(self._pools), len(nodes.resource_names) + 1), np.int64)
        for offering in autoscaler.cloud.offerings:
            amounts = node_amounts(offering.template.node["status"]["allocatable"])
            size_R = self.size_LR[row_by_name[offering.pool.name]]
            # A pool with several offerings gets the largest amount of each resource. ``size_R`` is a view, so this writes ``size_LR``.
            np.maximum(size_R, [amounts.get(name, 0) for name in (*nodes.resource_names, PODS)], out=size_R)
        self._missing_L: Ints | None = None  # cached until the nodes change
        nodes.on_change.append(self._forget)

    def _forget(self) -> None:
        self._missing_L = None

    @property
    def missing_L(self) -> Ints:
        """How many more usable nodes each pool can have. A node that is starting, down or being removed is not usable."""
        if self._missing_L is None:
            known = self.autoscaler.view.nodes
            offerings = (known[name].offering for name in self._nodes.capacity.open_names() if name in known)
            sizes = Counter(offering.pool.name for offering in offerings if offering)
            self._missing_L = np.array([max(pool.max - sizes[pool.name], 0) for pool in self._pools], np.int64)
        return self._missing_L

    def selected_L(self, selector: dict[str, str]) -> Bools:
        """Return whether a new node of each pool may match a Pod's ``nodeSelector``."""
        names = set()
        for offering in self.autoscaler.cloud.offerings:
            if all(self.autoscaler.may_give_label(offering, key, value) for key, value in selector.items()):
                names.add(offering.pool.name)
        return np.array([pool.name in names for pool in self._pools], bool)

    @property
    def is_growing(self) -> bool:
        """Whether the autoscaler has launched a node that is still starting."""
        return bool(self.autoscaler.fleet.starting)
