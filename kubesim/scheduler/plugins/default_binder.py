"""The scheduler's DefaultBinder plugin, which binds a Pod to its chosen node with a POST to pods/NAME/binding.

Upstream: plugins/defaultbinder/default_binder.go.
"""

from kubesim.apiserver.requests import Request, bind
from kubesim.scheduler.framework.contract import Plugin
from kubesim.scheduler.state import PodInfo


class DefaultBinder(Plugin):
    """Binds a Pod through the ``binding`` subresource."""

    name = "DefaultBinder"
    extends = frozenset({"bind"})  # the extension points that the plugin implements

    def bind(self, pod: PodInfo, row: int) -> Request | None:
        """Return the request that binds the Pod to the node at index ``row`` of the scheduler's node table."""
        return bind(pod.namespace, pod.name, pod.uid, self.table.names[row] or "").trusted()


PLUGIN = DefaultBinder
