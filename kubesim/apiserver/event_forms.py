"""Events of kubesim's own components: half of all writes of a cluster, written without a request for each.

A recorder opens a form for a namespace (``_core/forms.pyx``) and fills it in for each Event. That is the same as a create of the whole
Event where nobody else has a say: no webhook or policy, no managed fields, an admission that is remembered, a lease that serves for one
more. In any other case nothing is done; the recorder sends the request then, whose verb is the twin of this.

Components on other hosts gather what they have filled in, and send it as one request (``verbs/file.py``).
"""

from typing import TYPE_CHECKING

from kubesim._core.support.forms import Form, Office
from kubesim.apiserver.requests import NO_OPTIONS, Request
from kubesim.etcd.local import LocalEtcd
from kubesim.types import Object

if TYPE_CHECKING:
    from kubesim.apiserver.server import ApiServer, Audit

EVENTS = "events"


class EventForms(Office):
    """The office for Events of a server. Only where etcd is in the same process it is a desk, too."""

    __slots__ = ("_server",)

    def __init__(self, server: "ApiServer") -> None:
        kernel, leases = server.kernel, server.etcd.state.leases if isinstance(server.etcd, LocalEtcd) else None
        super().__init__(
            EVENTS, server.registry.resource(EVENTS).prefix, server.store, kernel.trace, server.uid_stream, kernel, server.event_leases,
            leases, server.compactor, server.audit,
        )  # fmt: skip
        self._server = server

    def admits(self, form: Form) -> bool:
        """Whether nobody but the server has a say, and the namespace takes Events, as far as is remembered since a policy changed last."""
        server = self._server
        if server.fields.is_on or server.dynamic.is_on or server.debug:
            return False
        return server.admission.known(EVENTS, form.namespace, {}) is not None

    def told(self, follower: "Audit", form: Form, name: str, obj: Object, revision: int) -> None:
        """Tell an audit function of an Event as if it had been sent."""
        follower(self._server.kernel.now_ns, Request("create", EVENTS, form.namespace, name, obj, "", NO_OPTIONS, form.user), obj, revision)
