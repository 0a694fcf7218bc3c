"""Clusters share their fixed tables and default nodes, and nothing that happens in one reaches another."""

from kubesim import Cluster

DEFINITION = {
    "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "metadata": {"name": "sites.example.com"},
    "spec": {
        "group": "example.com", "scope": "Namespaced", "names": {"plural": "sites", "kind": "Site"},
        "versions": [{"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": {"type": "object"}}}],
    },
}  # fmt: skip


def test_a_cluster_is_the_same_after_another_has_changed():
    digest = Cluster(nodes=2).digest
    other = Cluster(nodes=2, zones=2, debug=True)
    other.apply(DEFINITION, {"apiVersion": "v1", "kind": "Node", "metadata": {"name": "node-1", "labels": {"a": "b"}}})
    other.run_until_converged()
    later = Cluster(nodes=2)
    assert "sites.example.com" in other.apiserver.registry.by_name and "sites.example.com" not in later.apiserver.registry.by_name
    assert later.digest == digest and "a" not in later.get("Node", "node-1")["metadata"]["labels"]
