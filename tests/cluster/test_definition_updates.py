"""A CRD is updated while its objects are watched, as by the upgrade of an operator or the injection of a caBundle."""

import pytest

from kubesim import ApiError, Cluster
from kubesim.apiserver.custom_resources import RESOURCE as DEFINITIONS
from kubesim.apiserver.requests import patch
from kubesim.testing import explore
from tests.property.apiserver.definition_model import FINALIZER, RELEASE, Model, Version, webhook

NAME, URL = "apps.example.com", "https://convert.example/"
SCHEMA = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
VERSION = {"name": "v1", "served": True, "storage": True, "schema": SCHEMA}
CRD = {
    "apiVersion": "apiextensions.k8s.io/v1",
    "kind": "CustomResourceDefinition",
    "metadata": {"name": NAME},
    "spec": {"group": "example.com", "scope": "Namespaced", "names": {"kind": "App", "plural": "apps"}, "versions": [VERSION]},
}
UPDATES = {"label": {"metadata": {"labels": {"release": "2"}}}, "short-name": {"spec": {"names": {"shortNames": ["ap"]}}}}


def app(name):
    return {"apiVersion": "example.com/v1", "kind": "App", "metadata": {"name": name}}


def secret_of(parent):
    metadata = parent["metadata"]
    owner = {"apiVersion": "example.com/v1", "kind": "App", "name": metadata["name"], "uid": metadata["uid"], "controller": True}
    return {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": metadata["name"], "ownerReferences": [owner]}}


def reconcile(client, namespace, name):
    if (parent := client.get("App", name, namespace)) and not client.get("Secret", name, namespace):
        client.create(secret_of(parent))


def update_definition(cluster, how):
    cluster.run_for("5s")
    cluster.patch("CustomResourceDefinition", NAME, UPDATES[how], patch_type="merge")
    cluster.run_for("5s")


@pytest.mark.slow
@pytest.mark.parametrize("how", UPDATES)
def test_dependents_are_collected_after_an_update_of_their_owners_definition(how):
    with Cluster(nodes=1) as cluster:
        cluster.apply(CRD, app("shop"))
        cluster.apply(secret_of(cluster.get("App", "shop")))
        update_definition(cluster, how)
        cluster.delete("App", "shop")
        cluster.run_for("10m")
        assert cluster.list("Secret", "default") == []


@pytest.mark.slow
def test_a_controller_still_gets_events_after_an_upgrade_of_its_definition():
    def scenario(cluster):
        cluster.apply(CRD, app("old"))
        cluster.add_controller("App", reconcile, owns=["Secret"])
        update_definition(cluster, "short-name")
        cluster.apply(app("new"))
        cluster.run_until_converged()
        assert [each["metadata"]["name"] for each in cluster.list("Secret", "default")] == ["new", "old"]

    explore(scenario, max_runs=3, budget=0)


@pytest.fixture
def upgraded():
    """A cluster whose App "shop" was written in v1, before v2 became the storage version. A webhook converts between them."""
    model = Model("example.com", {"url": URL}, {"v1": Version()})
    with Cluster(nodes=0) as cluster:
        cluster.webhooks.register(URL, webhook)
        cluster.apply(model.definition(), {**app("shop"), "metadata": {"name": "shop", "finalizers": [FINALIZER]}, "spec": {"size": 2}})
        model.versions["v2"], model.storage, model.has_webhook = Version(), "v2", True
        cluster.apply(model.definition())
        yield cluster


def test_a_saved_cluster_keeps_the_version_of_each_objects_last_write(upgraded, tmp_path):
    upgraded.save(tmp_path / "saved.json.gz")
    with Cluster.load(tmp_path / "saved.json.gz") as loaded:
        loaded.webhooks.register(URL, webhook)
        assert loaded.get("App", "shop")["spec"] == {"count": 2}


def test_a_controller_reads_and_writes_an_object_of_an_earlier_version(upgraded):
    def double(client, namespace, name):
        if (obj := client.get("App", name, namespace))["spec"] == {"count": 2}:
            client.update({**obj, "apiVersion": "example.com/v1", "spec": {"size": 4}})

    upgraded.add_controller("App", double)
    assert upgraded.run_until_converged().get("App", "shop")["spec"] == {"count": 4}


def test_the_deletion_of_a_definition_waits_for_its_conversion_webhook(upgraded):
    upgraded.webhooks.forget(URL)
    upgraded.delete("CustomResourceDefinition", NAME)
    with pytest.raises(ApiError, match=r"conversion webhook for example\.com/v1, Kind=App failed"):
        upgraded.run_until_converged().get("App", "shop")
    upgraded.webhooks.register(URL, webhook)
    upgraded.run_for("5s")
    upgraded.patch("App", "shop", RELEASE, patch_type="merge")
    assert upgraded.run_until_converged().list("CustomResourceDefinition") == []


def test_an_object_cannot_be_patched_once_its_stored_version_is_removed(upgraded):
    upgraded.apiserver.call(patch(DEFINITIONS, "", NAME, {"status": {"storedVersions": ["v2"]}}, subresource="status"))
    upgraded.patch("CustomResourceDefinition", NAME, [{"op": "remove", "path": "/spec/versions/0"}], patch_type="json")
    with pytest.raises(ApiError, match=r"request to convert CR from an invalid group/version: example\.com/v1"):
        upgraded.run_until_converged().patch("App", "shop", RELEASE, patch_type="merge")


def test_a_controller_cannot_store_a_field_that_the_schema_lacks():
    def add_field(client, namespace, name):
        client.update({**client.get("App", name, namespace), "spec": {"size": 2, "undeclared": 1}})

    with Cluster(nodes=0) as cluster:
        cluster.apply(Model("example.com", {}, {"v1": Version()}).definition(), {**app("shop"), "spec": {"size": 2}})
        cluster.add_controller("App", add_field)
        shop = cluster.run_until_converged().get("App", "shop")
        assert (shop["spec"], shop["metadata"]["generation"]) == ({"size": 2}, 1)


def test_a_policy_gets_its_parameter_in_the_version_that_it_names(upgraded):
    header = {"apiVersion": "admissionregistration.k8s.io/v1", "metadata": {"name": "sizes"}}
    rule = {"apiGroups": [""], "apiVersions": ["v1"], "resources": ["secrets"], "operations": ["CREATE"]}
    policy = {"paramKind": {"apiVersion": "example.com/v1", "kind": "App"}, "matchConstraints": {"resourceRules": [rule]}}
    policy["validations"] = [{"expression": "false", "messageExpression": "'size ' + string(params.spec.size)"}]
    binding = {"policyName": "sizes", "validationActions": ["Deny"], "paramRef": {"name": "shop", "parameterNotFoundAction": "Deny"}}
    upgraded.patch("App", "shop", {"spec": {"count": 3}}, patch_type="merge")
    upgraded.apply({**header, "kind": "ValidatingAdmissionPolicy", "spec": policy})
    upgraded.apply({**header, "kind": "ValidatingAdmissionPolicyBinding", "spec": binding})
    with pytest.raises(ValueError, match="denied request: size 3"):
        upgraded.apply(secret_of(upgraded.get("App", "shop")))


def sized_definition(maximum, *versions):
    size = {"type": "integer", "maximum": maximum}
    spec = {"type": "object", "required": ["size"], "properties": {"size": size, "tier": {"type": "string"}}}
    schema = {"openAPIV3Schema": {"type": "object", "properties": {"spec": spec}}}
    served = [{"name": name, "served": True, "storage": name == "v1", "schema": schema} for name in ("v1", *versions)]
    return CRD | {"spec": CRD["spec"] | {"versions": served}}


@pytest.mark.parametrize(
    ("refused", "message"),
    [
        (app("b") | {"spec": {"size": 99}}, "less than or equal to 5"),
        (app("b") | {"apiVersion": "example.com/v2", "spec": {"size": 99}}, "less than or equal to 5"),
        (app("b") | {"spec": {"tier": "gold"}}, "size: Required"),
        (app("c") | {"metadata": {"name": "c", "namespace": "absent"}, "spec": {"size": 1}}, "add the Namespace"),
    ],
)
def test_a_refused_manifest_with_a_changed_definition_writes_nothing(refused, message):
    cluster = Cluster(nodes=0)
    cluster.apply(sized_definition(10), app("a") | {"spec": {"size": 1}}, app("b") | {"spec": {"size": 1}})
    before = [cluster.get("CustomResourceDefinition", NAME), cluster.list("App")]
    with pytest.raises(ValueError, match=message):
        cluster.apply(sized_definition(5, "v2"), app("a") | {"spec": {"size": 2}}, refused)
    assert [cluster.get("CustomResourceDefinition", NAME), cluster.list("App")] == before


def test_an_unchanged_value_passes_a_stricter_definition():
    cluster = Cluster(nodes=0)
    cluster.apply(sized_definition(10), app("a") | {"spec": {"size": 9}})
    cluster.apply(sized_definition(5), app("a") | {"spec": {"size": 9, "tier": "gold"}})
    assert cluster.get("App", "a")["spec"] == {"size": 9, "tier": "gold"}
