"""The next step of a StatefulSet, from a roster kept by difference, against a look at every Pod."""

import random
from contextlib import suppress
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from kubesim import Cluster
from kubesim.api.errors import ApiError
from kubesim.apiserver.requests import WatchEvent
from kubesim.client.informer import Informer
from kubesim.controllers.common.owned_pods import OwnedPods
from kubesim.controllers.manager.view import Caches
from kubesim.controllers.statefulset.plan import plan
from kubesim.controllers.statefulset.pod_index import PodIndex
from kubesim.controllers.statefulset.pods import Features, available_in_ns, pod_state_of
from kubesim.kernel import EPOCH_NS, SECOND, format_time
from kubesim.testing import builders
from kubesim.types import Object

pytestmark = pytest.mark.slow

OWNER = [{"kind": "StatefulSet", "name": "db", "uid": "set", "controller": True}]
NOW_NS = EPOCH_NS + 10 * SECOND
NAMES = st.sampled_from([f"db-{ordinal}" for ordinal in range(8)] + ["db-x", "other-1"])
REVISIONS = st.sampled_from(["new", "old", "older"])
PODS = st.none() | st.fixed_dictionaries(
    {
        "revision": REVISIONS,
        "phase": st.sampled_from(["", "Pending", "Failed", "Succeeded", *["Running"] * 6]),
        "ready_s": st.sampled_from([None, 0, 0, 0, 8]),
        "is_dying": st.sampled_from([False, False, False, True]),
        "has_identity": st.sampled_from([True, True, True, False]),
    }
)
LIMITS = st.sampled_from([1, 3, "50%"])
SPECS = st.fixed_dictionaries(
    {
        "replicas": st.integers(0, 7),
        "ordinals": st.fixed_dictionaries({"start": st.integers(0, 2)}),
        "podManagementPolicy": st.sampled_from(["OrderedReady", "Parallel"]),
        "minReadySeconds": st.sampled_from([0, 0, 5]),
        "volumeClaimTemplates": st.sampled_from([[], [], [{"metadata": {"name": "data"}}]]),
        "updateStrategy": st.fixed_dictionaries(
            {
                "type": st.sampled_from(["RollingUpdate", "RollingUpdate", "OnDelete"]),
                "rollingUpdate": st.fixed_dictionaries({"partition": st.integers(0, 4)}, optional={"maxUnavailable": LIMITS}),
            }
        ),
    }
)


def pod_of(name: str, given_pod: Any, revision: int) -> Object:
    """A Pod as drawn."""
    labels = {"app": "db", "controller-revision-hash": given_pod["revision"]}
    if given_pod["has_identity"]:
        labels["statefulset.kubernetes.io/pod-name"] = name
    metadata = {"name": name, "namespace": "ns", "uid": name, "resourceVersion": str(revision), "labels": labels, "ownerReferences": OWNER}
    if given_pod["is_dying"]:
        metadata["deletionTimestamp"] = format_time(EPOCH_NS)
    ready = {"type": "Ready", "status": str(given_pod["ready_s"] is not None)}
    ready["lastTransitionTime"] = format_time(EPOCH_NS + (given_pod["ready_s"] or 0) * SECOND)
    return {"kind": "Pod", "metadata": metadata, "spec": {}, "status": {"phase": given_pod["phase"], "conditions": [ready]}}


def plain_plan(spec: Any, pods: dict[str, Object]) -> tuple[list[int], list[str], list[str]]:
    """(ordinals to create, Pods to delete, Pods to mend): every Pod is looked at, in upstream's order."""
    start, ordered, wait = spec["ordinals"]["start"], spec["podManagementPolicy"] == "OrderedReady", spec["minReadySeconds"]
    create: list[int] = []
    delete: list[str] = []
    mend: list[str] = []
    places = [f"db-{ordinal}" for ordinal in range(start, start + spec["replicas"])]

    def is_available(name: str) -> bool:
        return name in pods and pod_state_of(pods[name]).is_healthy and available_in_ns(pods[name], wait, NOW_NS) == 0

    for ordinal, name in enumerate(places, start):
        member = pod_state_of(pods[name]) if name in pods else None
        if member is None:
            create.append(ordinal)
        elif member.phase in ("Failed", "Succeeded"):
            delete += [] if member.is_terminating else [name]
            if ordered:
                return create, delete, mend
            continue
        if ordered and not is_available(name):
            return create, delete, mend
        if member is not None and member.phase and not member.has_identity:
            mend.append(name)
    condemned = [name for name in (f"db-{ordinal}" for ordinal in range(8, -1, -1)) if name in pods and name not in places]
    mend += [name for name in condemned if not pod_state_of(pods[name]).has_identity]
    unavailable = [name for name in condemned if not is_available(name)]
    for name in condemned:
        is_ready = pod_state_of(pods[name]).is_running_and_ready and available_in_ns(pods[name], wait, NOW_NS) == 0
        if not pod_state_of(pods[name]).is_terminating and (not ordered or name in unavailable[-1:] or is_ready):
            delete.append(name)
        if ordered:
            return create, delete, mend
    strategy = spec["updateStrategy"]
    updatable = places[strategy["rollingUpdate"]["partition"] :][::-1] if strategy["type"] == "RollingUpdate" else []
    if limit := strategy["rollingUpdate"].get("maxUnavailable"):
        budget = (max(len(places) // 2, 1) if limit == "50%" else limit) - sum(not is_available(name) for name in places)
        states = {name: pod_state_of(pods[name]) for name in updatable if name in pods}
        outdated = [name for name, state in states.items() if state.phase and state.revision != "new" and not state.is_terminating]
        broken = [name for name in outdated if not is_available(name) and name not in delete]
        return create, [*delete, *broken, *list(filter(is_available, outdated))[: max(budget, 0)]], mend
    for name in updatable:
        member = pod_state_of(pods[name]) if name in pods else None
        if member is not None and member.phase and member.revision != "new" and not member.is_terminating:
            return create, [*delete, *({name} - set(delete))], mend
        if not is_available(name):
            break
    return create, delete, mend


@settings(max_examples=400, deadline=None)
@given(SPECS, st.lists(REVISIONS, min_size=9, max_size=9), st.lists(st.lists(st.tuples(NAMES, PODS), max_size=4), min_size=1, max_size=5))
def test_the_next_step_is_that_of_a_look_at_every_pod(spec: Any, revisions: Any, rounds: Any) -> None:
    healthy = {"phase": "Running", "ready_s": 0, "is_dying": False, "has_identity": True}
    first = [(f"db-{ordinal}", {**healthy, "revision": revision}) for ordinal, revision in enumerate(revisions)]
    stateful_set: Object = {"metadata": {"name": "db", "uid": "set"}, "spec": {**spec, "selector": {"matchLabels": {"app": "db"}}}}
    informer = Informer(None, "pods")
    caches = Caches(lambda _: informer)
    owned = caches.derived(OwnedPods)
    revision = 0
    for changes in (first, *rounds):
        for name, given_pod in changes:
            revision += 1
            old = informer.objects.get(f"ns/{name}")
            if given_pod is not None:
                informer.on_events([WatchEvent("MODIFIED" if old else "ADDED", pod_of(name, given_pod, revision), old, revision)])
            elif old is not None:
                informer.on_events([WatchEvent("DELETED", old, old, revision)])
        group = owned.group("set")
        if group is None:
            continue
        pod_index = group.pod_index = group.pod_index or PodIndex(stateful_set)
        pod_index.update(group.take_changes(), caches)
        has_gate = "maxUnavailable" in spec["updateStrategy"]["rollingUpdate"]
        found = plan(stateful_set, pod_index, "new", NOW_NS, lambda pod: pod_state_of(pod).has_identity, lambda _: True, Features(has_gate))
        deleted, mended = ([pod["metadata"]["name"] for pod in pods] for pods in (found.delete, found.repair))
        members = {pod["metadata"]["name"]: pod for pod in informer.objects.values()}
        assert (found.create, deleted, mended) == plain_plan(spec, members)


def history_with_claims(seed: int) -> str:
    rng, cluster = random.Random(seed), Cluster(nodes=2)
    claim = {"metadata": {"name": "data"}, "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}}
    policy = rng.choice(["OrderedReady", "Parallel"])
    cluster.apply(builders.deployment("db", 3, volumeClaimTemplates=[claim], podManagementPolicy=policy) | {"kind": "StatefulSet"})
    for step in range(8):
        cluster.run_for(rng.choice(["20ms", "30s"]))
        retention = {"whenScaled": rng.choice(["Retain", "Delete"]), "whenDeleted": rng.choice(["Retain", "Delete", "Delete"])}
        spec = rng.choice([{"replicas": rng.randrange(5)}, {"persistentVolumeClaimRetentionPolicy": retention}, {}])
        with suppress(ApiError):
            name = f"data-db-{rng.randrange(3)}"
            if rng.random() < 0.2:
                cluster.delete("PersistentVolumeClaim", name)
            cluster.patch("PersistentVolumeClaim", name, {"metadata": {"ownerReferences": None}}, patch_type="merge")
        cluster.run_for("5ms").patch("StatefulSet", "db", {"metadata": {"labels": {"step": str(step)}}, "spec": spec})
    return cluster.run_for("2m").digest


@pytest.mark.parametrize("seed", range(10))
def test_claims_are_repaired_as_if_every_sync_checked_them_all(monkeypatch: pytest.MonkeyPatch, seed: int) -> None:
    incremental = history_with_claims(seed)
    monkeypatch.setattr(PodIndex, "follow_spec", lambda index, stateful_set: setattr(index, "unchecked", index.ordinals.copy()))
    assert history_with_claims(seed) == incremental
