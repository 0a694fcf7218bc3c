"""The plugin instances of one scheduler profile, ordered by extension point, and the methods that run them.

Two optimizations are not in upstream's pkg/scheduler/framework/runtime/framework.go:

- Plugins that cannot affect a Pod are not called. A Pod's *features* are bit flags for what it uses, and each built-in plugin declares the
  ``feature`` that it needs. For example, NodePorts runs only for Pods with host ports.
- A Pod's *signature* is the parts of it that the plugins read. Pods with equal signatures share cached filter and score results.
"""

from collections import defaultdict
from collections.abc import Generator, Hashable, Mapping, Sequence
from copy import copy
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple

import numpy as np

from kubesim._core.scheduler.assumptions import BindingHooks
from kubesim._core.scheduler.attempt import Attempt, is_users_plugin
from kubesim._core.scheduler.row_results import RowResults
from kubesim.apiserver.requests import Request
from kubesim.kernel.time import MINUTE
from kubesim.scheduler.config.profile import Profile
from kubesim.scheduler.framework.contract import (
    NODE_ADD,
    NODE_TAINT,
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
    always,
)
from kubesim.scheduler.framework.extender import RETRY_EVENTS, ExtenderClient
from kubesim.scheduler.framework.missing_state import FILTER_ERRORS, SCORE_ERRORS, MissingState, with_missing_state_errors
from kubesim.scheduler.framework.plugin_checks import PluginChecks
from kubesim.scheduler.framework.plugin_objects import PluginHandles, PluginObjects, add_to_signature
from kubesim.scheduler.framework.score_function import Score, ScoreFunction
from kubesim.scheduler.plugins import registry
from kubesim.scheduler.plugins.default_binder import DefaultBinder
from kubesim.scheduler.plugins.gpu_devices import GpuDevices
from kubesim.scheduler.runtime.gang_topology import GangTopology
from kubesim.scheduler.runtime.node_verdicts import NodeVerdictCache
from kubesim.scheduler.runtime.user_code import UserCode, lacks_unreserve
from kubesim.scheduler.state import DEVICES, IMAGES, NODE_NAME, POD_TERMS, SPREAD, PodInfo

if TYPE_CHECKING:
    from kubesim._core.scheduler.score_step import ScoreStep
    from kubesim.scheduler.runtime.answers import Answers

SCORE_WEIGHT_MAX = 2**31 - 1
PERMIT_TIMEOUT_NS_MAX = 15 * MINUTE


class ActivePlugins(NamedTuple):
    """The plugins that may apply to Pods with one set of features, by extension point."""

    pre_filter: list[Plugin]
    filter: list[Plugin]
    score: list[Plugin]
    with_signature: list[Plugin]  # those that override ``Plugin.signature``, or whose checks may
    after_selection: list[Plugin]  # those that implement Reserve, Permit or PreBind
    reserve: list[Plugin]
    pre_bind: list[Plugin]


class Framework:
    """The plugins of one profile.

    ``handle`` gives the plugins access to the scheduler's state: the node table, and the other API objects. The argument ``plugins`` adds
    custom classes, by name, to the built-in ones. These get their handles from ``custom_handles``, which all profiles share.
    A user's ``score`` replaces all Score plugins, and ``score_step`` runs it. Without one, that attribute is None.
    ``answers`` notes what the users' code says, if decisions are kept.
    """

    answers: "Answers | None" = None

    def __init__(
        self,
        profile: Profile,
        handle: Handle,
        plugins: Mapping[str, type[Plugin]] | None = None,
        extenders: Sequence[ExtenderClient] = (),
        custom_handles: PluginHandles | None = None,
        score: Score | None = None,
    ) -> None:
        built_in = registry()
        self.handle = handle
        self.table = handle.table
        self.objects = handle.objects
        self.profile = profile
        self._release = handle.release
        self._custom_handles = custom_handles or PluginHandles(handle)
        self.plugins: list[Plugin] = []
        self.weights: dict[str, int] = {}  # the score weights, by plugin name
        self.plugin_objects: dict[str, PluginObjects] = {}  # the ``objects`` of each user's plugin, by its name
        self._by_extension_point: defaultdict[str, list[Plugin]] = defaultdict(list)
        self._create_plugins({**built_in, **(plugins or {})}, handle)

        # The plugins of each extension point.
        self.queue_sort = next(iter(self._plugins_at("queueSort")), None)
        self.pre_enqueue = self._plugins_at("preEnqueue")
        self.pre_filter = self._plugins_at("preFilter")
        # As upstream, some plugins fail at Filter or Score if the profile has disabled their PreFilter or PreScore.
        self.filter = with_missing_state_errors(self._plugins_at("filter"), self.pre_filter, FILTER_ERRORS)
        # The remaining filters work without being enabled at PreFilter. They still need the state that it computes, so run it for them.
        self.pre_filter += [plugin for plugin in self.filter if "preFilter" in plugin.extends and plugin not in self.pre_filter]
        self.post_filter = self._plugins_at("postFilter")
        self.pre_score = self._plugins_at("preScore")
        self.score = with_missing_state_errors(self._plugins_at("score"), self.pre_score, SCORE_ERRORS)
        if score is not None:
            self.pre_score = []
            self.score = []
        self.reserve = self._plugins_at("reserve")
        self.permit = self._plugins_at("permit")
        self.pre_bind = self._plugins_at("preBind")
        self.bind = self._plugins_at("bind")
        self.post_bind = self._plugins_at("postBind")

        # Caches. ``verdicts`` is for the filters and scores that read only the Node object, and ``row_results`` for any plugin.
        self.row_results = RowResults(handle.table, Scope, UNSIGNABLE)
        self.verdicts = NodeVerdictCache(handle.table, self.filter, {plugin: self.weights[plugin.name] for plugin in self.score})
        self._active_by_features: dict[int, ActivePlugins] = {}

        self.extenders = list(extenders)
        not_built_in = [plugin for plugin in self.plugins if type(plugin) is not built_in.get(plugin.name)]  # nor is a subclass built in
        self.user_code = UserCode(not_built_in, self.pre_filter + self.filter, self.score, self.reserve, extenders, score is not None)
        self.score_step: ScoreStep | None = None
        if score is not None:
            self.score_step = _new_score_step(score, handle, self.user_code)
        self.compares_nodes = bool(self.score) or score is not None
        self.attempt = Attempt()
        self.has_custom_gate = any(plugin in not_built_in for plugin in self.pre_enqueue)
        self.gpu_devices = next((plugin for plugin in self.filter if type(plugin) is GpuDevices), None)
        self.gang_topology = next((plugin for plugin in self.filter if isinstance(plugin, GangTopology)), None)
        if self.gang_topology is not None:
            self.gang_topology.other_filters = [plugin for plugin in self.filter if plugin is not self.gang_topology]

    def _create_plugins(self, classes_by_name: Mapping[str, type[Plugin]], handle: Handle) -> None:
        """Instantiate the plugins that the profile enables, and index them by extension point. Raises ValueError for a bad profile."""
        profile = self.profile
        for config in profile.plugins:
            if config.name not in classes_by_name:
                raise ValueError(f"profile {profile.scheduler_name!r}: there is no plugin {config.name!r}")
            if config.name in self.weights:
                raise ValueError(f"profile {profile.scheduler_name!r}: plugin {config.name!r} is enabled twice")
            if not 0 <= config.weight <= SCORE_WEIGHT_MAX:
                raise ValueError(f"profile {profile.scheduler_name!r}: weight {config.weight} of plugin {config.name!r} is out of range")
            self.weights[config.name] = config.weight or 1
            plugin_class = classes_by_name[config.name]
            if plugin_class.__module__.startswith("kubesim."):
                self.plugins.append(plugin_class(config.arguments, handle))
            else:
                self.plugins.append(self._create_users_plugin(plugin_class, config.arguments))
        for plugin in self.plugins:
            for point in plugin.extends:
                self._by_extension_point[point].append(plugin)

    def _create_users_plugin(self, plugin_class: type[Plugin], arguments: Mapping[str, Any]) -> Plugin:
        handle, objects = self._custom_handles.handle_for(plugin_class)
        plugin = plugin_class(arguments, handle)
        plugin.checks = PluginChecks(plugin)  # validates what the plugin's methods return
        objects.add_changes_to_signature(plugin)
        handle._clock.when_read(partial(add_to_signature, plugin, handle._clock.version))
        self.plugin_objects[plugin.name] = objects
        return plugin

    def without_users_code(self) -> "Framework":
        """Return a view of this profile that filters and scores only with kubesim's own plugins."""
        view = copy(self)
        view.pre_filter = [plugin for plugin in self.pre_filter if not is_users_plugin(plugin)]
        view.filter = [plugin for plugin in self.filter if not is_users_plugin(plugin)]
        view.score = [plugin for plugin in self.score if not is_users_plugin(plugin)]
        view.score_step = None
        view.extenders = []
        view._active_by_features = {}
        return view

    def features(self, pod: PodInfo) -> int:
        """Return the feature bits of the Pod's spec, plus the bits of plugins that the state of the cluster makes relevant to every Pod."""
        features = pod.facts.features
        if pod.node_name:
            features |= NODE_NAME
        if self.table.index_of_pods.counts_by_term:  # other Pods have affinity terms, which may select this one
            features |= POD_TERMS
        # ``signature_version`` counts the changes to Namespaces, Services and Pod controllers. Unless it is 0, a Service or a controller
        # may exist that gives the Pod default spread constraints.
        if self.objects.signature_version:
            features |= SPREAD
        if self.table.rows.has_images:  # some node reports images, which ImageLocality scores
            features |= IMAGES
        return features

    def plugins_for(self, pod: PodInfo) -> ActivePlugins:
        """Return the plugins for a Pod, skipping built-in ones whose ``feature`` the Pod does not use."""
        return self.plugins_with(self.features(pod))

    def plugins_with(self, features: int) -> ActivePlugins:
        """Return the plugins for the Pods with these features."""
        return self._active_by_features.get(features) or self._find_active(features)

    def _find_active(self, features: int) -> ActivePlugins:
        """Select the plugins for the Pods with these features, and cache the result."""

        def applicable(plugins: list[Plugin]) -> list[Plugin]:
            """Keep the custom plugins, and the built-in ones that need no feature bit that the Pods lack."""
            missing_features = ~features
            return [plugin for plugin in plugins if not plugin.feature & missing_features or plugin in self.user_code.not_built_in]

        with_signature = [plugin for plugin in self.plugins if type(plugin).signature is not Plugin.signature or is_users_plugin(plugin)]
        after_selection = [plugin for plugin in self.plugins if plugin in self.reserve or plugin in self.permit or plugin in self.pre_bind]
        active = ActivePlugins(
            pre_filter=applicable(self.pre_filter),
            filter=applicable(self.filter),
            score=applicable(self.score),
            with_signature=applicable(with_signature),
            after_selection=applicable(after_selection),
            reserve=applicable(self.reserve),
            pre_bind=applicable(self.pre_bind),
        )
        self._active_by_features[features] = active
        return active

    def _plugins_at(self, point: str) -> list[Plugin]:
        """The plugins of an extension point, in the profile's order for it."""
        names = self.profile.points.get(point)
        if names is None:
            return list(self._by_extension_point[point])
        by_name = {plugin.name: plugin for plugin in self._by_extension_point[point]}
        return [by_name[name] for name in names if name in by_name]

    def signature(self, pod: PodInfo) -> Hashable | None:
        """Return the key under which Pods share filter and score results, or None if this Pod cannot share them. O(plugins)."""
        parts: list[Hashable] = [self.features(pod)]
        for plugin in self.plugins_for(pod).with_signature:
            parts.append(plugin.signature(pod))
            if parts[-1] is UNSIGNABLE:
                return None
        return tuple(parts)

    def built_in_filters(self, pod: PodInfo) -> list[Plugin]:
        """Return the filter plugins that apply to a Pod, without the custom ones and those that fail for lack of their PreFilter."""
        not_built_in = self.user_code.not_built_in
        return [plugin for plugin in self.plugins_for(pod).filter if plugin not in not_built_in and not isinstance(plugin, MissingState)]

    def gate(self, pod: PodInfo) -> tuple[str, str] | None:
        """Run PreEnqueue. Return (plugin name, message) of the first plugin that keeps the Pod out of the queue, or None."""
        facts = pod.facts
        if not (self.has_custom_gate or facts.gates or facts.group or facts.features & DEVICES):  # all that the built-in plugins check
            return None
        spec = facts.spec
        for plugin in self.pre_enqueue:
            if plugin.gated_by and plugin.gated_by not in spec:  # the Pod lacks the spec field that the plugin checks
                continue
            message = plugin.pre_enqueue(pod)
            if message is not None:
                return plugin.name, message
        return None

    def _plugins_for_binding(self, pod: PodInfo) -> ActivePlugins:
        """Return the Reserve, Permit and PreBind plugins for a Pod. At these points only its own spec decides which apply."""
        return self._active_by_features.get(pod.facts.features) or self._find_active(pod.facts.features)

    def has_post_selection_plugins(self, pod: PodInfo) -> bool:
        """Return whether any plugin acts on this Pod after its node is chosen: at Reserve, Permit or PreBind."""
        # This runs for every Pod, and a loop is twice as fast as any() over a generator.
        for plugin in self._plugins_for_binding(pod).after_selection:  # noqa: SIM110
            if plugin.concerns(pod):  # whether the plugin has work to do for this particular Pod
                return True
        return False

    def pinned_row(self, pod: PodInfo) -> int:
        """Return the row of the only node that PreFilter allows, if all filters pass there. Otherwise return -1.

        This is a shortcut for Pods that name their node, as those of a DaemonSet do. It costs O(plugins) instead of O(nodes).
        """
        states: dict[str, Any] = {}  # the results of PreFilter, by plugin name
        names: frozenset[str] | None = None  # the nodes that all plugins so far allow; None means all nodes
        active = self.plugins_for(pod)
        for plugin in active.pre_filter:
            outcome = self.attempt.pre_filter(plugin, pod)
            if isinstance(outcome, Rejection):
                return -1
            if isinstance(outcome, Prepared):
                states[plugin.name] = outcome.state
                if outcome.node_names is not None:
                    names = outcome.node_names if names is None else names & outcome.node_names
            else:
                states[plugin.name] = outcome
        if names is None or len(names) != 1:
            return -1
        (node_name,) = names
        row = self.table.find(node_name)
        if row < 0 or self.extenders:
            return -1
        for plugin in active.filter:
            state = states.get(plugin.name)
            if isinstance(state, Skip):
                continue
            if self._filter_code(plugin, state, row):
                return -1
        return row

    def _filter_code(self, plugin: Plugin, state: Any, row: int) -> int:
        """Return a filter's result code for one node, which is 0 if the node passes.

        The filter's scope says what it reads: with ``Scope.ROW`` one node and its Pods, and with ``Scope.CLUSTER`` anything.
        """
        compiled_filter = plugin.filter_kernel(state) if plugin.filter_scope is Scope.ROW else None
        if compiled_filter is not None:
            return compiled_filter.at(row)
        # A custom plugin may lack ``filter_row``, and that of a CLUSTER-scoped plugin, or for devices, may scan the whole cluster.
        if type(plugin).filter_row is Plugin.filter_row or plugin.filter_scope is Scope.CLUSTER or plugin.feature & DEVICES:
            return int(plugin.filter(state, np.array([row], np.int64))[0])
        return plugin.filter_row(state, row)

    # ---- after node selection ------------------------------------------------------------------------------------------------

    def binding_hooks(self) -> BindingHooks:
        """Return which parts of the binding cycle the compiled code must leave to this profile's Python plugins.

        The compiled code does the work of ``DefaultBinder`` and of ``GpuDevices``, the plugin that assigns individual GPUs.
        """
        reserves_gpus = any(type(plugin) is GpuDevices for plugin in self.reserve)
        always_active = self.plugins_with(features=0)  # the plugins that apply even to a Pod without any feature
        has_other_plugins_after_selection = any(type(plugin) is not GpuDevices for plugin in always_active.after_selection)
        binders = {type(plugin) for plugin in self.bind} - {GpuDevices}
        has_custom_binding = bool(self.post_bind or self.extenders) or binders != {DefaultBinder}
        gpus = self.table.gpus if reserves_gpus else None
        return BindingHooks(self, gpus, has_other_plugins_after_selection, has_custom_binding)

    def run_reserve(self, pod: PodInfo, row: int) -> tuple[str, Rejection] | None:
        """Run Reserve. If a plugin rejects the Pod, run Unreserve and return (plugin, rejection)."""
        for plugin in self._plugins_for_binding(pod).reserve:
            if self.user_code.skips.final_reserves and lacks_unreserve(plugin):
                self.user_code.skipped_reserves.add(plugin.name)
                continue
            try:
                rejection = plugin.reserve(pod, row)
            except Exception as error:
                self.user_code.explain_error(plugin, error)
                raise
            if rejection is not None:
                self.user_code.note_refusal(plugin)
                self.run_unreserve(pod, row)
                return plugin.name, rejection
        return None

    def repeat_reserve(self, pod: PodInfo) -> None:
        """Rebuild the plugins' state for a Pod that passed Reserve earlier. It keeps its node, so rejections are ignored."""
        for plugin in self._plugins_for_binding(pod).reserve:
            plugin.reserve(pod, pod.row)

    def run_unreserve(self, pod: PodInfo, row: int) -> None:
        """Run Unreserve, in reverse order. If a plugin raises an exception, the others still run."""
        errors = []
        for plugin in reversed(self._plugins_for_binding(pod).reserve):
            try:
                plugin.unreserve(pod, row)
            except Exception as error:
                errors.append(error)
        if errors:
            raise errors[0]

    def run_permit(self, pod: PodInfo, row: int, now_ns: int) -> tuple[str, Rejection] | dict[str, int]:
        """Run Permit. Return the first (plugin name, rejection), or else the deadline of each plugin that makes the Pod wait."""
        waits: dict[str, int] = {}
        for plugin in self.permit:
            outcome = plugin.permit(pod, row)
            if isinstance(outcome, Wait):
                waits[plugin.name] = now_ns + min(outcome.timeout_ns, PERMIT_TIMEOUT_NS_MAX)
            elif outcome is not None:
                return plugin.name, outcome
        return waits

    def run_pre_bind(self, pod: PodInfo, row: int) -> Generator[Any, Any, tuple[str, Rejection] | None] | None:
        """Return a generator that runs the PreBind work of all plugins in sequence, or None if no plugin has any."""
        work: list[tuple[str, Steps]] = []
        for plugin in self._plugins_for_binding(pod).pre_bind:
            steps = plugin.pre_bind(pod, row)  # a generator, or None if the plugin has nothing to do
            if steps is not None:
                work.append((plugin.name, steps))
        return _chain_pre_binds(work) if work else None

    def run_bind(self, pod: PodInfo, row: int) -> tuple[str, Request]:
        """Return the name of the first plugin that binds the Pod, and its API request. Raises AssertionError if none does."""
        for plugin in self.bind:
            request = plugin.bind(pod, row)
            if request is not None:
                return plugin.name, request
        raise AssertionError(f"profile {self.profile.scheduler_name!r}: no bind plugin binds pod {pod.key}")

    def bind_by_extender(self, pod: PodInfo, node_name: str) -> str | None:
        """Let the first interested extender bind the Pod. Return "" on success, the error on failure, or None if no extender binds."""
        outcomes = (extender.bind(pod, node_name) for extender in self.extenders)
        return next((outcome for outcome in outcomes if outcome is not None), None)

    def run_post_bind(self, pod: PodInfo, row: int) -> None:
        for plugin in self.post_bind:
            plugin.post_bind(pod, row)

    def hints(self) -> dict[ClusterEvent, list[tuple[str, Hint]]]:
        """Return the queueing hints for each cluster event, as (plugin name, hint) in plugin order."""
        found: dict[ClusterEvent, list[tuple[str, Hint]]] = {}
        for plugin in self.plugins:
            for event, hint in self.events_of(plugin).items():
                found.setdefault(event, []).append((plugin.name, hint))
        for extender in self.extenders:
            for event in RETRY_EVENTS:
                found.setdefault(event, []).append((extender.name, always))
        return found

    def events_of(self, plugin: Plugin) -> dict[ClusterEvent, Hint]:
        """Return the events that requeue the Pods which a plugin has rejected: its own, and those that the scheduler adds."""
        events = dict(plugin.events())
        objects = self.plugin_objects.get(plugin.name)
        if objects is not None:
            events = objects.events(events)
        # A new node has a taint until it is ready. So up to 1.36, a plugin that waits for a new node also waits for any change of taints.
        if NODE_ADD in events and not self._release.has("OnlyRegisteredEventsRequeue"):
            events.setdefault(NODE_TAINT, always)
        return events


def _chain_pre_binds(work: list[tuple[str, Steps]]) -> Generator[Any, Any, tuple[str, Rejection] | None]:
    """Chain the steps of several plugins, each with the name of its plugin. Stop at the first rejection."""
    for name, steps in work:
        result = None
        try:
            while True:
                result = yield name, steps.send(result)
        except StopIteration as end:
            if end.value is not None:
                return name, end.value
    return None


def _new_score_step(score: Score, handle: Handle, user_code: UserCode) -> "ScoreStep":
    from kubesim._core.scheduler.score_step import ScoreStep  # only a run with a ``score`` pays for this import

    return ScoreStep(ScoreFunction(score), handle.table, user_code)
