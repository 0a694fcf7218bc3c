"""The compiled observers of writes against their plain references."""

import random
from collections import Counter, defaultdict

import pytest

from kubesim.apiserver.requests import Request
from kubesim.observe.recorder import Recorder
from kubesim.observe.replicas import SLICES, Replicas
from kubesim.observe.timeline import Timeline
from tests.observe import reference_pods

UIDS, NODES = "abcd", ("n1", "n2")


def drawn_pod(rng, uid, revision, is_bound):
    owners = [{"kind": kind, "name": "web-1", "controller": True} for kind in rng.choice([(), ("ReplicaSet",), ("StatefulSet",)])]
    labels = {"app": rng.choice("xxxy"), "pod-template-hash": "1"}
    metadata = {"uid": uid, "name": uid, "namespace": "ns", "resourceVersion": str(revision), "labels": labels, "ownerReferences": owners}
    if rng.random() < 0.1:
        metadata |= {"deletionTimestamp": "2026-01-01T00:00:00Z", "deletionGracePeriodSeconds": 30}
    conditions = [{"type": "Ready", "status": rng.choice(["True", "True", "False"])}]
    status = {"phase": rng.choice(["Pending", "Succeeded", "Failed", *["Running"] * 12]), "conditions": conditions}
    spec = {"containers": [], **({"nodeName": NODES[UIDS.index(uid[0]) % 2]} if is_bound else {})}
    return {"metadata": metadata, "spec": spec, "status": status}


@pytest.mark.parametrize("seed", range(20))
def test_the_history_of_a_pod_has_the_first_time_of_each_step(seed):
    rng, recorder, writes = random.Random(seed), Recorder(0, lambda resource: ()), defaultdict(list)
    for time in range(1, 200):
        uid = rng.choice(UIDS) + str(time // 20)
        pod = drawn_pod(rng, uid, time, is_bound=len(writes[uid]) > seed % 3)
        is_removed = rng.random() < 0.1 and "deletionTimestamp" not in pod["metadata"]
        recorder(time, Request("delete" if is_removed else "update", "pods"), pod, time)
        writes[uid].append((time, pod, is_removed))
    found = [(each.created_ns, each.bound_ns, each.ready_ns, each.ended_ns) for each in recorder.records()]
    assert found == [reference_pods.history(each) for each in writes.values()]


def change_something(rng, replicas, plain, time):
    uid, draw = rng.choice(UIDS), rng.random()
    if draw < 0.5:
        plain.pods[uid] = drawn_pod(rng, uid, time, is_bound=uid in plain.pods)
        replicas(time, Request("update", "pods"), plain.pods[uid], time)
    elif draw < 0.55 and uid in plain.pods:
        pod = plain.pods.pop(uid)
        replicas(time, Request("delete", "pods"), {**pod, "metadata": {**pod["metadata"], "deletionGracePeriodSeconds": 0}}, time)
    elif draw < 0.7:
        name, app = rng.choice(["s1", "s2"]), rng.choice(["x", "y", None])
        plain.services[name] = app
        service = {"metadata": {"namespace": "ns", "name": name}, "spec": {"selector": {"app": app}}}
        replicas(time, Request("update" if app else "delete", "services"), service, time)
    elif draw < 0.8:
        plain.endpoints = set(rng.sample(UIDS, 2))
        endpoints = [{"targetRef": {"uid": each}} for each in sorted(plain.endpoints)]
        replicas(time, Request("update", SLICES), {"metadata": {"uid": "slice"}, "endpoints": endpoints}, time)
    elif draw < 0.9:
        plain.unready ^= {uid}
        replicas.recheck(uid, time)
    else:
        plain.unreachable ^= {node := rng.choice(NODES)}
        replicas.set_reachable(node, node not in plain.unreachable, time)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(20))
def test_the_counts_of_every_group_are_those_of_a_rescan(seed):
    rng, plain, served = random.Random(seed), reference_pods.Serving(), 0
    replicas = Replicas(0, lambda resource: (), (), plain.unready, has_endpoints=True)
    for time in range(1, 300):
        change_something(rng, replicas, plain, time)
        rows = {key[1:]: group.rows()[-1] for key, group in replicas.groups.items()}
        found = [Counter({key: getattr(row, name) for key, row in rows.items()}) for name in ("replicas", "ready")]
        assert tuple(found) == plain.counts()
        served += found[1].total()
    assert served


@pytest.mark.parametrize("size", [0, 1, 7, 64, 65, 200, 1000])
def test_the_timeline_keeps_the_last_writes(size):
    timeline, expected = Timeline(size), []
    for number in range(300):
        request = Request("create", "pods", "ns", f"pod-{number}", user=f"user-{number % 3}")
        timeline(number, request, {}, number + 5)
        expected.append((number, number + 5, request.user, "create", "pods", "", "ns", request.name))
    assert timeline.rows() == expected[max(300 - size, 0) :]
