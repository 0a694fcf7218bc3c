"""Leader election keeps client-go's times, while requests and responses are delayed and lost, and candidates crash.

An administrator also deletes and edits the Lease.

1. There is at most one leader, except that one from which the administrator has taken the Lease acts until its renew deadline.
2. A candidate takes another's Lease exactly if it has seen the Lease unchanged for its ``leaseDurationSeconds``. So does a leader.
3. A leader steps down exactly at the renew deadline after its last successful renewal, or when that renewal expires, if this is earlier.
4. A response counts even after the next round has begun, unless the candidate has seen a newer Lease meanwhile.
5. Once the faults have ended, there is a leader, and it stays.
"""

from functools import partial
from random import Random

from hypothesis import example, note

from kubesim.api.errors import ApiError
from kubesim.apiserver.requests import delete, patch
from kubesim.apiserver.server import ApiServer
from kubesim.client.leader_election import LEASES, NAMESPACE, ElectionSettings, LeaderElector
from kubesim.etcd.local import LocalEtcd
from kubesim.kernel.loop import Kernel
from kubesim.kernel.time import MILLISECOND, SECOND, format_micro_time, parse_time
from tests.property.seeded import for_seeds

SETTINGS = (ElectionSettings(), ElectionSettings(9 * SECOND, 5 * SECOND, SECOND), ElectionSettings(renew_ns=14 * SECOND))
FAULTS = ("none", "none", "lost requests", "lost responses", "late responses", "errors")
DELAY_NS = MILLISECOND
TIMEOUT = ApiError(504, "Timeout", "no response")
DURATION_SECONDS_MAX = 24
EDITS = (
    {"metadata": {"labels": {"edited": "yes"}}},
    {"spec": None},
    {"spec": {"holderIdentity": ""}},
    {"spec": {"holderIdentity": "administrator"}},
    {"spec": {"holderIdentity": "administrator", "leaseDurationSeconds": 3}},
    {"spec": {"holderIdentity": "administrator", "leaseDurationSeconds": DURATION_SECONDS_MAX}},
    {"spec": {"holderIdentity": "administrator", "leaseDurationSeconds": None}},
)
SITUATIONS = {
    "failover",
    "step down",
    "late renewal",
    "a leader gets 404",
    "a leader gets 409",
    "a leader reads another holder",
    "two leaders",
}


class Candidate:
    """An elector's process and its API client. It follows what the elector has been told."""

    def __init__(self, election, identity):
        self.election = election
        self.kernel = election.kernel
        self.settings = election.settings
        self.fault = "none"
        self.is_leader = False
        self.is_crashed = False
        self.is_responding = False
        self.deposed_until_ns = 0  # until then it may lead without holding the Lease
        self.requests = []
        self.seen_spec = {}
        self.seen_revision = 0
        self.seen_ns = 0
        self.renewed_ns = 0
        self.deadline_ns = 0
        self.elector = LeaderElector(self.kernel, self, "lock", identity, self._on_started, self._on_stopped, self.settings)
        self.elector.start()

    def crash(self):
        self.elector.stop()
        self.is_crashed = True
        self.is_leader = False

    def _on_started(self):
        assert not self.is_crashed and not self.is_leader
        self.is_leader = True
        self.election.check_holder()

    def _on_stopped(self):
        assert self.is_leader and self.kernel.now_ns == self.deadline_ns
        self.is_leader = False
        self.election.reached.add("step down")

    def send_once(self, request, done):
        assert not self.is_crashed
        if request.obj is not None:
            assert parse_time(request.obj["spec"]["renewTime"]) == self.kernel.now_ns
        if not self.is_responding:  # the first request of a round
            assert request.verb == ("update" if self.is_leader and self._has_seen_itself() else "get")
        self.requests.append(request)
        respond = partial(self._respond, request, self.seen_revision, done)
        if self.fault == "errors":
            self.kernel.after(DELAY_NS, respond, ApiError(503, "ServiceUnavailable", "no apiserver"))
        elif self.fault == "lost requests":
            self.kernel.after(self.settings.request_timeout_ns, respond, TIMEOUT)
        else:
            self.kernel.after(DELAY_NS, self._execute, request, respond)

    def _has_seen_itself(self):
        return self.seen_spec.get("holderIdentity") == self.elector.identity

    def _execute(self, request, respond):
        outcome = self.election.execute(request)
        delay_ns = self.election.rng.choice((701, 2401, 4001)) * MILLISECOND if self.fault == "late responses" else DELAY_NS
        if self.fault == "lost responses" or delay_ns > self.settings.request_timeout_ns:
            self.kernel.after(self.settings.request_timeout_ns, respond, TIMEOUT)
        else:
            self.kernel.after(delay_ns, respond, outcome)

    def _respond(self, request, revision_at_request, done, outcome):
        revision = revision_at_request if isinstance(outcome, ApiError) else int(outcome["metadata"]["resourceVersion"])
        counts = revision >= self.seen_revision and not self.is_crashed
        expected = self._next_verbs(request, outcome) if counts else []
        count = len(self.requests)
        self.is_responding = True
        done(outcome)
        self.is_responding = False
        assert [each.verb for each in self.requests[count:]] == expected
        assert self.is_leader or self.renewed_ns != self.kernel.now_ns
        if self.is_leader and not self._has_seen_itself():
            self.election.reached.add("a leader reads another holder")
            assert self.elector.is_overdue
            assert not self.elector.has_succeeded_since(0), "an idle control plane would suspend this leader's renew deadline"

    def _next_verbs(self, request, outcome):
        """Take note of a response, and return the requests that must follow it at once."""
        now_ns = self.kernel.now_ns
        if isinstance(outcome, ApiError):
            if request.verb == "update" and outcome.code in (404, 409) and self.is_leader:
                self.election.reached.add(f"a leader gets {outcome.code}")
                return ["get"]
            return ["create"] if request.verb == "get" and outcome.code == 404 else []
        self.seen_revision = int(outcome["metadata"]["resourceVersion"])
        if outcome.get("spec", {}) != self.seen_spec:
            self.seen_spec = outcome.get("spec", {})
            self.seen_ns = now_ns
        if request.verb != "get":
            self.renewed_ns = now_ns
            expiry_ns = parse_time(outcome["spec"]["renewTime"]) + self.settings.duration_ns
            self.deadline_ns = min(now_ns + self.settings.renew_ns, expiry_ns)
            if request is not self.requests[-1]:
                self.election.reached.add("late renewal")
            return []
        has_expired = now_ns >= self.seen_ns + self.seen_spec.get("leaseDurationSeconds", 0) * SECOND
        return ["update"] if self._has_seen_itself() or has_expired or not self.seen_spec.get("holderIdentity") else []


class Election:
    def __init__(self, seed, reached):
        self.rng = Random(seed)
        self.reached = reached
        self.kernel = Kernel(seed)
        self.settings = self.rng.choice(SETTINGS)
        self.server = ApiServer(self.kernel, LocalEtcd(self.kernel))
        self.candidates = [Candidate(self, name) for name in "abc"]
        self.note(f"a, b and c start with {self.settings}")

    def leaders(self):
        return [each for each in self.candidates if each.is_leader]

    def lease(self):
        lease = self.server.peek(LEASES, NAMESPACE, "lock")
        return lease and lease.get("spec", {})

    def check_holder(self):
        holder = (self.lease() or {}).get("holderIdentity")
        for leader in self.leaders():
            assert leader.elector.identity == holder or self.kernel.now_ns <= leader.deposed_until_ns
        if len(self.leaders()) > 1:
            self.reached.add("two leaders")

    def execute(self, request):
        old = self.lease()
        try:
            outcome = self.server.call(request)
        except ApiError as error:
            return error
        if request.verb == "get":
            return outcome
        new = outcome["spec"]
        is_kept = old is not None and old.get("holderIdentity") == new["holderIdentity"]
        assert new["leaseDurationSeconds"] * SECOND == self.settings.duration_ns
        assert new["acquireTime"] == (old["acquireTime"] if is_kept else new["renewTime"])
        assert new["leaseTransitions"] == (0 if old is None else old.get("leaseTransitions", 0) + (not is_kept))
        self.check_holder()
        if old and not is_kept:
            self.reached.add("failover")
        return outcome

    def run(self, duration_ns):
        self.kernel.run_due(self.kernel.now_ns + duration_ns)
        for leader in self.leaders():
            assert self.kernel.now_ns < leader.deadline_ns

    def administer(self):
        """Delete or edit the Lease. Its holder may still get a response to an earlier renewal, and then has a whole renew deadline."""
        holder = self.lease().get("holderIdentity")
        edit = self.rng.choice((None, None, *EDITS))
        self.server.call(patch(LEASES, NAMESPACE, "lock", edit) if edit else delete(LEASES, NAMESPACE, "lock"))
        self.note(f"the administrator patches the Lease with {edit}" if edit else "the administrator deletes the Lease")
        for candidate in self.candidates:
            if candidate.elector.identity == holder:
                candidate.deposed_until_ns = self.kernel.now_ns + self.settings.duration_ns

    def disturb(self, number):
        candidate = self.rng.choice(self.candidates + self.leaders())
        if self.rng.random() < 0.15 and self.lease() is not None:
            self.administer()
        elif self.rng.random() < 0.15:
            candidate.crash()
            self.candidates.remove(candidate)
            self.candidates.append(Candidate(self, f"restarted-{number}"))
            self.note(f"{candidate.elector.identity} crashes, and returns as restarted-{number}")
        else:
            candidate.fault = self.rng.choice(FAULTS)
            self.note(f"the fault of {candidate.elector.identity} is now: {candidate.fault}")

    def note(self, text):
        note(f"{format_micro_time(self.kernel.now_ns)} {text}")


def test_there_is_one_leader_at_a_time():
    reached = set()

    @for_seeds(30)
    @example(seed=87997701)  # a late response shows another holder after the round's renewal has succeeded
    def run(seed):
        election = Election(seed, reached)
        for number in range(40):
            election.disturb(number)
            election.run(election.rng.randrange(1, 8000) * MILLISECOND)
        for candidate in election.candidates:
            candidate.fault = "none"
        election.run(DURATION_SECONDS_MAX * SECOND + election.settings.request_timeout_ns + 3 * election.settings.retry_ns)
        (leader,) = election.leaders()
        request_count = len(leader.requests)
        election.run(15 * election.settings.retry_ns)
        assert election.leaders() == [leader]
        assert len(leader.requests) == request_count + 15

    run()
    assert reached == SITUATIONS
