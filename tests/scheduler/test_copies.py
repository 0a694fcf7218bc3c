"""What an engine hands out behaves like a new deep copy, though it recycles the copies that nothing uses."""

import tracemalloc
from copy import deepcopy
from random import Random

import pytest

from kubesim import SchedulingEngine
from kubesim.testing import builders

TAINTS = [{"key": key, "effect": "PreferNoSchedule"} for key in ("spot", "old")]
CHANGES = {
    dict: [dict.clear, dict.popitem, lambda each: each.update(new=1), lambda each: each.update(dict.fromkeys(each))],
    list: [list.clear, list.pop, list.reverse, lambda each: each.append(1), lambda each: each.__setitem__(0, {})],
}


def containers_of(value):
    if isinstance(value, dict | list):
        yield value
        for item in value.values() if isinstance(value, dict) else value:
            yield from containers_of(item)


def change(container, random):
    if container:
        random.choice(CHANGES[type(container)])(container)


def change_engine(engine, nodes, pods, random):
    nodes[:] = [builders.node("a", cpu=random.choice("48"), taints=TAINTS)]
    nodes[0]["status"]["allocatable"] = nodes[0]["status"]["capacity"]
    engine.add_node(nodes[0])
    if pods and random.random() < 0.7:
        engine.remove_pod(pods.pop(random.randrange(len(pods))))
    if random.random() < 0.7:
        pods.append(builders.pod(f"web-{random.getrandbits(32)}", cpu="1", nodeName="a"))
        engine.add_pod(pods[-1])


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(5))
def test_a_read_shares_nothing_with_the_engine_or_an_earlier_read(seed):
    random, engine, nodes, pods, held = Random(seed), SchedulingEngine(), [], [], []
    for number in range(300):
        if number % 15 == 0:
            change_engine(engine, nodes, pods, random)
        read = [*engine.nodes(), engine.node("a"), *engine.pods("a")]
        assert read == [*nodes, *nodes, *pods]
        addresses = list(map(id, containers_of([read, held])))
        assert len(addresses) == len(set(addresses))
        held.append(random.choice(list(containers_of(read))))
        del read
        if random.random() < 0.5:
            change(random.choice(held), random)
        del held[: random.randrange(4)]


def test_repeated_reads_make_no_new_copies():
    def peak_bytes(read):
        tracemalloc.start()
        read()
        _, peak = tracemalloc.get_traced_memory()
        tracemalloc.stop()
        return peak

    engine = SchedulingEngine()
    engine.add_node(builders.node("a"))
    for number in range(100):
        engine.add_pod(builders.pod(f"web-{number}", cpu="1", nodeName="a"))
    for _ in range(3):
        held = engine.pods("a")
    assert peak_bytes(lambda: engine.pods("a")) < peak_bytes(lambda: deepcopy(held)) / 50
