"""Correct machines with a program. Each program on a cluster keeps a ConfigMap with the spec of each Site."""

import json
import time
from contextlib import suppress

import kopf
from hypothesis import strategies as st
from hypothesis.stateful import precondition, rule
from kubernetes import client, config
from urllib3.exceptions import HTTPError

from kubesim.etcd import Key, Put, Unavailable
from kubesim.testing import QuorumMachine, strategies
from tests.property.controllers.write_checks import CheckedMachine

FIELDS = {
    "replicas": {"type": "integer", "minimum": 0, "maximum": 5},
    "zones": {"type": "array", "maxItems": 3, "items": {"type": "string", "nullable": True}},
}
SCHEMA = {"type": "object", "required": ["spec"], "properties": {"spec": {"type": "object", "properties": FIELDS}}}
DEFINITION = {
    "apiVersion": "apiextensions.k8s.io/v1",
    "kind": "CustomResourceDefinition",
    "metadata": {"name": "sites.example.com"},
    "spec": {
        "group": "example.com",
        "scope": "Namespaced",
        "names": {"kind": "Site", "plural": "sites"},
        "versions": [{"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": SCHEMA}}],
    },
}
BLOG = {"apiVersion": "example.com/v1", "kind": "Site", "metadata": {"name": "blog"}, "spec": {"replicas": 2, "zones": [None, "east"]}}
SITES = strategies.custom_objects(DEFINITION, examples=[BLOG]) | strategies.custom_objects(DEFINITION)


def page_of(site):
    """The page is named after the Site's uid, so that it never meets the page of a deleted namesake."""
    uid = site["metadata"]["uid"]
    owner = {"apiVersion": "example.com/v1", "kind": "Site", "name": site["metadata"]["name"], "uid": uid, "controller": True}
    metadata = {"name": uid, "labels": {"app": "page"}, "ownerReferences": [owner]}
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"spec": json.dumps(site["spec"], sort_keys=True)}}


def reconcile(api, namespace, name):
    if site := api.get("Site", name, namespace):
        api.patch("ConfigMap", site["metadata"]["uid"], page_of(site), namespace, patch_type="apply")


def write_page(site):
    """Write with a precondition, since a slow request may arrive after the writes of a restarted program."""
    api = client.CoreV1Api()
    page = page_of(site)
    metadata = page["metadata"]
    metadata["annotations"] = {"generation": str(site["metadata"]["generation"])}  # so that an undone edit changes the resourceVersion too
    try:
        stored = api.read_namespaced_config_map(metadata["name"], "default")
    except client.ApiException as error:
        if error.status != 404:
            raise
        api.create_namespaced_config_map("default", page)
    else:
        metadata["resourceVersion"] = stored.metadata.resource_version
        api.replace_namespaced_config_map(metadata["name"], "default", page)


def poll():
    config.load_kube_config()
    api = client.CustomObjectsApi()
    written = None
    while True:
        try:
            sites = api.list_namespaced_custom_object("example.com", "v1", "default", "sites")["items"]
            if sites != written:
                for site in sites:
                    write_page(site)
            written = sites
        except client.ApiException, HTTPError:
            written = None
        time.sleep(60)


def declare_handlers():
    @kopf.on.create("sites")
    @kopf.on.update("sites")
    @kopf.on.resume("sites")
    def publish(body, **_):
        write_page(body)


class Sites(CheckedMachine):
    def setup(self):
        self.cluster.apply(DEFINITION)
        self.names = set()

    @rule(site=SITES)
    def apply(self, site):
        self.cluster.apply(site)
        self.names.add(site["metadata"]["name"])

    @precondition(lambda self: len(self.names) > 1)  # so that the program has work in each example
    @rule()
    def delete(self):
        name = min(self.names)
        self.names.remove(name)
        self.cluster.delete("Site", name)

    def check_converged(self):
        super().check_converged()
        found = {page["metadata"]["name"]: page["data"] for page in self.cluster.list("ConfigMap", selector="app=page")}
        wanted = {site["metadata"]["uid"]: page_of(site)["data"] for site in self.cluster.list("Site")}
        assert found == wanted, f"the pages differ: {found} != {wanted}"


class Reconciler(Sites):
    def setup(self):
        super().setup()
        self.cluster.add_controller("Site", reconcile, owns=["ConfigMap"])


class LoadBalancers(Reconciler):
    control_planes = 3

    @rule(deployment=strategies.deployments())
    def deploy(self, deployment):
        self.cluster.apply(deployment)


class SpawnedClient(Sites):
    def setup(self):
        super().setup()
        self.cluster.spawn(poll)


class KopfOperator(Sites):
    def setup(self):
        super().setup()
        self.cluster.add_operator(declare_handlers)


class KopfOnStackedEtcd(KopfOperator):
    control_planes = 3


class KopfOnExternalEtcd(KopfOperator):
    control_planes = 2
    cluster_options = {"etcd_members": 3}  # noqa: RUF012


def sign(quorum, name):
    """Add three entries to a shared list, each once, whichever responses are lost."""
    etcd = quorum.client()
    while True:
        with suppress(Unavailable):
            stored = etcd.get("list")
            entries = json.loads(stored.value)
            if entries.count(name) == 3:
                return
            etcd.txn(Key("list").version == stored.version, Put("list", json.dumps([*entries, name])))
        time.sleep(0.5)


class EtcdClients(QuorumMachine):
    def setup(self):
        self.quorum.client().put("list", "[]")
        for name in ("alice", "bob"):
            self.quorum.spawn(sign, self.quorum, name, name=name)

    @rule(fault=st.runner().flatmap(lambda self: strategies.quorum_faults(self.quorum) | strategies.process_faults(self.quorum)))
    def inject_directly(self, fault):
        self.quorum.inject(**fault)

    def check_converged(self):
        assert sorted(json.loads(self.quorum.client().get("list").value)) == ["alice"] * 3 + ["bob"] * 3
