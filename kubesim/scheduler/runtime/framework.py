"""The plugin instances of one profile, ordered by extension point, and the functions that run them.

Upstream: pkg/scheduler/framework/runtime/framework.go.
"""

from collections import defaultdict
from collections.abc import Generator, Hashable, Mapping, Sequence
from typing import Any, NamedTuple

import numpy as np

from kubesim._core.scheduler.assumptions import BindingHooks
from kubesim.apiserver.requests import Request
from kubesim.kernel.time import MINUTE
from kubesim.scheduler.config.profile import Profile
from kubesim.scheduler.framework.contract import (
    UNSIGNABLE,
    ClusterEvent,
    Handle,
    Hint,
    Plugin,
    Prepared,
    Rejection,
    Scope,
    Skip,
    Steps,
    Wait,
)
from kubesim.scheduler.framework.extender import ExtenderPlugin
from kubesim.scheduler.framework.missing_state import FILTER_ERRORS, SCORE_ERRORS, with_stand_ins
from kubesim.scheduler.framework.plugin_checks import PluginChecks
from kubesim.scheduler.framework.row_answers import SharedAnswers
from kubesim.scheduler.plugins import registry
from kubesim.scheduler.plugins.default_binder import DefaultBinder
from kubesim.scheduler.plugins.gpu_devices import GpuDevices
from kubesim.scheduler.runtime.node_verdicts import SharedVerdicts
from kubesim.scheduler.state.pod_facts import IMAGES, NODE_NAME, POD_TERMS, SPREAD, PodInfo

SCORE_WEIGHT_MAX = 2**31 - 1
PERMIT_TIMEOUT_NS_MAX = 15 * MINUTE


class ActivePlugins(NamedTuple):
    """The plugins that may apply to a Pod. ``after`` are those with Reserve, Permit or PreBind."""

    pre_filter: list[Plugin]
    filter: list[Plugin]
    score: list[Plugin]
    signing: list[Plugin]
    after: list[Plugin]
    reserve: list[Plugin]
    pre_bind: list[Plugin]


class Framework:
    """The plugins of one profile. ``plugins`` may add the user's own to those found in ``plugins/``."""

    def __init__(
        self, profile: Profile, handle: Handle, plugins: Mapping[str, type[Plugin]] | None = None, extenders: Sequence[ExtenderPlugin] = ()
    ) -> None:
        built_in = registry()
        known = {**built_in, **(plugins or {})}
        self.table = handle.table
        self.objects = handle.objects
        self.profile = profile
        self.plugins: list[Plugin] = []
        self.weights: dict[str, int] = {}
        for config in profile.plugins:
            if config.name not in known:
                raise ValueError(f"profile {profile.scheduler_name!r}: there is no plugin {config.name!r}")
            if config.name in self.weights:
                raise ValueError(f"profile {profile.scheduler_name!r}: plugin {config.name!r} is enabled twice")
            if not 0 <= config.weight <= SCORE_WEIGHT_MAX:
                raise ValueError(f"profile {profile.scheduler_name!r}: weight {config.weight} of plugin {config.name!r} is out of range")
            self.weights[config.name] = config.weight or 1
            self.plugins.append(known[config.name](config.arguments, handle))
        for plugin in self.plugins:
            if not type(plugin).__module__.startswith("kubesim."):
                plugin.checks = PluginChecks(plugin)
        self._extending: defaultdict[str, list[Plugin]] = defaultdict(list)
        for plugin in self.plugins:
            for point in plugin.extends:
                self._extending[point].append(plugin)
        self.answers = SharedAnswers(handle.table)
        self.pre_enqueue = self._of("preEnqueue")
        self.pre_filter = self._of("preFilter")
        self.filter = with_stand_ins(self._of("filter"), self.pre_filter, FILTER_ERRORS)
        self.pre_filter += [plugin for plugin in self.filter if "preFilter" in plugin.extends and plugin not in self.pre_filter]
        self.post_filter = self._of("postFilter")
        self.pre_score = self._of("preScore")
        self.score = with_stand_ins(self._of("score"), self.pre_score, SCORE_ERRORS)
        self.verdicts = SharedVerdicts(handle.table, self.filter, {plugin: self.weights[plugin.name] for plugin in self.score})
        self.queue_sort = next(iter(self._of("queueSort")), None)
        self.reserve = self._of("reserve")
        self.permit = self._of("permit")
        self.pre_bind = self._of("preBind")
        self.bind = self._of("bind")
        self.post_bind = self._of("postBind")
        for extender in extenders:  # extenders run after all plugins
            self.plugins.append(extender)
            self.weights[extender.name] = extender.extender.weight
            for plugins_of_point in (self.pre_filter, self.filter, self.pre_score, self.score):
                plugins_of_point.append(extender)
        self.extenders = list(extenders)
        handle.extenders.extend(found for found in extenders if found not in handle.extenders)
        self.custom = [plugin for plugin in self.plugins if type(plugin) is not built_in.get(plugin.name)]
        self.gpu_devices = next((plugin for plugin in self.filter if type(plugin) is GpuDevices), None)  # a subclass is custom
        self._active: dict[int, ActivePlugins] = {}

    def features(self, pod: PodInfo) -> int:
        """The features of the Pod's spec, and those that other Pods' terms, Services, owners and the nodes' images may give it."""
        features = pod.facts.features
        if pod.node_name:
            features |= NODE_NAME
        if self.table.index_of_pods.carriers:
            features |= POD_TERMS
        if self.objects.signature_version:
            features |= SPREAD
        return features | IMAGES if self.table.has_images else features

    def plugins_for(self, pod: PodInfo) -> ActivePlugins:
        """Return the plugins for a Pod, skipping built-in ones whose ``feature`` the Pod does not use."""
        return self.plugins_with(self.features(pod))

    def plugins_with(self, features: int) -> ActivePlugins:
        """Return the plugins for the Pods with these features."""
        return self._active.get(features) or self._find_active(features)

    def _find_active(self, features: int) -> ActivePlugins:
        signing = [plugin for plugin in self.plugins if type(plugin).signature is not Plugin.signature]
        after = [plugin for plugin in self.plugins if plugin in self.reserve or plugin in self.permit or plugin in self.pre_bind]
        points = (self.pre_filter, self.filter, self.score, signing, after, self.reserve, self.pre_bind)
        kept = [[each for each in point if not each.feature & ~features or each in self.custom] for point in points]
        return self._active.setdefault(features, ActivePlugins(*kept))

    def _of(self, point: str) -> list[Plugin]:
        """The plugins of an extension point, in the profile's order for it."""
        names = self.profile.points.get(point)
        if names is None:
            return list(self._extending[point])
        by_name = {plugin.name: plugin for plugin in self._extending[point]}
        return [by_name[name] for name in names if name in by_name]

    def signature(self, pod: PodInfo) -> Hashable | None:
        """Return the key under which Pods share masks and scores; None if this Pod cannot share them. O(plugins)."""
        parts: list[Hashable] = [self.features(pod)]
        for plugin in self.plugins_for(pod).signing:
            parts.append(plugin.signature(pod))
            if parts[-1] is UNSIGNABLE:
                return None
        return tuple(parts)

    def gate(self, pod: PodInfo) -> tuple[str, str] | None:
        """(plugin, message) of the first plugin that keeps the Pod out of the queue, or None."""
        spec = pod.facts.spec
        for plugin in self.pre_enqueue:
            if plugin.gated_by and plugin.gated_by not in spec:
                continue
            message = plugin.pre_enqueue(pod)
            if message is not None:
                return plugin.name, message
        return None

    def _after(self, pod: PodInfo) -> ActivePlugins:
        """Return the Reserve, Permit and PreBind plugins for a Pod. At these points only its own spec decides which apply."""
        return self._active.get(pod.facts.features) or self._find_active(pod.facts.features)

    def acts_after(self, pod: PodInfo) -> bool:
        """Whether Reserve, Permit or PreBind have anything to do for this Pod. O(plugins that have these)."""
        for plugin in self._after(pod).after:  # noqa: SIM110 - twice as fast as a generator, and it runs for every Pod
            if plugin.concerns(pod):
                return True
        return False

    def only_row(self, pod: PodInfo) -> int:
        """If PreFilter leaves one node and all filters pass there, return its row; else -1. O(plugins)."""
        states: dict[str, Any] = {}
        names: frozenset[str] | None = None
        active = self.plugins_for(pod)
        for plugin in active.pre_filter:
            outcome = plugin.pre_filter(pod)
            if isinstance(outcome, Rejection):
                return -1
            if isinstance(outcome, Prepared):
                states[plugin.name] = outcome.state
                if outcome.node_names is not None:
                    names = outcome.node_names if names is None else names & outcome.node_names
            else:
                states[plugin.name] = outcome
        row = self.table.find(next(iter(names))) if names is not None and len(names) == 1 else -1
        if row < 0 or self.extenders:
            return -1
        for plugin in active.filter:
            state = states.get(plugin.name)
            if isinstance(state, Skip):
                continue
            if self._code(plugin, state, row):
                return -1
        return row

    def _code(self, plugin: Plugin, state: Any, row: int) -> int:
        """Return a filter's result code for one row."""
        kernel = plugin.filter_kernel(state) if plugin.filter_scope is Scope.ROW else None
        if kernel is not None:
            return kernel.at(row)
        # A custom plugin may have no scalar method, and those that count Pods in domains walk the whole cluster.
        if type(plugin).filter_row is Plugin.filter_row or plugin.filter_scope is Scope.CLUSTER:
            return int(plugin.filter(state, np.array([row], np.int64))[0])
        return plugin.filter_row(state, row)

    # ---- after the choice ----------------------------------------------------------------------------------------------------

    def binding_hooks(self) -> BindingHooks:
        """Return which steps of the binding cycle need Python."""
        reserves_gpus = any(type(plugin) is GpuDevices for plugin in self.reserve)
        has_plugins = any(type(plugin) is not GpuDevices for plugin in self.plugins_with(0).after)
        binders = {type(plugin) for plugin in self.bind} - {GpuDevices}
        binds_itself = bool(self.post_bind or self.extenders) or binders != {DefaultBinder}
        return BindingHooks(self, self.table.gpus if reserves_gpus else None, has_plugins, binds_itself)

    def run_reserve(self, pod: PodInfo, row: int) -> tuple[str, Rejection] | None:
        """Run Reserve. If a plugin rejects the Pod, run Unreserve and return (plugin, rejection)."""
        for plugin in self._after(pod).reserve:
            rejection = plugin.reserve(pod, row)
            if rejection is not None:
                self.run_unreserve(pod, row)
                return plugin.name, rejection
        return None

    def repeat_reserve(self, pod: PodInfo) -> None:
        """Rebuild the plugins' state for a Pod that passed Reserve earlier. It keeps its node, so rejections are ignored."""
        for plugin in self._after(pod).reserve:
            plugin.reserve(pod, pod.row)

    def run_unreserve(self, pod: PodInfo, row: int) -> None:
        """Run Unreserve, in reverse order."""
        for plugin in reversed(self._after(pod).reserve):
            plugin.unreserve(pod, row)

    def run_permit(self, pod: PodInfo, row: int, now_ns: int) -> tuple[str, Rejection] | dict[str, int]:
        """Run Permit. Return the first (plugin, rejection), or else the deadline of each plugin that holds the Pod."""
        waits: dict[str, int] = {}
        for plugin in self.permit:
            outcome = plugin.permit(pod, row)
            if isinstance(outcome, Wait):
                waits[plugin.name] = now_ns + min(outcome.timeout_ns, PERMIT_TIMEOUT_NS_MAX)
            elif outcome is not None:
                return plugin.name, outcome
        return waits

    def run_pre_bind(self, pod: PodInfo, row: int) -> Generator[Any, Any, tuple[str, Rejection] | None] | None:
        """Return the PreBind steps of all plugins in sequence, or None if there are none."""
        work = [(plugin.name, steps) for plugin in self._after(pod).pre_bind if (steps := plugin.pre_bind(pod, row)) is not None]
        return _in_turn(work) if work else None

    def run_bind(self, pod: PodInfo, row: int) -> tuple[str, Request]:
        """(plugin, request) of the first plugin that binds the Pod. Raises AssertionError when none does."""
        for plugin in self.bind:
            request = plugin.bind(pod, row)
            if request is not None:
                return plugin.name, request
        raise AssertionError(f"profile {self.profile.scheduler_name!r}: no bind plugin binds pod {pod.key}")

    def bind_by_extender(self, pod: PodInfo, node_name: str) -> str | None:
        """Let the first interested extender bind the Pod. Return "" on success, the error on failure, and None without one."""
        outcomes = (extender.bind_by_itself(pod, node_name) for extender in self.extenders)
        return next((outcome for outcome in outcomes if outcome is not None), None)

    def run_post_bind(self, pod: PodInfo, row: int) -> None:
        """Run PostBind."""
        for plugin in self.post_bind:
            plugin.post_bind(pod, row)

    def hints(self) -> dict[ClusterEvent, list[tuple[str, Hint]]]:
        """Event -> (plugin, hint) of every plugin that registered for it, in plugin order."""
        found: dict[ClusterEvent, list[tuple[str, Hint]]] = {}
        for plugin in self.plugins:
            for event, hint in plugin.events().items():
                found.setdefault(event, []).append((plugin.name, hint))
        return found


def _in_turn(work: list[tuple[str, Steps]]) -> Generator[Any, Any, tuple[str, Rejection] | None]:
    """Chain the steps of several plugins, stopping at the first rejection."""
    for name, steps in work:
        rejection = yield from steps
        if rejection is not None:
            return name, rejection
    return None
