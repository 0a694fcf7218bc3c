"""Which calls can leave a trace in the users' plugins and extenders of a profile, and which of them each kind of dry run leaves out.

A filter or score is *stateful* if it may answer each call differently: it has ``Scope.CLUSTER``, shares no results between Pods, or is an
extender's or the option ``score``. Any other must be a pure function, since its results are cached. A Reserve is *final* if its plugin
has no Unreserve.
"""

from collections.abc import Collection, Sequence
from contextlib import ExitStack, suppress
from typing import NamedTuple

from kubesim._core.scheduler.attempt import is_users_plugin
from kubesim.scheduler.framework.contract import Plugin, Scope
from kubesim.scheduler.framework.extender import ExtenderClient


class Skips(NamedTuple):
    """The calls that are left out."""

    stateful_scores: bool = False
    post_filter: bool = False  # it includes preemption
    final_reserves: bool = False


NO_SKIPS = Skips()
# A dry run that asks whether one Pod fits. The scores have no part in the answer.
ONE_POD = Skips(stateful_scores=True, post_filter=True, final_reserves=True)
# A dry run whose nodes matter: those of a gang, where each Pod decides where the next fits, or those that the Pods will be bound to.
CHOOSING_NODES = Skips(post_filter=True, final_reserves=True)
# The same for a gang that will be bound without another Reserve.
RESERVING_NODES = Skips(post_filter=True)
# A dry run that asks which victims one Pod would need.
ONE_PREEMPTOR = Skips(stateful_scores=True, final_reserves=True)
# The same for a gang; also the binding of a gang whose final Reserves have run already.
FINAL_RESERVES = Skips(final_reserves=True)


class UserCode:
    """The users' code of one profile.

    Args:
        not_built_in: The profile's plugins that are not in the registry of built-in ones.
        filters: All of its plugins at PreFilter and Filter. ``scores`` and ``reserves`` are those of the other two points.
        extenders: The extenders of the configuration.
        has_score_function: Whether the option ``score`` replaces the Score plugins.

    Attributes:
        plugins: The plugins that a user has written. Only these have ``checks``, which validate what their methods return.
        not_built_in: Those, and kubesim's optional plugins, such as GpuDevices. No shortcut may assume what they read.
        may_run: Whether any of them, or an extender, takes part in a decision.
        has_scores: Whether a user's plugin, a score function or an extender scores nodes.
        has_cluster_filters: Whether a Pod on one node may change what a filter plugin says about another node.
        has_final_reserves: Whether any plugin has a final Reserve.
        has_refused: Whether a user's Reserve that also runs in dry runs has ever refused a node.
        skipped_reserves: The names of the plugins whose final Reserve a dry run has left out.
        skips: The calls that are left out now.
    """

    def __init__(
        self,
        not_built_in: list[Plugin],
        filters: list[Plugin],
        scores: list[Plugin],
        reserves: list[Plugin],
        extenders: Sequence[ExtenderClient],
        has_score_function: bool = False,
    ) -> None:
        self.plugins = [plugin for plugin in not_built_in if is_users_plugin(plugin)]
        self.not_built_in = not_built_in
        self.may_run = bool(not_built_in or extenders)
        self._filters = [plugin for plugin in filters if is_users_plugin(plugin)]
        self._scores = [plugin for plugin in scores if is_users_plugin(plugin)]
        # A function that is marked with ``per_node`` counts as stateful too, so that the mark changes no dry run.
        self._has_other_scores = has_score_function or any(extender.config.prioritize_verb for extender in extenders)
        self.has_scores = bool(self._scores) or self._has_other_scores
        self.has_cluster_filters = any(plugin.filter_scope is Scope.CLUSTER for plugin in self._filters)
        self.has_final_reserves = any(map(lacks_unreserve, reserves))
        self.has_refused = False
        self.skipped_reserves: set[str] = set()
        self._refusing_final_reserves: set[str] = set()
        self.skips = NO_SKIPS

    @property
    def has_stateful_filters(self) -> bool:
        """Whether any plugin's PreFilter or Filter is stateful."""
        return any(_is_stateful(plugin, plugin.filter_scope) for plugin in self._filters)

    @property
    def has_stateful_scores(self) -> bool:
        return self._has_other_scores or any(map(is_score_stateful, self._scores))

    def first_of(self, names: Collection[str]) -> str:
        """Return the first of some plugins' names that is a user's, or "" if none is."""
        return next((plugin.name for plugin in self.plugins if plugin.name in names), "")

    def note_refusal(self, plugin: Plugin) -> None:
        """Note that a plugin's Reserve has refused a node."""
        if lacks_unreserve(plugin):
            self._refusing_final_reserves.add(plugin.name)
        elif is_users_plugin(plugin):
            self.has_refused = True

    def explain_error(self, plugin: Plugin, error: Exception) -> None:
        """Add a remedy to an exception of a plugin's Reserve, if a dry run has left out a score that may store data for it."""
        if not (self.skips.stateful_scores and self._scores and is_users_plugin(plugin)):
            return
        with suppress(AttributeError):  # an exception that is a frozen dataclass takes no note
            error.add_note(
                f"plugin {plugin.name}: if reserve reads data that pre_score or score stores, prepare that data in pre_filter; "
                "this call was part of a dry run, which may call no score"
            )

    def all_warnings(self) -> list[str]:
        """Return a warning for each plugin whose refusals the dry runs could not see."""
        return [
            f"plugin {name}: define unreserve, even an empty one, so that dry runs call its reserve; "
            "it has refused Pods that they had let through, so jobs may have started in a different order"
            for name in sorted(self._refusing_final_reserves & self.skipped_reserves)
        ]

    def skipping(self, skips: Skips) -> ExitStack:
        """Leave out these calls within a ``with`` block. Such blocks do not nest."""
        self.skips = skips
        block = ExitStack()  # ``contextmanager`` sets an attribute of a passing exception, which fails for a frozen dataclass
        block.callback(setattr, self, "skips", NO_SKIPS)
        return block


def is_score_stateful(plugin: Plugin) -> bool:
    """Return whether this is a user's plugin with a stateful score."""
    return is_users_plugin(plugin) and _is_stateful(plugin, plugin.score_scope)


def lacks_unreserve(plugin: Plugin) -> bool:
    """Return whether this is a user's plugin without Unreserve, in its class or as an attribute of the instance."""
    return is_users_plugin(plugin) and type(plugin).unreserve is Plugin.unreserve and "unreserve" not in vars(plugin)


def _is_stateful(plugin: Plugin, scope: Scope) -> bool:
    return scope is Scope.CLUSTER or not plugin.checks.audit.shares_results
