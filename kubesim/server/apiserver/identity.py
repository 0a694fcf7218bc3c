"""The apiserver's identity Lease in kube-system, renewed every ten seconds.

The renewals also advance the resourceVersion of an idle cluster.

Upstream: start-kube-apiserver-identity-lease-controller in pkg/controlplane/apiserver/server.go.
"""

import base64
import hashlib

from kubesim.apiserver.requests import Request
from kubesim.apiserver.server import ApiServer
from kubesim.kernel.loop import PRIORITY_BACKGROUND
from kubesim.kernel.time import SECOND, format_micro_time
from kubesim.types import Object

RESOURCE, NAMESPACE = "leases.coordination.k8s.io", "kube-system"
DURATION_SECONDS = 3600
RENEW_NS = 10 * SECOND


class IdentityLease:
    """The identity Lease of one server. The first call of ``renew`` creates it and starts the periodic renewal."""

    def __init__(self, server: ApiServer, host: str, user: str) -> None:
        self._server, self._host, self._user = server, host, user
        digest = base64.b32encode(hashlib.sha256(host.encode()).digest()[:16]).decode().rstrip("=").lower()
        self.name = f"apiserver-{digest}"
        self._holder = f"{self.name}_{server.uid_stream.uuid()}"

    def renew(self) -> None:
        """Write the Lease and schedule the next renewal in ten seconds."""
        self._server.kernel.after(RENEW_NS, self.renew, priority=PRIORITY_BACKGROUND)  # a background timer, which idle detection ignores
        old = self._server.peek(RESOURCE, NAMESPACE, self.name)
        now = format_micro_time(self._server.kernel.now_ns)
        spec = {"holderIdentity": self._holder, "leaseDurationSeconds": DURATION_SECONDS, "renewTime": now}
        labels = {"apiserver.kubernetes.io/identity": "kube-apiserver", "kubernetes.io/hostname": self._host}
        lease: Object = {"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "spec": spec}
        if old is None:
            lease["metadata"] = {"name": self.name, "namespace": NAMESPACE, "labels": labels}
            self._send(Request("create", RESOURCE, NAMESPACE, self.name, lease, user=self._user))
        else:
            self._send(Request("update", RESOURCE, NAMESPACE, self.name, {**old, "spec": spec}, user=self._user))

    def _send(self, request: Request) -> None:
        # The namespace may be deleted, or an admission policy may deny the write. The next renewal retries.
        self._server.submit(request, lambda outcome: None)
