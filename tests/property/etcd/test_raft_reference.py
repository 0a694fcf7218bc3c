"""The compiled Raft equals its reference in plain Python.

After every input, both have the same:

- term, vote, role and timers, also after a restart;
- log, commit index and applied index;
- configuration, and progress of each follower;
- Ready, which says what to write, send and apply;
- refusal, if there is one.

Besides, no vote or acknowledgement is sent before it is durable.
"""

import os
from random import Random

import pytest

from kubesim.etcd.raft import LEADER, Compacted, HardState, Settings, Snapshot, Unavailable
from tests.property.etcd.raft_inputs import CALLS, CONFIGURATIONS, IDS, draw_call, draw_change, draw_entry, draw_message, draw_options
from tests.property.etcd.raft_pairs import Pair
from tests.property.etcd.steps import swarm
from tests.property.seeded import for_seeds

CLUSTER_COUNT = int(os.environ.get("KUBESIM_RAFT_RUNS", "16"))


def first_snapshot(rng):
    return Snapshot(2, 1, rng.choice(CONFIGURATIONS))


def run_cluster(seed):
    """Run five members on a network that loses, repeats and reorders messages, and cuts members off. Return the types that were sent."""
    rng = Random(seed)
    options = draw_options(rng)
    snapshot = first_snapshot(rng)
    pairs = {member: Pair(Settings(member, **options), snapshot) for member in IDS}
    network = []
    sent_types = set()
    for number, method in enumerate(swarm(rng, CALLS, 1500)):
        if number % 150 == 0:
            isolated = rng.choice((None, *IDS))
        if network and rng.random() < 0.8:
            position = 0 if rng.random() < 0.9 else rng.randrange(len(network))
            message = network.pop(position) if rng.random() < 0.97 else network[position]
            sent = pairs[message.to].step(rng, ("step", message), diligence=0.8)
        else:
            leaders = [pair for pair in pairs.values() if pair.raft.role == LEADER]
            sent = rng.choice([*pairs.values(), *leaders * 3]).step(rng, draw_call(rng, method), diligence=0.8)
        sent_types.update(message.type for message in sent)
        network += [message for message in sent if isolated not in (message.to, message.from_) and rng.random() < 0.93]
    return sent_types


def test_the_members_of_a_cluster_do_what_the_reference_does():
    sent_types = set()

    @for_seeds(CLUSTER_COUNT)
    def run(seed):
        sent_types.update(run_cluster(seed))

    run()
    assert sent_types >= {"MsgApp", "MsgSnap", "MsgVote", "MsgProp", "MsgReadIndexResp", "MsgTimeoutNow"}, "the runs are too tame"


@pytest.mark.sampled(1 / 3)
@for_seeds(150)
def test_a_member_answers_any_message_as_the_reference_does(seed):
    """Drawn messages reach at once what a cluster almost never does, such as an append that ends before a stale suffix."""
    rng = Random(seed)
    settings = Settings(IDS[0], disable_conf_change_validation=rng.random() < 0.1, **draw_options(rng))
    pair = Pair(settings, first_snapshot(rng))
    diligence = rng.choice((0.2, 0.5, 0.9))
    for method in swarm(rng, CALLS, 250):
        call = ("step", draw_message(rng, pair.raft)) if rng.random() < 0.55 else draw_call(rng, method)
        pair.step(rng, call, diligence)


@for_seeds(20)
def test_changes_of_membership_give_the_configuration_of_the_reference(seed):
    rng = Random(seed)
    pair = Pair(Settings(IDS[0]), first_snapshot(rng))
    for _ in range(60):
        pair.step(rng, ("apply_conf_change", draw_change(rng)), diligence=0)


def answer_of(storage, method, *arguments):
    try:
        return getattr(storage, method)(*arguments), storage.first_index, storage.last_index, storage.snapshot()
    except (Compacted, Unavailable) as error:
        return type(error)


@for_seeds(20)
def test_the_storage_equals_the_reference_at_both_ends_of_its_log(seed):
    rng = Random(seed)
    pair = Pair(Settings(IDS[0]), first_snapshot(rng))
    storage = pair.compiled.storage
    for term in range(2, 80):
        index = rng.randint(max(storage.first_index - 2, 1), storage.last_index + 1)
        entries = [draw_entry(rng, term, index + offset) for offset in range(3)]
        snapshot = Snapshot(index + rng.randint(-1, 2), term, CONFIGURATIONS[0])
        calls = [
            ("append", entries),
            ("term", index),
            ("entries", index, index + rng.randint(1, 3), rng.choice((0, 40, 1000))),
            ("compact", min(index, storage.last_index)),
            ("apply_snapshot", snapshot),
            ("start_from", snapshot, rng.choice((entries, entries, [])), HardState(term)),
        ]
        [call] = rng.choices(calls, (3, 4, 4, 1, 1, 1))
        assert answer_of(storage, *call) == answer_of(pair.reference.storage, *call), call
