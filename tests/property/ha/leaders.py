"""Checks the schedulers and controller managers, from their messages and their Leases."""

from kubesim.client.leader_election import LEASES
from kubesim.kernel.time import SECOND, parse_time

MANAGER = "kube-controller-manager"
COMPONENTS = (MANAGER, "kube-scheduler")
LEADERSHIP_NS_MAX = 15 * SECOND  # after the last renewal was sent: the timeout of its request, and the renew deadline


class LeaderChecks:
    def __init__(self, plane, history, halted_addresses):
        self.plane = plane
        self.history = history
        self.halted_addresses = halted_addresses
        self.candidates = {f"{each.host_name}/{each.name}": each for each in plane.candidates}
        self.electors = {}  # by identity
        self.links = {}  # by (address, number of a connection)
        self.deposed_until_ns = {}  # by elector: until then it may lead although an administrator has taken its Lease
        plane.observers.append(self._on_reconcile)

    def observe(self, source, destination, message):
        """Only a leader asks for anything but its Lease. It follows the wiring, and cannot be mistaken for an earlier process."""
        candidate = self.candidates.get(source)
        if candidate is None or message[0] != "c":
            return
        _, connection, (_, frames) = message
        assert source not in self.halted_addresses, f"{source} acts while it is halted"
        own_apiserver = f"{candidate.host_name}/kube-apiserver"
        assert destination == (own_apiserver if self.plane.config.local_apiserver else self.plane.address.holder), source
        assert candidate.elector is not None, f"{source} acts after it has ended"
        first_elector = self.electors.setdefault(candidate.elector.identity, candidate.elector)
        assert first_elector is candidate.elector, f"{source} has the identity of an earlier process"
        first_link = self.links.setdefault((source, connection), candidate.link)
        assert first_link is candidate.link, f"{source} uses the connection number of an earlier process"
        if any(frame[0] == "request" and frame[2].resource != LEASES for frame in frames):
            assert candidate.is_leader, f"{source} acts without leading"
            self.check_leases()

    def check_leases(self):
        for name in COMPONENTS:
            now_ns = self.plane.kernel.now_ns
            leaders = [each for each in self._leaders_of(name) if self.deposed_until_ns.get(each.elector, 0) < now_ns]
            assert len(leaders) <= 1, f"{name} leads on {[each.host_name for each in leaders]}"
            if leaders and self.plane.store.revision >= self.history.revision:  # the most current member may be down
                lease = self.plane.apiserver.peek(LEASES, "kube-system", name)["spec"]
                assert lease["holderIdentity"] == leaders[0].elector.identity
                assert 0 <= now_ns - parse_time(lease["renewTime"]) <= LEADERSHIP_NS_MAX, f"{name} did not step down"

    def _leaders_of(self, name):
        return [each for each in self.plane.candidates if each.name == name and each.is_leader]

    def _on_reconcile(self, time_ns, controller, resource, key):
        assert self._leaders_of(MANAGER), f"{controller} reconciles {key}, although no controller manager leads"
        assert self.plane.controllers.informers.revision_of("pods"), f"{controller} reconciles {key} before the Pods are listed"
