"""What other packages may ask about an engine's profiles and filters, as ``engine.filters``. Nothing here changes the engine."""

from collections.abc import Hashable, Iterator, Mapping
from typing import TYPE_CHECKING

import numpy as np

from kubesim.scheduler.framework.contract import CycleError, Plugin, Scope
from kubesim.scheduler.framework.diagnosis import FITS, Diagnosis
from kubesim.scheduler.framework.filtering import passes
from kubesim.scheduler.framework.scalar_plugin import ScalarPlugin
from kubesim.scheduler.pending import PendingCause, up_to_last_blocking
from kubesim.scheduler.placement.placer import Placer
from kubesim.scheduler.runtime.cycle import SignatureStateCache
from kubesim.scheduler.runtime.framework import Framework
from kubesim.scheduler.runtime.node_verdicts import NodeVerdicts
from kubesim.scheduler.state import (
    REQUIRED_ANTI_AFFINITY,
    AffinityTerm,
    Bools,
    IncomingTerm,
    Ints,
    PodInfo,
    as_incoming_term,
    required_incoming_terms,
)
from kubesim.types import Labels, Object, ReadOnlyObject

if TYPE_CHECKING:
    from kubesim.scheduler.pending import PodSources
    from kubesim.scheduler.plugins.devices.moves import ClaimMoves

# If a plugin of a profile has one of these arguments, comparing all resource requests may not give the filters' result.
NON_DEFAULT_ARGUMENTS = frozenset(("ignoredResources", "ignoredResourceGroups", "defaultConstraints"))


class FilterQueries:
    """The filters of all profiles. A Pod with an unknown scheduler name is checked with the first profile.

    Attributes:
        checks_all_resources: Every profile checks every resource request, as the default profile does.
        has_custom_filter: Some profile has a custom Filter or PreFilter plugin.
        has_users_plugins: Some profile has a plugin that a user has written.
        has_users_filters: Some profile has such a plugin at Filter.
        has_extenders: The configuration has a scheduler extender.
        shares_gpus: For each profile, whether it has the plugin GpuDevices.
    """

    def __init__(self, frameworks: Mapping[str, Framework], placers: Mapping[str, Placer], states: SignatureStateCache) -> None:
        self._frameworks, self._placers, self._states = frameworks, placers, states
        self._first = next(iter(frameworks.values()))
        self._table, self._objects = self._first.table, self._first.objects
        self.checks_all_resources = all(map(_checks_all_resources, frameworks.values()))
        self.has_custom_filter = any(map(_has_custom_filter, frameworks.values()))
        self.has_users_plugins = any(each.user_code.plugins for each in frameworks.values())
        self._all_users_filters = [plugin for each in frameworks.values() for plugin in _users_filters(each)]
        self.has_users_filters = bool(self._all_users_filters)
        self.has_extenders = bool(self._first.extenders)
        self.shares_gpus = [each.gpu_devices is not None for each in frameworks.values()]

    def _framework(self, pod: PodInfo) -> Framework:
        return self._frameworks.get(pod.facts.scheduler_name, self._first)

    def has_users_reserve_refused(self) -> bool:
        """Return whether a user's Reserve that also runs in dry runs has ever refused a node."""
        return any(each.user_code.has_refused for each in self._frameworks.values())

    def watched_by_users_plugins(self) -> dict[str, set[str]]:
        """Return the API resources that each enabled plugin of the user watches, by the plugin's name."""
        watched = {}
        for framework in self._frameworks.values():
            for name, objects in framework.plugin_objects.items():
                watched[name] = {resource.api_name for resource in objects._kubesim_watched}
        return watched

    def names(self, scheduler_name: str) -> list[str]:
        """Return the names of a profile's filters, in the order in which they run."""
        framework = self._frameworks[scheduler_name]
        return [plugin.name for plugin in framework.filter] + [extender.name for extender in framework.extenders]

    def feasible_N(self, pod: PodInfo, allowed_N: Bools | None = None, asks_extenders: bool = True) -> Bools:
        """Return which rows pass all filters, with the nominated Pods counted.

        ``allowed_N`` limits the rows. That happens before the extenders are called, since an extender may keep only its favourite.
        """
        placer = self._placers.get(pod.facts.scheduler_name) or self._placers[self._first.profile.scheduler_name]
        try:
            feasible_N = placer.feasible(pod)
        except CycleError:  # a filter failed on some node, which rules out only that one
            feasible_N = self.diagnosis(pod).filter_N == FITS
        if allowed_N is not None:
            feasible_N = feasible_N & allowed_N
        return placer.passing_extenders(pod, feasible_N) if self.has_extenders and asks_extenders else feasible_N

    def acceptable_to_extenders_N(self, pod: PodInfo, offered_N: Bools) -> Bools:
        """Return which of some rows the extenders would pass if no better one were offered.

        An extender may keep only its favourite, so the rejected rows are offered again, until none passes.
        """
        placer = self._placers[self._framework(pod).profile.scheduler_name]
        rejected_N = offered_N
        while (passed_N := placer.passing_extenders(pod, rejected_N)).any():
            rejected_N = rejected_N & ~passed_N
        return offered_N & ~rejected_N

    def fits(self, pod: PodInfo, node_name: str) -> bool:
        """Return whether a node exists and passes all filters, with the nominated Pods counted."""
        row = self._table.find(node_name)
        if row < 0:
            return False
        allowed_N = self._table.named_N(frozenset((node_name,))) if self.has_extenders else None
        return bool(self.feasible_N(pod, allowed_N)[row])

    def diagnosis(self, pod: PodInfo) -> Diagnosis:
        """Return the first rejection on each node, without the nominated Pods."""
        return self._states.of(self._framework(pod), pod).diagnosis()

    def pending_causes(self, pod: PodInfo, sources: "PodSources | None" = None, is_displaced: bool = False) -> list[PendingCause]:
        """Return why the built-in filters leave a Pod no node. The list is empty if they leave one. See ``diagnose``."""
        from kubesim.scheduler.pending import diagnose

        causes = diagnose(pod, self._table, self._first.handle.nominated, self._framework(pod).built_in_filters(pod), sources, is_displaced)
        return up_to_last_blocking(causes)

    def fits_in_place_of(self, pod: PodInfo, uid: str, node_name: str) -> bool:
        """Return whether the built-in filters would leave a Pod some node once the Pod with this uid has left its node."""
        row = self._table.find(node_name)
        leaving = self._table.pods[row].get(uid) if row >= 0 else None
        if leaving is None:
            return False
        with self._table.trial(row):
            self._table.remove_pod(leaving)
            return not self.pending_causes(pod)

    def node_rule_mask(self, pod: PodInfo) -> NodeVerdicts:
        """Return the nodes that a Pod's node rules allow. Pods with equal rules share the result, which must not select nodes by name."""
        return self._framework(pod).verdicts.of(pod)

    def allowed_when_empty(self, pod: PodInfo, rows: Ints) -> Bools:
        """Return which of some rows have a node that passes the built-in filters that read only the Node object."""
        framework = self._framework(pod)
        is_alive = self._table.alive_N[rows] != 0
        built_in = [plugin for plugin in framework.filter if plugin not in framework.user_code.not_built_in]
        plugins = [plugin for plugin in built_in if plugin.filter_scope is Scope.NODE]
        return is_alive & passes(plugins, pod, rows) if len(rows) else is_alive

    def rejected_by_users(self, pod: PodInfo, rows: Ints) -> Ints:
        """Return those of some rows that a user's filter rejects. A rejection of all nodes by PreFilter does not count."""
        framework = self._framework(pod)
        rows = rows[self._table.alive_N[rows] != 0]
        passing_rows = rows
        for plugin, state in self._states.of(framework, pod).filters:
            if plugin in framework.user_code.plugins and len(passing_rows):
                passing_rows = passing_rows[plugin.filter(state, passing_rows) == 0]
        return np.setdiff1d(rows, passing_rows, assume_unique=True) if len(passing_rows) < len(rows) else rows[:0]

    def users_signature(self, pod: PodInfo) -> Hashable:
        """Return a key that is equal for Pods that the users' filters cannot tell apart, provided that those share their results."""
        return pod.facts.scheduler_name, *(plugin.signature(pod) for plugin in _users_filters(self._framework(pod)))

    def may_users_read_pods(self) -> bool:
        """Return whether an answer that a user's filter has given may have depended on the Pods on that node."""
        return any(map(_may_read_pods, self._all_users_filters))

    def is_repelled(self, pod: PodInfo) -> bool:
        """Return whether the required anti-affinity of a Pod on some node selects this Pod."""
        index = self._table.index_of_pods
        if not index.counts_by_term:
            return False
        selecting = index.terms_selecting(pod.namespace, pod.labels, self._objects.namespace_labels(pod.namespace))
        return any(counts.size and counts.term.kind == REQUIRED_ANTI_AFFINITY for counts in selecting)

    @property
    def device_resources(self) -> Mapping[str, str]:
        """The extended resources that devices can serve, each with the name of its DeviceClass."""
        return self._objects.device_classes

    def claim_moves(self) -> "ClaimMoves":
        """Return what moves the devices of a Pod along with it."""
        from kubesim.scheduler.plugins.devices.moves import ClaimMoves

        plugins = (plugin for framework in self._frameworks.values() for plugin in framework.filter)
        return ClaimMoves(self._objects, next((plugin for plugin in plugins if plugin.name == "DynamicResources"), None))

    def stored(self, resource: str) -> Iterator[Object]:
        """Return the objects of a resource that the filters read, such as "resourceslices"."""
        return self._objects.all(resource)

    def namespace_labels(self, namespace: str) -> Labels:
        """Return the labels that namespace selectors see."""
        return self._objects.namespace_labels(namespace)

    @property
    def namespace_version(self) -> int:
        """A number that grows when a namespace comes, goes or changes its labels."""
        return self._objects.version("namespaces")

    def incoming_term(self, term: AffinityTerm) -> IncomingTerm:
        """Return an affinity term with its namespace selector expanded to the namespaces that exist."""
        return as_incoming_term(term, self._objects)

    def required_terms(self, spec: ReadOnlyObject, namespace: str, field: str) -> tuple[IncomingTerm, ...]:
        """Return a spec's required terms, expanded as by ``incoming_term``. ``field`` is "podAffinity" or "podAntiAffinity"."""
        return required_incoming_terms(spec, namespace, field, self._objects)

    def passes_on_own_node(self, bound: PodInfo, pinned: PodInfo) -> bool:
        """Return whether ``pinned``, a pending Pod whose node affinity names the node of ``bound``, could take its place. O(plugins)."""
        with self._table.trial(bound.row):
            self._table.remove_pod(bound)
            return self._framework(pinned).pinned_row(pinned) >= 0


def _users_filters(framework: Framework) -> list[Plugin]:
    return [plugin for plugin in framework.user_code.plugins if plugin in framework.filter]


def _may_read_pods(plugin: Plugin) -> bool:
    if plugin.filter_scope is Scope.NODE:
        return False
    return not (isinstance(plugin, ScalarPlugin) and plugin._kubesim_has_ignored_pods())


def _has_custom_filter(framework: Framework) -> bool:
    return any(plugin in framework.filter or plugin in framework.pre_filter for plugin in framework.user_code.not_built_in)


def _checks_all_resources(framework: Framework) -> bool:
    arguments = {name for plugin in framework.profile.plugins for name, value in plugin.arguments.items() if value}
    return any(plugin.name == "NodeResourcesFit" for plugin in framework.filter) and NON_DEFAULT_ARGUMENTS.isdisjoint(arguments)
