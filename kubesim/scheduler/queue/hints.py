"""Create the index in which the scheduling queue looks up the unschedulable Pods that a cluster event may make schedulable.

As in kube-scheduler, plugins make that decision in callbacks called *queueing hints*. The index, ``HintGroups``, is written in Cython. It
groups similar waiting Pods, so that each hint runs once per group instead of once per Pod.

Upstream: pkg/scheduler/backend/queue (isPodWorthRequeuing).
"""

from collections.abc import Callable, Mapping
from functools import partial

from kubesim._core.scheduler.hints import HintGroups
from kubesim.scheduler.framework.contract import ClusterEvent, Hint
from kubesim.scheduler.plugins.volumes.claims import OWN_CLAIM_HINTS, claim_keys
from kubesim.scheduler.state import DEVICES, GroupKey, PodFacts, key_of

Hints = Mapping[str, Mapping[ClusterEvent, list[tuple[str, Hint]]]]  # scheduler name -> event -> (plugin, hint)
# The key of a group of similar Pods: (parsed Pod spec, the plugins that rejected them, (namespace, labels, is terminating), uid).
# The uid is "" unless the Pod uses claims, in which case it is alone in its group.
Group = tuple[PodFacts, tuple[str, ...], GroupKey, str]


def hint_groups(hints: Hints | Callable[[], Hints]) -> HintGroups:
    """Return an empty index of waiting Pods. ``hints`` may be a function, which is called when the hints are first needed."""
    return HintGroups(
        hints,
        OWN_CLAIM_HINTS,  # the hints that concern only the Pods that use the changed PersistentVolumeClaim
        claim_keys,  # returns the keys of a Pod's claims
        partial(key_of, "persistentvolumeclaims"),  # returns the key of a claim
        DEVICES,  # the bit in ``PodFacts.features`` that marks Pods with ResourceClaims
    )
