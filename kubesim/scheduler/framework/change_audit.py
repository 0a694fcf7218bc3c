"""Warn of a custom plugin that changes the Pods that it is shown.

Pods share their parts with each other and with the apiserver, and a copy for each call would cost more than most plugins do. So a few calls
are audited, often at first and then ever more rarely: the Pods are compared before and after.
"""

import warnings
from collections.abc import Callable
from typing import Any

from kubesim.api.plain import copy
from kubesim.scheduler.framework.cache_audit import audit_schedule
from kubesim.scheduler.framework.contract import Plugin
from kubesim.scheduler.framework.pod_reads import View
from kubesim.scheduler.state import PodInfo
from kubesim.types import Object

GAP_DIVISOR = 2
NEIGHBOURS_MAX = 2  # the latest Pods of a node that are compared


class ChangeAudit:
    """The audits of one plugin. ``warning`` is "" until one fails."""

    def __init__(self, plugin: Plugin) -> None:
        self._plugin = plugin
        self.warning = ""

    def wrap(self, name: str, method: Callable[..., Any]) -> Callable[..., Any]:
        """Return a method with audits. Its first argument is a ``PodInfo``, or the state of a ``ScalarPlugin``."""
        schedule = audit_schedule(GAP_DIVISOR)

        def audited(*arguments: Any, **named: Any) -> Any:
            if not next(schedule) or self.warning or not arguments:
                return method(*arguments, **named)
            pods = self._shown_pods(arguments[0])
            before = copy(pods)
            result = method(*arguments, **named)
            if pods != before:
                self._warn(name)
            return result

        return audited

    def _shown_pods(self, argument: Any) -> list[Object]:
        """Return the Pod of a call, and for a ``ScalarPlugin`` some of the ``node.pods`` that have changed last."""
        if isinstance(argument, PodInfo):
            return [argument.obj]
        pods = [argument.value] if isinstance(argument, View) else []
        table = self._plugin.table
        for row in table.pod_log.since(table.pod_log.end - 1) or ():
            neighbours = list(table.pods[row].values())
            pods += [each.obj for each in neighbours[-NEIGHBOURS_MAX:]]
        return pods

    def _warn(self, name: str) -> None:
        self.warning = (
            f"the plugin {self._plugin.name}: {name} changed a Pod. Pods are read-only and share their parts, so others may have changed "
            "too, and decisions may be wrong. Change a `copy.deepcopy` of it instead"
        )
        warnings.warn(self.warning, RuntimeWarning, stacklevel=1)
