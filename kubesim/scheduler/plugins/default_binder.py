"""DefaultBinder: POST pods/NAME/binding.

Upstream: plugins/defaultbinder/default_binder.go.
"""

from kubesim.apiserver.requests import Request, bind
from kubesim.scheduler.framework.contract import Plugin
from kubesim.scheduler.state.pod_facts import PodInfo


class DefaultBinder(Plugin):
    """Binds a Pod through the ``binding`` subresource."""

    name = "DefaultBinder"
    extends = frozenset({"bind"})

    def bind(self, pod: PodInfo, row: int) -> Request | None:
        return bind(pod.namespace, pod.name, pod.uid, self.table.names[row] or "")


PLUGIN = DefaultBinder
