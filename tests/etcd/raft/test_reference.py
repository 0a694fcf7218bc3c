"""The compiled Raft against its reference implementation: the same random inputs give the same Readys and errors."""

import os
import random
from collections import Counter

import pytest

from kubesim._core.raft.messages import APPEND_THREAD, APPLY_THREAD, LEASE_BASED, NO_LIMIT, SAFE
from kubesim.etcd.raft import NORMAL, ConfChange, ConfState, HardState, MemoryStorage, Node, Raft, RaftError, RaftLog, Settings, Snapshot
from kubesim.kernel import Stream
from tests.etcd.raft.reference.log import MemoryStorage as ReferenceStorage
from tests.etcd.raft.reference.node import Node as ReferenceNode

RUNS = int(os.environ.get("KUBESIM_RAFT_RUNS", "40"))
IDS = (1, 2, 3, 4, 2**64 - 1)
START = Snapshot(2, 1, ConfState(IDS[:2] + IDS[4:], learners=IDS[2:4]))


class Host:
    """One member with its storage, of either implementation."""

    def __init__(self, is_compiled, settings):
        self.is_compiled, self.settings = is_compiled, settings
        self.storage = MemoryStorage() if is_compiled else ReferenceStorage()
        self.storage.apply_snapshot(START)
        self.start()

    def start(self):
        settings, snapshot = self.settings, self.storage.snapshot_state
        stream = Stream(1, str(settings.id))
        hard = self.storage.hard_state
        self.storage.hard_state = hard._replace(commit=min(max(hard.commit, snapshot.index), self.storage.last_index))
        if self.is_compiled:
            self.node = Node(Raft(settings, RaftLog(self.storage, settings.applying_bytes_max), stream, snapshot.index))
        else:
            self.node = ReferenceNode(settings, self.storage, stream, snapshot.index)
        self.applied, self.conf_state = snapshot.index, snapshot.conf_state
        self.queues = {APPEND_THREAD: [], APPLY_THREAD: []}

    def store(self, hard, entries, snapshot):
        self.storage.hard_state = hard or self.storage.hard_state
        if snapshot is not None:
            self.storage.apply_snapshot(snapshot)
            self.applied, self.conf_state = snapshot.index, snapshot.conf_state
        self.storage.append(entries)

    def apply(self, entries):
        for entry in entries:
            self.applied = entry.index
            if entry.type != NORMAL:
                try:
                    self.conf_state = self.node.apply_conf_change(entry.data)
                except ValueError:
                    continue

    def handle_ready(self):
        """Return the Ready, and the messages for the network."""
        ready = self.node.ready()
        for message in ready.messages:
            self.queues.get(message.to, []).append(message)
        if not self.settings.async_storage_writes:
            self.store(ready.hard_state, ready.entries, ready.snapshot)
            self.apply(ready.committed)
            self.node.advance()
        return ready, [message for message in ready.messages if message.to not in self.queues]

    def run_thread(self, thread):
        """Return the responses for the network."""
        if not self.queues[thread]:
            return []
        message = self.queues[thread].pop(0)
        if thread == APPLY_THREAD:
            self.apply(message.entries)
        else:
            self.store(HardState(message.term, message.vote, message.commit) if message.term else None, message.entries, message.snapshot)
        for response in message.responses:
            if response.to == self.settings.id:
                self.node.step(response)
        return [response for response in message.responses if response.to != self.settings.id]

    def compact(self):
        index = min(self.applied, self.node.raft.log.applied)
        if self.applied == index and self.storage.first_index <= index <= self.storage.last_index:
            self.storage.snapshot_state = Snapshot(index, self.storage.term(index), self.conf_state)
            self.storage.compact(index)


def draw_call(draw, host, number):
    node, other = host.node, draw.choice(IDS)
    changes = tuple((draw.choice(("voter", "voter", "learner", "remove")), draw.choice(IDS)) for _ in range(draw.randrange(3)))
    calls = {
        (node.tick,): 30,
        (node.propose, number, draw.randrange(40)): 20,
        (node.read_index, number): 6,
        (node.propose_conf_change, ConfChange(changes, draw.choice(("auto", "implicit", "explicit")) if changes else "auto")): 3,
        (node.transfer_leader, other): 1,
        (node.report_unreachable, other): 1,
        (node.report_snapshot, other, draw.random() < 0.5): 3,
        (node.forget_leader,): 1,
        (node.campaign,): 1,
        (host.compact,): 5,
        (host.start,): 1,
    }
    return draw.choices(list(calls), list(calls.values()))[0]


def history(is_compiled, seed):
    draw = random.Random(seed)
    limits = {name: draw.choice((NO_LIMIT, 60)) for name in ("message_bytes_max", "applying_bytes_max", "uncommitted_bytes_max")}
    flags = {name: draw.random() < 0.5 for name in ("check_quorum", "pre_vote", "async_storage_writes", "step_down_on_removal")}
    options = {"inflight_max": draw.choice((2, 256)), "inflight_bytes_max": draw.choice((0, 50)), **limits, **flags}
    options["read_only"] = draw.choice((SAFE, SAFE, LEASE_BASED))
    hosts = {member: Host(is_compiled, Settings(member, election_ticks=4, **options)) for member in IDS}
    network, log = [], []
    for number in range(1500):
        host = hosts[draw.choice(IDS)]
        if network and draw.random() < 0.8:
            message = network.pop(0 if draw.random() < 0.9 else draw.randrange(len(network)))
            host = hosts[message.to]
            function, *arguments = (host.node.step, message) if draw.random() < 0.9 else (host.node.has_ready,)
        else:
            function, *arguments = draw_call(draw, host, number)
        try:
            function(*arguments)
        except RaftError as error:
            log.append(error.name)
        for thread in host.queues:
            network += host.run_thread(thread) if draw.random() < 0.7 else ()
        if host.node.has_ready() and draw.random() < 0.8:
            ready, sent = host.handle_ready()
            log.append(ready)
            network += sent
    return log


@pytest.mark.slow
@pytest.mark.parametrize("part", range(4))
def test_the_compiled_raft_does_what_the_reference_does(part):
    seen = Counter()
    for seed in range(part, RUNS, 4):
        compiled = history(True, seed)
        for position, pair in enumerate(zip(compiled, history(False, seed), strict=True)):
            assert pair[0] == pair[1], f"seed {seed}, output {position}"
        seen.update(message.type for ready in compiled if not isinstance(ready, str) for message in ready.messages)
    assert {"MsgApp", "MsgSnap", "MsgVote", "MsgProp", "MsgReadIndexResp", "MsgStorageApply"} <= set(seen), "the runs are too tame"
