"""The compiled commit log against its reference: the same requests leave the same trace, the same objects and the same audit."""

import gc
from typing import Any

import pytest

from kubesim.apiserver.requests import Request, bind, create, delete
from kubesim.apiserver.server import ApiServer
from kubesim.etcd.local import LocalEtcd
from kubesim.kernel.loop import Kernel
from kubesim.observe.timeline import Timeline
from tests.apiserver.builders import namespace, pod


class Reference:
    def __init__(self, server):
        self.server = server

    def committed(self, request, resource, key, obj, revision, is_deleted):
        server, kernel = self.server, self.server.kernel
        if not is_deleted:
            dict.__setitem__(obj["metadata"], "resourceVersion", str(revision))
        kernel.trace.record(kernel.now_ns, request.user, request.verb, resource.name, key.decode(), revision)
        if resource.name == "events" and not is_deleted:
            kernel.trace.add(obj)
        if resource.affects_admission:
            server.pipeline.policy_changed(resource, revision)
        server.compactor.on_write()
        for hook in server.audit:
            hook(kernel.now_ns, request, obj, revision)


def told(debug: bool, is_reference: bool) -> list[Any]:
    """Everything that can be seen of a few writes of each kind."""
    kernel = Kernel(seed=5)
    server = ApiServer(kernel, LocalEtcd(kernel), debug=debug)
    if is_reference:
        server.storage.log = Reference(server)
    seen: list[Any] = []
    timeline = Timeline()
    server.audit += [timeline, lambda now_ns, request, obj, revision: seen.append((now_ns, repr(request), obj, revision))]
    server.call(create("namespaces", "", namespace("a")))  # policy
    made = server.call(create("pods", "a", pod(namespace="a")))
    name, uid = made["metadata"]["name"], made["metadata"]["uid"]
    server.call(bind("a", name, uid, "node"))
    bound = server.get("pods", "a", name)
    server.call(Request("update", "pods", "a", name, {**bound, "status": {**bound["status"], "phase": "Running"}}, "status"))
    server.call(create("leases.coordination.k8s.io", "a", {"metadata": {"name": "l"}, "spec": {"holderIdentity": "h"}}))
    server.call(delete("pods", "a", name, gracePeriodSeconds=0))
    assert [entry.revision for entry in timeline.entries()] == [revision for *_, revision in seen]
    assert all(int(obj["metadata"]["resourceVersion"]) == revision for _, text, obj, revision in seen if "delete" not in text)
    return [kernel.trace.digest(), seen, server.peek_all("pods"), server.admission.policy_revision, server.compactor.is_armed]


@pytest.mark.parametrize("debug", [False, True])
def test_commits_are_recorded_as_by_the_reference(debug: bool) -> None:
    assert told(debug, False) == told(debug, True)


def test_stored_objects_are_hidden_from_the_garbage_collector() -> None:
    kernel = Kernel()
    stored = ApiServer(kernel, LocalEtcd(kernel)).call(create("pods", "default", pod()))
    assert not any(map(gc.is_tracked, (stored, stored["spec"], stored["spec"]["containers"], stored["spec"]["containers"][0])))
