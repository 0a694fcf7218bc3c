"""Deleting a CustomResourceDefinition wakes only the definitions that wait for a name."""

from unittest import mock

from kubesim import Cluster
from kubesim.api.conditions import is_true
from kubesim.apiserver.custom_resources import CustomResources

KIND = "CustomResourceDefinition"


def definition(plural, kind):
    version = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": {"type": "object"}}}
    spec = {"group": "example.com", "scope": "Cluster", "names": {"plural": plural, "kind": kind}, "versions": [version]}
    return {"apiVersion": "apiextensions.k8s.io/v1", "kind": KIND, "metadata": {"name": f"{plural}.example.com"}, "spec": spec}


def test_the_names_are_checked_a_few_times_for_each_deleted_definition():
    count = 16
    cluster = Cluster(nodes=1)
    cluster.apply(definition(f"k{number}s", f"K{number}") for number in range(count))
    cluster.run_until_converged()
    names_in_use = CustomResources._names_in_use
    with mock.patch.object(CustomResources, "_names_in_use", autospec=True, side_effect=names_in_use) as check:
        for number in range(count):
            cluster.delete(KIND, f"k{number}s.example.com")
        cluster.run_until_converged()
    assert cluster.list(KIND) == []
    assert check.call_count <= 2 * count


def test_a_waiting_definition_gets_the_name_of_a_deleted_one():
    cluster = Cluster(nodes=1)
    cluster.apply(definition("firsts", "Shared"))
    cluster.run_until_converged().apply(definition("seconds", "Shared"))
    assert not is_true(cluster.run_until_converged().get(KIND, "seconds.example.com"), "Established")
    cluster.delete(KIND, "firsts.example.com")
    assert is_true(cluster.run_until_converged().get(KIND, "seconds.example.com"), "Established")
