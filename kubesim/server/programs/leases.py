"""Tracks the leader election Leases of an external program, so that it can lead again at once after a crash."""

from kubesim.api import meta
from kubesim.apiserver.requests import Request
from kubesim.cluster.plane.control_plane import ControlPlane
from kubesim.cluster.programs.progress import LEASES
from kubesim.types import Object


class HeldLeases:
    """The Leases that a program holds.

    After a restart, the program would wait until its former Lease expires, usually for 15 s. By then kubesim would have stopped waiting for
    it, and any faults that follow the restart would be over. So the Lease is released, which is safe because the former holder is dead.
    A Lease that the program has written but never renewed is only data, such as the name of a database's primary, and stays as it is.
    """

    def __init__(self, plane: ControlPlane) -> None:
        self._plane = plane
        self._written: dict[tuple[str, str], Object] = {}  # (namespace, name) -> the Lease as the program last wrote it
        self._renewed: dict[tuple[str, str], str] = {}  # (namespace, name) -> the holderIdentity for which it last renewed the Lease

    def on_write(self, lease: Object) -> None:
        """Record a Lease that the program has written."""
        key = (meta.namespace_of(lease), meta.name_of(lease))
        earlier = self._written.get(key, {})
        self._written[key] = lease
        if _holder(earlier) == _holder(lease) and _renew_time(earlier) != _renew_time(lease):
            self._renewed[key] = _holder(lease)

    def holds(self, namespace: str, name: str) -> bool:
        return (namespace, name) in self._written

    def release(self) -> None:
        """Clear the holder of each renewed Lease, unless another candidate has acquired it meanwhile."""
        holders = self._renewed
        self._renewed = {}
        self._written = {}
        for (namespace, name), holder in holders.items():
            if holder and _holder(self._plane.apiserver.peek(LEASES, namespace, name) or {}) == holder:
                patch = {"spec": {"holderIdentity": ""}}
                options = {"patchType": "merge", "skipsWebhooks": True}
                # The write is attributed to the user "fault", like the other writes of fault injection.
                self._plane.send(Request("patch", LEASES, namespace, name, patch, options=options, user="fault"))


def _holder(lease: Object) -> str:
    return str((lease.get("spec") or {}).get("holderIdentity") or "")


def _renew_time(lease: Object) -> object:
    return (lease.get("spec") or {}).get("renewTime")
