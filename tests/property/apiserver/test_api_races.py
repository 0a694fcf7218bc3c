"""Several clients write one object at once, and the steps of their requests interleave.

- The responses and the stored object are those of a plain model, for some order of the requests.
- A watch that resumes from a revision gets exactly the events of a watch that never broke, and these lead to the current list.
"""

from itertools import permutations
from random import Random
from typing import NamedTuple

import pytest
from hypothesis import example

from kubesim.api.errors import ApiError
from kubesim.api.meta import with_metadata
from kubesim.apiserver.requests import bind, create, delete, list_, patch, update
from kubesim.apiserver.server import ApiServer
from kubesim.etcd.local import LocalEtcd
from kubesim.kernel.loop import Kernel
from kubesim.kernel.time import MINUTE, SECOND, parse_time
from kubesim.selftest.lab import workload
from kubesim.testing import builders
from tests.property.apiserver.at_once import at_once
from tests.property.seeded import for_seeds

PODS, REPLICA_SETS = "pods", "replicasets.apps"
HOLD = "example.com/hold"
FINALIZER_OF = {"Background": (), "Foreground": ("foregroundDeletion",), "Orphan": ("orphan",)}
VALUES = {
    "create": [None], "label": ["x", "y"], "replace": ["x", "y"], "finalizers": [(), (), (HOLD,)], "bind": ["n1", "n2"],
    "resize": [1, 2, 3], "scale": [1, 2, 3], "status": [0, 1], "delete": [None, *FINALIZER_OF], "terminate": [None, 0, 10, 60],
}  # fmt: skip
COMMON_VERBS = ["create", "label", "replace", "finalizers"]
VERBS = {
    PODS: [*COMMON_VERBS, "bind", "bind", "terminate", "terminate"],
    REPLICA_SETS: [*COMMON_VERBS, "resize", "scale", "status", "delete"],
}


class Write(NamedTuple):
    verb: str
    value: object
    precondition: str  # "uid", "resourceVersion" or "". The value is that of the clients' last read.
    is_dry_run: bool


class Model(NamedTuple):
    """The stored object. None stands for an absent one."""

    label: str = "x"
    finalizers: tuple = ()
    generation: int = 1
    replicas: int = 1
    reported: int = 0  # the replicas in the status
    node: str = ""
    grace: int | None = None  # None unless it is being deleted
    stale: tuple = ("uid", "resourceVersion")  # the fields that differ from the clients' last read


def execute(model, write):
    """Return the status code of a write, and the object after it."""
    if write.verb == "create":
        return (409, model) if model else (200, None if write.is_dry_run else Model())
    if code := refusal(model, write):
        return code, model
    new = changed(model, write.verb, write.value)
    if write.is_dry_run or new == model:
        return 200, model
    if new.grace == 0 and not new.finalizers:
        return 200, None
    return 200, new._replace(stale=model.stale or ("resourceVersion",))


def refusal(model, write):
    if model is None:
        return 404
    is_deleted = model.grace is not None
    if write.precondition in model.stale or (write.verb == "bind" and (model.node or is_deleted)):
        return 409
    adds_finalizer = write.verb == "finalizers" and not set(write.value) <= set(model.finalizers)
    return 422 if adds_finalizer and is_deleted else None


def changed(model, verb, value):
    match verb:
        case "resize" | "scale":
            return model._replace(replicas=value, generation=model.generation + (value != model.replicas))
        case "delete":
            own = (HOLD,) if HOLD in model.finalizers else ()
            return deleted(model._replace(finalizers=own + FINALIZER_OF[value]) if value else model, 0)
        case "terminate":
            default = 30 if model.grace is None else model.grace
            grace = default if value is None else value
            return deleted(model, grace if model.node else 0)
    field = {"replace": "label", "status": "reported", "bind": "node"}.get(verb, verb)
    return model._replace(**{field: value})


def deleted(model, grace):
    """A second deletion can only shorten the grace period."""
    if model.grace is None:
        return model._replace(grace=grace, generation=model.generation + 1)
    return model._replace(grace=min(grace, model.grace))


def serial_results(model, writes):
    """Yield the status codes and the last state for each order of the writes."""
    for order in permutations(range(len(writes))):
        codes, state = [0] * len(writes), model
        for index in order:
            codes[index], state = execute(state, writes[index])
        yield codes, state


class Clients:
    def __init__(self, server, resource):
        self.server, self.resource = server, resource
        manifest = builders.pod("a") if resource == PODS else workload("ReplicaSet", "a", replicas=1)
        self.manifest = with_metadata(manifest, labels={"tier": "x"})
        self.last_read = server.call(create(resource, "default", self.manifest))

    def stored(self):
        return self.server.peek(self.resource, "default", "a")

    def as_model(self):
        if (obj := self.stored()) is None:
            return None
        metadata = obj["metadata"]
        return Model(
            label=metadata["labels"]["tier"],
            finalizers=tuple(metadata.get("finalizers", ())),
            generation=metadata["generation"],
            replicas=obj["spec"].get("replicas", 1),
            reported=obj["status"].get("replicas", 0),
            node=obj["spec"].get("nodeName", ""),
            grace=metadata.get("deletionGracePeriodSeconds"),
            stale=tuple(name for name in Model().stale if metadata[name] != self.last_read["metadata"][name]),
        )

    def request(self, write):
        target, value = (self.resource, "default", "a"), write.value
        known = {write.precondition: self.last_read["metadata"][write.precondition]} if write.precondition else {}
        options = {"dryRun": True} if write.is_dry_run else {}
        match write.verb:
            case "create":
                return create(self.resource, "default", self.manifest, **options)
            case "replace":
                return update(self.resource, with_metadata(self.last_read, labels={"tier": value}), **options)
            case "label":
                return patch(*target, {"metadata": {"labels": {"tier": value}, **known}}, **options)
            case "finalizers":
                return patch(*target, {"metadata": {"finalizers": list(value) or None, **known}}, **options)
            case "bind":
                request = bind("default", "a", "", value)
                request.obj["metadata"].update(known)
                request.options = options
                return request
            case "delete":
                return delete(*target, propagationPolicy=value, preconditions=known, **options)
            case "terminate":
                return delete(*target, gracePeriodSeconds=value, preconditions=known, **options)
        body = {"metadata": known, "spec": {"replicas": value}, "status": {"replicas": value}}  # each endpoint must ignore the other part
        return patch(*target, body, subresource="" if write.verb == "resize" else write.verb, **options)


def draw_write(rng, verbs):
    verb = rng.choice(verbs)
    preconditions = ["", "", "resourceVersion", "uid" if verb in ("bind", "delete", "terminate") else ""]
    precondition = "resourceVersion" if verb == "replace" else rng.choice(preconditions)
    return Write(verb, rng.choice(VALUES[verb]), precondition, is_dry_run=rng.random() < 0.1)


def is_atomic(model, write):
    """As upstream, a Pod without a grace period is deleted in two writes, between which other clients can see it."""
    return write.verb != "terminate" or bool(model and model.node and write.value != 0 and model.grace != 0)


class Watcher:
    def __init__(self, server, resource, labels="", fields=""):
        self.server, self.resource = server, resource
        self.selection = {"label_selector": labels, "field_selector": fields, "on_ready": lambda: None}
        self.listing = list_(resource, labelSelector=labels, fieldSelector=fields)
        self.items, self.first_revision, self.watch = server.watch_list(resource, **self.selection)
        self.events = []

    def catch_up(self):
        for event in self.watch.take():
            assert (event.type == "ADDED") == (not self.items)
            assert event.obj["metadata"]["resourceVersion"] == str(event.revision)
            self.items = [] if event.type == "DELETED" else [event.obj]
            self.events.append(event)
        assert self.items == self.server.call(self.listing)["items"]

    def resume(self, rng):
        revision = rng.randint(self.first_revision, self.server.store.revision)
        try:
            watch = self.server.watch(self.resource, revision=revision, **self.selection)
        except ApiError as error:
            assert error.code == 410 and revision < self.server.store.compact_revision
            return
        missed = [(each.type, each.obj) for each in self.events if each.revision > revision]
        assert [(each.type, each.obj) for each in watch.take()] == missed
        watch.cancel()


def deletion_time_ns(obj):
    """When an object was first deleted. A shorter grace period counts from then too."""
    return parse_time(obj["metadata"]["deletionTimestamp"]) - obj["metadata"]["deletionGracePeriodSeconds"] * SECOND


@pytest.mark.sampled(1 / 2)
@pytest.mark.parametrize("resource", VERBS)
@for_seeds(40)
@example(seed=1426823411)  # an update loses against the removal of the last finalizer
def test_concurrent_writes_take_effect_in_some_order(resource, seed):
    rng, kernel = Random(seed), Kernel(seed)
    server = ApiServer(kernel, LocalEtcd(kernel), watch_history_events_max=rng.choice([0, 5, 100]))
    fields = "spec.nodeName=n1" if resource == PODS else "metadata.name=a"
    watchers = [Watcher(server, resource, *each) for each in ((), ("tier=x",), ("", fields), ("tier!=x", fields))]
    clients = Clients(server, resource)
    deleted_ns = {}  # by uid
    for _ in range(30):
        before = clients.as_model()
        verbs = VERBS[resource] + ["create"] * (0 if before else 8)
        writes = [draw_write(rng, verbs) for _ in range(rng.randint(1, 3))]
        if not all(is_atomic(before, each) for each in writes):
            del writes[1:]
        outcomes = at_once(server, list(map(clients.request, writes)), rng.randrange, between=lambda: None)
        codes = [each.code if isinstance(each, ApiError) else 200 for each in outcomes]
        assert (codes, clients.as_model()) in list(serial_results(before, writes)), (before, writes, codes, clients.as_model())

        stored = clients.stored()
        if stored and "deletionTimestamp" in stored["metadata"]:
            assert deletion_time_ns(stored) == deleted_ns.setdefault(stored["metadata"]["uid"], kernel.now_ns)
        if stored and rng.random() < 0.8:
            clients.last_read = stored
        kernel.run_due(kernel.now_ns + rng.choice([0, SECOND, 2 * MINUTE]))
        for watcher in watchers:
            watcher.catch_up()
        rng.choice(watchers).resume(rng)
