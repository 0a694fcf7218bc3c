"""The reference for ``kubesim/_core/etcd/ready_loop.pyx``, for a simulated member with an observer."""

from contextlib import suppress
from functools import partial

from kubesim.etcd.raft import LEADER, NORMAL, RaftError


class ReadyLoop:
    def __init__(self, member, merge):
        self.member, self.node, self.merge = member, member.node, merge
        self.is_writing = self.is_processing = self.has_pending_tick = self.is_stopped = False
        self.is_trusted = True
        self.last_tick_ns = member.clock.now_ns
        self.durable_commit = member.disk.storage.hard_state.commit

    def receive(self, source, message):
        self.member.call_in_process(self._receive, source, message)

    def _receive(self, source, message):
        member = self.member
        is_from_member = message.from_ in member.members.by_id or member.accept_unknown_sender(message.from_, source)
        if not is_from_member or message.to != member.member_id:
            return
        with suppress(RaftError):
            member._awake_node().step(message)
            member._process_readys_or_defer()
        if message.snapshot is not None:
            member.send(source, ("snapshot_arrived", member.member_id))

    def tick(self, now_ns):
        if self.is_writing:
            self.has_pending_tick = True
        else:
            self._tick_raft(now_ns)
            self.process()

    def has_ticked_lately(self, now_ns):
        return now_ns - self.last_tick_ns <= 3 * self.member.settings.heartbeat_ns

    def _tick_raft(self, now_ns):
        self.is_trusted = self.is_trusted and self.has_ticked_lately(now_ns)
        self.last_tick_ns = now_ns
        self.node.tick()
        probe_count, rest = divmod(self.node.raft.election_elapsed, 2 * self.member.settings.election_ticks)
        if probe_count and not rest:
            self.member.probe_peers()

    def process(self):
        if self.is_processing:
            return
        self.is_processing = True
        while not self.is_writing and not self.is_stopped and self.node.has_ready():
            self.handle(self.node.ready())
        self.is_processing = False
        self.member.observer.stepped(self.member)

    def handle(self, ready):
        member = self.member
        self.is_writing = True
        if ready.soft_state is not None:
            member.notify_leader_change(ready.soft_state.lead)
        changes = [entry.data for entry in ready.committed if entry.type != NORMAL and entry.index > self.durable_commit]
        removes = any(action == "remove" for change in changes for action, _ in change.changes)
        rest = ready
        if self.node.raft.role == LEADER and not removes:
            self._send(ready.messages)
            rest = rest._replace(messages=())
        if ready.snapshot is None and not removes:
            self._apply(ready.committed)
            rest = rest._replace(committed=())
        done = partial(member.call_in_process, self._after_fsync, rest)
        if not member.disk.write(ready.snapshot, ready.entries, ready.hard_state, ready.must_sync or removes, done):
            self._finish(rest)
        for read in ready.read_states:
            member.reads.on_round_confirmed(read.context, read.index)

    def _after_fsync(self, rest):
        self.durable_commit = self.member.disk.storage.hard_state.commit
        self._finish(rest)
        if self.has_pending_tick:
            self.has_pending_tick = False
            self._tick_raft(self.member.clock.now_ns)
        self.process()

    def _finish(self, rest):
        self._send(rest.messages)
        if rest.snapshot is not None:
            self.member.restore(rest.snapshot)
        if self.node.raft.log.unstable_snapshot is rest.snapshot:
            self._apply(rest.committed)
        self.is_writing = False
        self.node.advance()

    def _send(self, messages):
        member = self.member
        for message in self.merge(messages) if member.merges_messages and messages else messages:
            host = member.members.host_of(message.to) or member.unknown_sender_hosts.get(message.to)
            if host is not None:
                member.observer.sending(member, message)
                member.send(host, message)
                if message.snapshot is not None:
                    member.start_snapshot_timeout(message.to)

    def _apply(self, entries):
        member = self.member
        for entry in entries:
            member.applied_index = entry.index
            if entry.type != NORMAL:
                member.apply_conf_change(entry)
            elif entry.data is not None:
                member.apply_proposal(entry, entry.data)
            else:
                member.apply_empty(entry)
        if entries:
            member.after_applying(entries[-1])
