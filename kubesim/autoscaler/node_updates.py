"""Writes an autoscaler's taints and cordons to the Nodes of a cluster.

An autoscaler uncordons a node, or removes its taint, only once. If that write were lost, the node would stay empty while Pods wait for it.
So these writes, which *release* the node, are retried until they are stored. A refused taint or cordon is not retried, and the drain goes
on without it.
"""

from collections.abc import Sequence
from functools import partial
from typing import NamedTuple

from kubesim.api.errors import ApiError
from kubesim.apiserver.requests import get, patch
from kubesim.autoscaler.environment import with_taints
from kubesim.client.contract import Link
from kubesim.kernel.loop import PRIORITY_BACKGROUND
from kubesim.kernel.time import SECOND
from kubesim.kubelet.kubelets import Kubelets
from kubesim.scheduler.state import UNSCHEDULABLE_TAINT
from kubesim.types import Object

RETRY_NS = 10 * SECOND


class NodeUpdate(NamedTuple):
    """Taints to add, the keys of those to remove, and the new ``spec.unschedulable``, which None leaves as it is."""

    add: Sequence[Object] = ()
    remove: Sequence[str] = ()
    cordoned: bool | None = None

    def after(self, earlier: "NodeUpdate") -> "NodeUpdate":
        """Combine ``earlier`` and then this update into one. ``earlier`` must add no taint."""
        cordoned = earlier.cordoned if self.cordoned is None else self.cordoned
        return NodeUpdate(self.add, list(dict.fromkeys([*earlier.remove, *self.remove])), cordoned)

    def releasing_part(self) -> "NodeUpdate":
        """The part of this update that releases the node: its uncordon, and the taints that it removes for good."""
        added_keys = {taint["key"] for taint in self.add}
        removed_keys = [key for key in self.remove if key not in added_keys]
        return NodeUpdate((), removed_keys, False if self.cordoned is False else None)

    def spec_patch(self, spec: Object) -> Object:
        """The merge patch for a Node's spec, in which None removes a field."""
        removed_keys = [*self.remove, UNSCHEDULABLE_TAINT[0]] if self.cordoned is False else self.remove
        fields: Object = {"taints": with_taints(spec, self.add, removed_keys) or None}
        if self.cordoned is not None:
            fields["unschedulable"] = self.cordoned or None
        return fields

    def changes(self, spec: Object) -> bool:
        """Whether this update would change a Node's spec."""
        return any(value != (spec.get(name) or None) for name, value in self.spec_patch(spec).items())


class NodeUpdates:
    """Sends updates through the API client ``link``. ``kubelets`` tells which machines still exist."""

    def __init__(self, link: Link, kubelets: Kubelets) -> None:
        self._link = link
        self._kubelets = kubelets
        self._pending_releases: dict[str, NodeUpdate] = {}  # by node: the release that is not stored yet

    def send(self, name: str, update: NodeUpdate) -> None:
        """Read a Node, and patch it. The patch includes any earlier release of that node that is not stored yet."""
        if name in self._pending_releases:
            update = update.after(self._pending_releases.pop(name))
        agent = self._kubelets.nodes.get(name)
        is_registering = agent is not None and "uid" not in agent.node["metadata"]  # its Node does not exist yet, but will
        self._link.send(get("nodes", "", name), partial(self._on_read, name, update, is_registering))

    def _on_read(self, name: str, update: NodeUpdate, is_registering: bool, stored: Object | ApiError) -> None:
        if not isinstance(stored, ApiError):
            body = {"metadata": {"resourceVersion": stored["metadata"]["resourceVersion"]}, "spec": update.spec_patch(stored["spec"])}
            self._link.send(patch("nodes", "", name, body), partial(self._on_patched, name, update, stored["spec"]))
        elif stored.reason != "NotFound" or is_registering:
            self._retry_later(name, update.releasing_part())

    def _on_patched(self, name: str, update: NodeUpdate, old_spec: Object, outcome: Object | ApiError) -> None:
        if not isinstance(outcome, ApiError):
            return
        if outcome.code == 409:
            self.send(name, update)
        elif update.releasing_part().changes(old_spec):
            self._retry_later(name, update.releasing_part())

    def _retry_later(self, name: str, update: NodeUpdate) -> None:
        if update.remove or update.cordoned is False:
            self._pending_releases[name] = update.after(self._pending_releases.get(name, NodeUpdate()))
            kubelets = self._kubelets
            due_ns = kubelets.kernel.now_ns + RETRY_NS
            kubelets.kernel.at(due_ns, self._retry, name, priority=PRIORITY_BACKGROUND)
            kubelets.node_retry_ns = max(kubelets.node_retry_ns, due_ns)

    def _retry(self, name: str) -> None:
        if name not in self._kubelets.nodes:
            self._pending_releases.pop(name, None)
        elif name in self._pending_releases:
            self.send(name, NodeUpdate())
