"""A restart changes nothing for the members of ``kubesim etcd``, on their real files.

- Members that ran through, restarted or caught up have the same keys, history, leases, users, alarms, members and hashes.
- That also holds for a member that was down while members were added, promoted or removed.
- A restarted member has its state and its size back before it hears from any other.
- An acknowledged write survives a kill.
- A member's size never exceeds the most that the store has held, and a defragmentation frees the rest.
- The cluster goes on after a removal, and the removed member ends.

A ``Site`` runs the server's own disk code in virtual time. Each of its ``servers`` is a data directory with the member that runs on it.
``replicated_view`` reads all that members must agree on, and ``own_view`` adds the member's size.
"""

from contextlib import suppress
from itertools import count

import pytest
from hypothesis import event, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, precondition, rule

from kubesim._core.etcd.backend import FILE_BYTES_MIN, stored_bytes
from kubesim._core.store.revision_store import Compacted
from kubesim.etcd.alarms import CorruptCluster, NoSpace
from kubesim.etcd.errors import LeaseExists, LeaseNotFound
from kubesim.kernel import MILLISECOND, SECOND
from tests.property.etcd.member_views import as_root, check_configurations, own_view, replicated_view
from tests.property.etcd.restart_inputs import KEYS, LARGE_VALUE, MEMBER_INDEXES, WRITES
from tests.property.stored_members import Site, url_of

REFUSALS = (NoSpace, CorruptCluster, Compacted, LeaseExists, LeaseNotFound)
IDLE_NS = 250 * MILLISECOND  # by then a member has written its commit index


class Restarts(RuleBasedStateMachine):
    """Each rule begins with a leader, and with all members in step but one, which may be down."""

    site = None  # an example may end before ``start``

    @initialize(
        member_count=st.sampled_from([3, 2, 1]),
        seed=st.integers(0, 255),
        snapshot_count=st.sampled_from([10_000, 5, 12]),  # restarts from the log alone, and from snapshots
        quota_backend_bytes=st.sampled_from([0, 45_000]),  # the small quota raises the alarm NOSPACE
        unsafe_no_fsync=st.booleans(),
    )
    def start(self, **options):
        self.site = Site(**options)
        self.role_numbers = count()
        self.peak_bytes = 0  # at least the most that the store has held
        # Authentication can be enabled only once this user exists.
        self.call("Auth/UserAdd", name="root", password="secret")
        self.call("Auth/UserGrantRole", user="root", role="root")

    def teardown(self):
        if self.site is not None:
            self.site.close()

    @invariant()
    def members_agree(self):
        self.site.settle()
        self.note_size()
        expected = replicated_view(self.site.leader)
        for server in self.site.running:
            assert replicated_view(server) == expected, server
            assert server.member.state.backend.file_bytes <= self.peak_bytes, server
            check_configurations(server)

    # -- requests

    @rule(requests=st.lists(WRITES, min_size=1, max_size=6))
    def write(self, requests):
        for method, message in requests:
            self.call(method, **message)

    @rule(key=KEYS, kept_revisions=st.integers(0, 2))
    def overwrite_and_compact(self, key, kept_revisions):
        """This leaves free space in the file, so that its size and the size in use differ."""
        for _ in range(3):
            self.call("KV/Put", key=key, value=LARGE_VALUE)
        self.note_size()
        self.call("KV/Compact", revision=max(self.leader_state.store.revision - kept_revisions, 1))

    @rule(key=KEYS)
    def let_a_lease_expire(self, key):
        if granted := self.call("Lease/LeaseGrant", TTL=2):
            self.call("KV/Put", key=key, lease=granted["ID"])
            self.site.run_until(lambda: granted["ID"] not in self.leader_state.leases, "the lease expires")

    @rule(index=MEMBER_INDEXES)
    def defragment(self, index):
        server = self.running_server(index)
        if server in self.voters:  # a learner refuses the call
            as_root(server, "Maintenance/Defragment")
            status = as_root(server, "Maintenance/Status")
            assert status["dbSize"] == status["dbSizeInUse"]

    @rule(kind=st.sampled_from([None, "NOSPACE", "CORRUPT"]))
    def replace_alarms(self, kind):
        for alarm in self.call("Maintenance/Alarm")["alarms"]:
            self.call("Maintenance/Alarm", action="DEACTIVATE", **alarm)
        if kind is not None:
            self.call("Maintenance/Alarm", action="ACTIVATE", alarm=kind, memberID=self.site.leader.member_id)

    @rule(key=KEYS, is_enabled=st.booleans())
    def change_auth(self, key, is_enabled):
        role = f"role-{next(self.role_numbers)}"
        self.call("Auth/RoleAdd", name=role)
        self.call("Auth/RoleGrantPermission", name=role, perm={"key": key})
        self.call("Auth/UserGrantRole", user="root", role=role)
        self.call("Auth/AuthEnable" if is_enabled else "Auth/AuthDisable")

    @rule()
    def compare_hashes(self):
        responses = [as_root(server, "Maintenance/HashKV") for server in self.site.running if server in self.voters]
        assert len({each["hash"] for each in responses}) == 1
        assert len({each["header"]["revision"] for each in responses}) == 1

    # -- members

    @precondition(lambda self: self.site.servers[-1] in (*self.site.running, *self.voters) and len(self.voters) < 4)
    @rule(is_learner=st.booleans())
    def add_or_promote(self, is_learner):
        """Promote the learner if there is one, since etcd allows no second."""
        newest = self.site.servers[-1]
        if newest in self.voters:
            self.add(is_learner)
        else:
            self.promote(newest)

    def promote(self, learner):
        # As in etcd, the leader refuses to promote a learner that lags.
        leader = self.site.leader.member.node.raft
        progress = leader.tracker.progress[learner.member_id]
        self.site.run_until(lambda: progress.match == leader.log.last_index, "the learner acknowledges the leader's whole log")
        self.call("Cluster/MemberPromote", ID=learner.member_id)

    def add(self, is_learner):
        # The lowest free name reuses the address of a removed member, which the others must not confuse with the new one.
        name = min({"m0", "m1", "m2", "m3"} - {server.name for server in self.site.servers})
        added = self.call("Cluster/MemberAdd", peerURLs=[url_of(name)], isLearner=is_learner)
        self.site.join(name, added["member"]["ID"])

    @precondition(lambda self: len(self.voters) > 1)
    @rule(index=MEMBER_INDEXES, kills_all=st.booleans())
    def remove(self, index, kills_all):
        """Remove the member that is down, or any that the quorum can spare. The others must go on without it, and it must end."""
        site = self.site
        leader = site.leader
        has_spare_voter = self.are_all_running() or (len(self.voters) == 4 and index > 0)
        removed = self.running_server(index) if has_spare_voter else self.stopped_server()
        self.call("Cluster/MemberRemove", ID=removed.member_id)
        site.servers.remove(removed)
        # A kill just now shows whether the removal was on disk before it was acknowledged.
        if kills_all and removed is not leader:
            event(f"killed after a removal, with {len(self.voters)} voters left")
            for server in (removed, *site.servers):
                server.stop(is_killed=True)
            for server in site.servers:
                server.start()
            site.settle()
        # A member that was down can learn of its removal only from the others.
        if not removed.member.is_running:
            removed.start()
        site.run_until(lambda: not removed.member.is_running, "the removed member ends")
        removed.stop()

    # -- restarts

    @rule(index=MEMBER_INDEXES, is_killed=st.booleans())
    def restart(self, index, is_killed):
        """The member has everything back before it hears from any other."""
        server = self.running_server(index)
        # A kill may rightly lose a commit index that is not written yet, whereas a clean stop must write it.
        self.site.run_for(IDLE_NS if is_killed else MILLISECOND)
        before = own_view(server)
        server.stop(is_killed)
        server.start()
        event(f"restart from a snapshot: {bool(server.directory.snapshots())}")
        assert own_view(server) == before

    @rule(index=MEMBER_INDEXES, request=WRITES, delay_ms=st.integers(1, 8))
    def kill_during_a_write(self, index, request, delay_ms):
        method, message = request
        server = self.running_server(index)
        results = self.site.leader.begin(method, **message)  # empty until the response or an error arrives
        self.site.run_for(delay_ms * MILLISECOND)
        server.stop(is_killed=True)
        server.start()
        self.site.settle()
        is_acknowledged = results and not isinstance(results[0], Exception)
        if is_acknowledged:
            assert self.leader_state.store.revision == results[0]["header"]["revision"]

    @precondition(lambda self: self.are_all_running() and len(self.voters) > 2)
    @rule(index=MEMBER_INDEXES, is_killed=st.booleans())
    def stop(self, index, is_killed):
        """The others keep their quorum, so this member falls behind until ``catch_up``."""
        self.running_server(index).stop(is_killed)
        self.site.run_for(SECOND)

    @precondition(lambda self: not self.are_all_running())
    @rule()
    def catch_up(self):
        server = self.stopped_server()
        server.start()
        recovered_state = server.member.state
        self.site.settle()
        event(f"catch-up by a snapshot: {server.member.state is not recovered_state}")

    @precondition(lambda self: self.are_all_running() and len(self.voters) > 2)
    @rule(index=MEMBER_INDEXES, is_learner=st.booleans(), requests=st.lists(WRITES, min_size=3, max_size=6))
    def miss_a_change_of_members(self, index, is_learner, requests):
        """The rules above seldom come in this order. The member catches up, perhaps by a snapshot, and saves one of its own."""
        server = self.voters[index % len(self.voters)]
        server.stop(is_killed=True)
        self.site.settle()
        if len(self.voters) < 4:
            self.add_or_promote(is_learner)
        else:
            self.remove(index=1, kills_all=False)
        self.site.settle()
        self.write(requests * 2)
        self.catch_up()
        self.write(requests * 2)
        self.members_agree()
        self.restart(self.site.running.index(server), is_killed=True)

    # -- helpers

    def call(self, method, **message):
        """Call the leader. Requests are drawn blindly, so a refusal is no failure, and gives None."""
        with suppress(*REFUSALS):
            return as_root(self.site.leader, method, **message)

    def running_server(self, index):
        return self.site.running[index % len(self.site.running)]

    @property
    def leader_state(self):
        return self.site.leader.member.state

    @property
    def voters(self):
        return [server for server in self.site.servers if not server.member.node.raft.learner]

    def are_all_running(self):
        return self.site.running == self.site.servers

    def stopped_server(self):
        return next((server for server in self.site.servers if server not in self.site.running), None)

    def note_size(self):
        self.peak_bytes = max(self.peak_bytes, FILE_BYTES_MIN + stored_bytes(self.leader_state.store.dump()))


TestRestarts = pytest.mark.sampled(1 / 2)(Restarts.TestCase)
TestRestarts.settings = settings(max_examples=settings().max_examples * 2 // 5, stateful_step_count=40)
