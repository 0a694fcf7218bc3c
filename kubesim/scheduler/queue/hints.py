"""Queueing hints are the plugin callbacks that decide whether an event may make an unschedulable Pod schedulable.

This module builds the compiled index that groups similar waiting Pods, so that each hint runs once per group.

Upstream: pkg/scheduler/backend/queue (isPodWorthRequeuing).
"""

from collections.abc import Callable, Mapping
from functools import partial

from kubesim._core.scheduler.hints import HintGroups
from kubesim.scheduler.framework.contract import ClusterEvent, Hint
from kubesim.scheduler.plugins.volumes.claims import OWN_CLAIM_HINTS, claim_keys
from kubesim.scheduler.state.objects import key_of
from kubesim.scheduler.state.pod_facts import DEVICES, PodFacts
from kubesim.scheduler.state.pod_index import GroupKey

Hints = Mapping[str, Mapping[ClusterEvent, list[tuple[str, Hint]]]]  # scheduler name -> event -> (plugin, hint)
Group = tuple[PodFacts, tuple[str, ...], GroupKey, str]  # the key of a group of similar Pods


def hint_groups(hints: Hints | Callable[[], Hints]) -> HintGroups:
    """Return an empty index of waiting Pods. ``hints`` may be a function, which is called when the hints are first needed."""
    return HintGroups(hints, OWN_CLAIM_HINTS, claim_keys, partial(key_of, "persistentvolumeclaims"), DEVICES)
