"""Pods with a host name or node of their own are defaulted and judged as if each were looked at whole."""

import sys
from typing import Any

import pytest

from kubesim.api.kinds.parts.per_pod_fields import shared_part
from kubesim.api.kinds.parts.pod_spec import default_pod_spec
from kubesim.api.kinds.parts.pod_validation import pod_spec_errors
from kubesim.api.kinds.pod import STRATEGY
from kubesim.api.memo import clear_memos
from kubesim.api.resources import pod_requests

Object = dict[str, Any]
FIELD = {"key": "metadata.name", "operator": "In", "values": ["n1"]}


def on_node(terms: list[Object]) -> Object:
    return {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": terms}}}


OWN: dict[str, Object] = {
    "nothing": {},
    "names": {"hostname": "db-0", "subdomain": "db"},
    "a node": {"affinity": on_node([{"matchFields": [FIELD]}])},
    "a node of its own": {"nodeName": "n1"},
    "a wrong name": {"hostname": "DB_0"},
    "a wrong node": {"nodeName": "N_1"},
    "no terms": {"hostname": "db-0", "affinity": on_node([])},
}


@pytest.mark.parametrize("image", ["web:1", ""])
@pytest.mark.parametrize("own", OWN.values(), ids=list(OWN))
def test_it_is_as_if_it_were_looked_at_whole(own: Object, image: str) -> None:
    template = {"containers": [{"name": "main", "image": image}]}
    metadata = {"name": "p", "namespace": "ns", "uid": "u", "creationTimestamp": "2026-01-01T00:00:00Z"}
    pods = [STRATEGY.default({"kind": "Pod", "apiVersion": "v1", "metadata": metadata, "spec": {**template, **own}}) for _ in range(2)]
    assert pods[0]["spec"] == pods[1]["spec"] == default_pod_spec({**template, **own})
    assert (shared_part(pods[0]["spec"]) is shared_part(pods[1]["spec"])) == bool(own)
    wrong = [str(error) for error in pod_spec_errors(pods[0]["spec"], "spec", is_pod=True)]
    assert [str(error) for error in STRATEGY.validate(pods[0])] == wrong
    assert bool(wrong) == (image == "" or own in (OWN["a wrong name"], OWN["a wrong node"], OWN["no terms"]))


def test_clearing_the_memos_releases_a_pods_containers():
    containers = [{"name": "app"}]
    before = sys.getrefcount(containers)
    pod_requests(shared_part({"containers": containers, "nodeName": "a"}))
    assert sys.getrefcount(containers) > before
    clear_memos()
    assert sys.getrefcount(containers) == before
