"""Selectors find their objects through indexes, and that changes nothing.

- A list has the items, pages and continue tokens of a scan.
- The watches of a cluster get the events of a plain model, which tests every selector at every write, in the same order.
"""

from contextlib import suppress
from functools import partial
from random import Random
from unittest.mock import patch

import pytest

from kubesim import ApiError, Cluster
from kubesim._core.observe.tally import is_removal
from kubesim.api.meta import key_of, labels_of, namespace_of
from kubesim.api.selectors import parse
from kubesim.apiserver.requests import list_
from kubesim.testing import builders
from tests.apiserver.test_custom_resources import definition, widget
from tests.property.seeded import for_seeds

NAMESPACES = ("default", "kube-public")
WIDGETS = "widgets.example.com"
RESOURCES = ("pods", "pods", "nodes", "events", WIDGETS)
LABEL_SELECTORS = ("", "app=x", "app==y,tier=x", "app in (x,y)", "app in (x,)", "app in (y,z),tier notin (x)", "tier", "!app", "app=")
FIELD_SELECTORS = {
    "pods": ["spec.nodeName=node-1", "spec.nodeName=", "spec.nodeName!=node-1", "status.phase=Running,spec.nodeName=node-2"],
    "nodes": ["metadata.name=node-1"],
    "events": ["involvedObject.name=a", "involvedObject.name=b,reason=Scheduled", "involvedObject.name="],
    WIDGETS: ["metadata.namespace=default"],
}
EVENT = {"apiVersion": "v1", "kind": "Event", "reason": "Seen"}


def started(rng, control_planes):
    cluster = Cluster(2, seed=rng.randrange(100), control_planes=control_planes)
    cluster.apply(definition())
    return cluster.run_until_converged()


def with_second_version(storage_version):
    changed = definition()
    (first,) = changed["spec"]["versions"]
    changed["spec"]["versions"] = [first | {"name": name, "storage": name == storage_version} for name in ("v1", "v2")]
    return changed


def change_something(cluster, rng):
    name = rng.choice("abcde")
    namespace = rng.choice(NAMESPACES)
    labels = {key: rng.choice(["x", "y", ""]) for key in ("app", "tier") if rng.random() < 0.8}
    metadata = {"metadata": {"name": name, "namespace": namespace, "labels": labels}}
    match rng.randrange(12):
        case 0 | 1:
            with suppress(ApiError):
                cluster.delete(rng.choice(["Pod", "Widget"]), name, namespace)
        case 2:
            cluster.run_for(rng.choice(["5s", "5s", "11m", "61m"]))  # the store is compacted, and Events expire
        case 3:
            cluster.patch("Node", rng.choice(["node-1", "node-2"]), {"metadata": {"labels": {"app": None, "tier": None} | labels}})
        case 4:
            cluster.apply(EVENT | metadata | {"involvedObject": {"namespace": namespace} | ({"name": name} if name < "d" else {})})
        case 5 if rng.random() < 0.3:
            cluster.apply(with_second_version(rng.choice(["v1", "v2"])))
            cluster.run_for("5s")
        case 5 | 6 | 7:
            cluster.apply(widget() | metadata)
        case _:
            cluster.apply(builders.pod(name) | metadata)


def pages(server, resource, namespace, options):
    found = [server.call(list_(resource, namespace, **options))]
    while token := found[-1]["metadata"].get("continue"):
        found.append(server.call(list_(resource, namespace, **options, **{"continue": token})))
    return found


def check_lists(seed, control_planes):
    """Two equal clusters get the same requests, since a request to three control planes takes time. One of them scans."""
    rng = Random(seed)
    indexed, scanning = (started(Random(seed), control_planes) for _ in range(2))
    for step in range(40):
        for cluster in (indexed, scanning):
            change_something(cluster, Random(f"{seed} {step}"))
        for _ in range(4):
            resource = rng.choice(RESOURCES)
            namespace = "" if resource == "nodes" else rng.choice(["", *NAMESPACES])
            selector = rng.choice(["", *LABEL_SELECTORS])
            fields = rng.choice(["", "", "metadata.name=a", *FIELD_SELECTORS[resource]])
            options = {"labelSelector": selector, "fieldSelector": fields, "limit": rng.choice([0, 1, 2, 3, 500])}
            with patch("kubesim.apiserver.verbs.read.candidate_keys", return_value=None):
                expected = pages(scanning.apiserver, resource, namespace, options)
            assert pages(indexed.apiserver, resource, namespace, options) == expected
            selected = [each for each in scanning.list(resource, namespace) if parse(selector).matches(labels_of(each))]
            assert indexed.list(resource, namespace, selector=selector) == selected
    assert indexed.digest == scanning.digest


@pytest.mark.sampled(1 / 2)
@for_seeds(6)
def test_a_list_equals_a_scan(seed):
    check_lists(seed, control_planes=1)


@pytest.mark.slow
@for_seeds(3)
def test_a_list_on_three_control_planes_equals_a_scan(seed):
    check_lists(seed, control_planes=3)


class PlainWatch:
    """An audit hook, which cannot see the expiry of Events."""

    def __init__(self, cluster, resource, namespace, selector, report):
        self.resource = resource
        self.selects = lambda obj: namespace in ("", namespace_of(obj)) and parse(selector).matches(labels_of(obj))
        self.keys = {key_of(obj) for obj in cluster.list(resource) if self.selects(obj)}
        self.report = report

    def __call__(self, time_ns, request, obj, revision):
        if request.resource != self.resource:
            return
        key = key_of(obj)
        if self.selects(obj) and not is_removal(request, obj, revision):
            self.report("MODIFIED" if key in self.keys else "ADDED", obj)
            self.keys.add(key)
        elif key in self.keys:
            self.report("DELETED", obj)
            self.keys.remove(key)


def check_watches(seed, control_planes):
    rng = Random(seed)
    cluster = started(rng, control_planes)
    got, expected, watches = [], [], []

    def note(events, number, kind, obj):
        events.append((number, kind, key_of(obj), obj["metadata"]["resourceVersion"]))

    for number in range(50):
        if rng.random() < 0.6:
            resource = rng.choice([each for each in RESOURCES if each != "events"])
            namespace = "" if resource == "nodes" else rng.choice(["", *NAMESPACES])
            selector = rng.choice(LABEL_SELECTORS)
            handle = cluster.watch(
                resource, lambda change, n=number: note(got, n, change.type, change.object), namespace, selector=selector
            )
            watches.append((handle, PlainWatch(cluster, resource, namespace, selector, partial(note, expected, number))))
            cluster.apiserver.audit.append(watches[-1][1])
        elif watches and rng.random() < 0.6:
            handle, plain = watches.pop(rng.randrange(len(watches)))
            handle.cancel()
            cluster.apiserver.audit.remove(plain)
        change_something(cluster, rng)
        cluster.run_for("3s")
        assert got == expected
        noted = {each for group in cluster.callbacks.watches._groups for numbers in group.numbers_by_key.values() for each in numbers}
        assert noted <= cluster.callbacks.functions.keys(), "a cancelled watch holds no memory"
    assert got


@for_seeds(6)
def test_watches_follow_a_plain_model(seed):
    check_watches(seed, control_planes=1)


@pytest.mark.slow
@for_seeds(3)
def test_watches_on_three_control_planes_follow_a_plain_model(seed):
    check_watches(seed, control_planes=3)


def test_each_watch_of_events_sees_the_expiry_of_its_own():
    cluster = Cluster(0)
    got = []
    for value in "xy":
        cluster.watch("Event", lambda change, value=value: got.append((value, change.type)), selector=f"app={value}")
    cluster.apply(EVENT | {"metadata": {"name": "a", "labels": {"app": "y"}}, "involvedObject": {"namespace": "default"}})
    cluster.run_for("2h")
    assert got == [("y", "ADDED"), ("y", "DELETED")]
