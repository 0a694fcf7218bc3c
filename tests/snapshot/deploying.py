"""Deploy manifests as kubectl and Helm do, and dump the cluster with ``kubesim snapshot``."""

import json

from kubesim import Cluster
from kubesim.api.meta import with_annotations, with_labels
from kubesim.apiserver.requests import Request
from kubesim.cli.main import main
from kubesim.cluster.names import resource_of
from kubesim.snapshot.kubectl import RESOURCES

# Stands in for kubectl, which takes seconds to start once for each resource. Like kubectl, it hides managed fields by default.
KUBECTL = """#!/bin/sh
for resource; do :; done
case "$*" in *--show-managed-fields*) file="$0.$resource.managed";; *) file="$0.$resource";; esac
if [ -f "$file" ]; then exec cat "$file"; fi
"""
TOOLS = ("kubectl", "helm", "server-side")


def deploy(cluster, tool, *objects):
    """Create objects with one of ``TOOLS``. As in a real cluster, they have managed fields."""
    cluster.apiserver.pipeline.fields.is_on = True
    for obj in objects:
        resource = resource_of(cluster.apiserver, obj["kind"])
        key = resource.name, "default" if resource.kind.namespaced else "", obj["metadata"]["name"]
        if tool == "kubectl":
            cluster.apply(obj)
        elif tool == "server-side":
            cluster.apiserver.call(Request("patch", *key, obj, options={"patchType": "apply", "fieldManager": "pipeline"}))
        else:
            labelled = with_labels(obj, {"app.kubernetes.io/managed-by": "Helm"})
            released = with_annotations(labelled, {"meta.helm.sh/release-name": "shop"})
            cluster.apiserver.call(Request("create", *key, released, options={"fieldManager": tool}))
    cluster.apiserver.pipeline.fields.is_on = False  # the Pods need none
    return cluster


def snapshot(cluster, folder, *flags):
    """Return the path of a cluster's dump."""
    kubectl = folder / "kubectl"
    kubectl.write_text(KUBECTL)
    kubectl.chmod(0o700)
    for resource in cluster.apiserver.registry.by_name.keys() & RESOURCES:
        if items := cluster.list(resource):
            (folder / f"kubectl.{resource}.managed").write_text(json.dumps({"kind": "List", "items": items}))
            for each in items:
                each["metadata"].pop("managedFields", None)
            (folder / f"kubectl.{resource}").write_text(json.dumps({"kind": "List", "items": items}))
    assert main(["snapshot", "-o", str(folder / "dump.json"), "--kubectl", str(kubectl), *flags]) == 0
    return folder / "dump.json"


def dumped(cluster, folder, **options):
    return Cluster.from_snapshot(snapshot(cluster, folder), **options)
