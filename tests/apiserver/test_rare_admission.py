"""Refusals of the admission plugins and of webhooks that ordinary objects never meet, and kubectl's move to server-side apply."""

import json
from base64 import b64encode

import pytest

from kubesim.apiserver.admission import ORDER
from kubesim.apiserver.requests import Request, create, delete, get, patch

from .builders import config_map, namespace, pod, service
from .conftest import Api
from .test_dynamic_admission import URL, allowed, policy, webhook

MIRROR = {"kubernetes.io/config.mirror": "hash"}
TOKEN_PATH = "/var/run/secrets/kubernetes.io/serviceaccount"
LAST_APPLIED = "kubectl.kubernetes.io/last-applied-configuration"
SECRET_VARIABLE = {"name": "c", "image": "i", "env": [{"name": "KEY", "valueFrom": {"secretKeyRef": {"name": "other", "key": "k"}}}]}


@pytest.fixture
def strict():
    """A server with all plugins, and the namespace's default account."""
    api = Api(profile=ORDER)
    api(create("serviceaccounts", "default", {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "default"}}))
    return api


def refusal(api, request):
    return api.outcome(request)[1].partition(" is forbidden: ")[2]


@pytest.mark.parametrize(
    ("spec", "why"),
    [
        ({"volumes": [{"name": "v", "secret": {"secretName": "own"}}], "imagePullSecrets": [{"name": "pull"}]}, ""),
        ({"volumes": [{"name": "v", "secret": {"secretName": "pull"}}]}, 'volume with secret.secretName="pull" {} secret'),
        ({"initContainers": [SECRET_VARIABLE]}, 'init container c with envVar KEY referencing secret.secretName="other" {} secret'),
        ({"containers": [SECRET_VARIABLE]}, 'container c with envVar KEY referencing secret.secretName="other" {} secret'),
        ({"imagePullSecrets": [{"name": "pull"}, {"name": "own"}]}, 'imagePullSecrets[1].name="own" {} imagePullSecret'),
    ],
)
def test_an_account_can_limit_the_secrets_of_its_pods(api, spec, why):
    metadata = {"name": "app", "annotations": {"kubernetes.io/enforce-mountable-secrets": "true"}}
    api(create("serviceaccounts", "default", {"metadata": metadata, "secrets": [{"name": "own"}], "imagePullSecrets": [{"name": "pull"}]}))
    expected = why.format("is not allowed because service account app does not reference that")
    assert refusal(api, create("pods", "default", pod(spec={"serviceAccountName": "app", **spec}))) == expected


@pytest.mark.parametrize(
    ("spec", "annotations", "mounts"),
    [
        ({}, {}, ["kube"]),
        ({"automountServiceAccountToken": False}, {}, []),
        ({"nodeName": "a"}, MIRROR, []),
        (
            {
                "containers": [{"name": "c", "image": "i", "volumeMounts": [{"name": "mine", "mountPath": TOKEN_PATH}]}],
                "volumes": [{"name": "mine", "emptyDir": {}}],
            },
            {},
            ["mine"],
        ),
    ],
)
def test_which_pods_get_a_token(strict, spec, annotations, mounts):
    [container] = strict(create("pods", "default", pod(spec=spec, annotations=annotations)))["spec"]["containers"]
    assert [each["name"][:4] for each in container.get("volumeMounts", ())] == mounts


def test_a_mirror_pod_has_no_account(strict):
    mirror = pod(spec={"nodeName": "a", "serviceAccountName": "default"}, annotations=MIRROR)
    assert refusal(strict, create("pods", "default", mirror)) == "a mirror pod may not reference service accounts"


def test_a_node_writes_only_its_own_mirror_pods(strict):
    def as_node(request):
        request.options = {**request.options, "userInfo": {"username": "system:node:a", "groups": ["system:nodes"]}}
        return refusal(strict, request)

    strict(create("pods", "default", pod("far", {"nodeName": "b"})))
    assert as_node(create("pods", "default", pod("own", {"nodeName": "a"}, annotations=MIRROR))) == ""
    assert as_node(create("pods", "default", pod("plain", {"nodeName": "a"}))) == 'node "a" can only create and delete mirror pods'
    assert as_node(patch("pods", "default", "own", {"metadata": {"labels": {"a": "b"}}})).endswith("create and delete mirror pods")
    assert as_node(delete("pods", "default", "far")) == 'node "a" can only delete pods with spec.nodeName set to itself'
    assert as_node(delete("pods", "default", "own")) == ""


@pytest.mark.parametrize(
    ("selector", "why"),
    [("a=1", ""), ("a=2", "pod node label selector conflicts with its namespace node label selector"), ("a", "invalid selector: [a]")],
)
def test_the_node_selector_of_a_namespace(strict, selector, why):
    strict(patch("namespaces", "", "default", {"metadata": {"annotations": {"scheduler.alpha.kubernetes.io/node-selector": selector}}}))
    assert refusal(strict, create("pods", "default", pod(spec={"nodeSelector": {"a": "1"}}))) == why


@pytest.mark.parametrize(
    ("spec", "why"),
    [
        ({"overhead": {"cpu": "1"}, "nodeSelector": {"a": "1"}}, ""),
        ({"overhead": {"cpu": "2"}}, "pod rejected: Pod's Overhead doesn't match RuntimeClass's defined Overhead"),
        ({"nodeSelector": {"a": "2"}}, "conflict: runtimeClass.scheduling.nodeSelector[a] = 1; pod.spec.nodeSelector[a] = 2"),
    ],
)
def test_a_pod_must_agree_with_its_runtime_class(api, spec, why):
    toleration = {"key": "sandbox", "operator": "Exists"}
    scheduling = {"nodeSelector": {"a": "1"}, "tolerations": [toleration]}
    runtime = {"metadata": {"name": "vm"}, "handler": "vm", "overhead": {"podFixed": {"cpu": "1"}}, "scheduling": scheduling}
    api(create("runtimeclasses.node.k8s.io", "", runtime))
    assert refusal(api, create("pods", "default", pod(spec={"runtimeClassName": "vm", **spec}))) == why
    assert why or toleration in api(get("pods", "default", "p"))["spec"]["tolerations"]


@pytest.mark.parametrize(
    ("label", "value", "why"),
    [("enforce", "strict", "must be one of privileged, baseline, restricted"), ("warn-version", "1.36", 'must be "latest" or "v1.x"')],
)
def test_the_security_labels_of_a_namespace_are_checked(api, label, value, why):
    key = f"pod-security.kubernetes.io/{label}"
    outcome = api.outcome(create("namespaces", "", namespace("shop") | {"metadata": {"name": "shop", "labels": {key: value}}}))
    assert outcome == (422, f'Namespace "shop" is invalid: metadata.labels[{key}]: Invalid value: "{value}": {why}')


@pytest.mark.parametrize(("term", "is_counted"), [({}, False), ({"namespaces": ["a"]}, True), ({"namespaceSelector": {}}, True)])
@pytest.mark.parametrize("strength", ["required", "preferred"])
def test_a_quota_can_forbid_affinity_across_namespaces(api, term, is_counted, strength):
    scopes = {"matchExpressions": [{"scopeName": "CrossNamespacePodAffinity", "operator": "Exists"}]}
    api(create("resourcequotas", "default", {"metadata": {"name": "q"}, "spec": {"hard": {"pods": "0"}, "scopeSelector": scopes}}))
    api(patch("resourcequotas", "default", "q", {"status": {"hard": {"pods": "0"}, "used": {"pods": "0"}}}, "merge", "status"))
    term = {"topologyKey": "zone", **term}
    rules = {
        f"{strength}DuringSchedulingIgnoredDuringExecution": [term if strength == "required" else {"weight": 1, "podAffinityTerm": term}]
    }
    found = refusal(api, create("pods", "default", pod(spec={"affinity": {"podAntiAffinity": rules}})))
    assert found == ("exceeded quota: q, requested: pods=1, used: pods=0, limited: pods=0" if is_counted else "")


def encoded(text):
    return b64encode(text.encode()).decode()


@pytest.mark.parametrize(
    ("kind", "response", "why"),
    [
        ("Mutating", {"patch": encoded("[]")}, "webhook returned response.patch but not response.patchType"),
        ("Mutating", {"patchType": "JSONPatch"}, "webhook returned response.patchType but not response.patch"),
        ("Mutating", {"patchType": "Merge", "patch": encoded("[]")}, 'webhook returned invalid response.patchType of "Merge"'),
        ("Mutating", {"patchType": "JSONPatch", "patch": encoded("{}")}, "cannot unmarshal object into Go value of type jsonpatch.Patch"),
        ("Mutating", {"patchType": "JSONPatch", "patch": encoded("[")}, "received undecodable patch in webhook response"),
        ("Mutating", {"patchType": "JSONPatch", "patch": encoded('[{"op": "remove", "path": "/a/b"}]')}, "Internal error occurred"),
        ("Validating", {"patchType": "JSONPatch"}, "validating webhook may not return response.patchType"),
    ],
)
def test_a_malformed_answer_of_a_webhook_fails_the_request(api, kind, response, why):
    webhook(api, kind)
    api.server.outbound_client.register(URL, lambda review: allowed(review, **response))
    code, message = api.outcome(create("configmaps", "default", config_map()))
    assert code == 500 and why in message


def test_a_variable_that_fails_is_named(api):
    policy(api, {"expression": "variables.size == 'big'"}, variables=[{"name": "size", "expression": "object.data.size"}])
    assert (
        'composited variable "size" fails to evaluate: no such key: size' in api.outcome(create("configmaps", "default", config_map()))[1]
    )


@pytest.mark.parametrize(("failure_policy", "code"), [("Ignore", 200), ("Fail", 422)])
def test_a_match_condition_that_fails_follows_the_failure_policy(api, failure_policy, code):
    conditions = [{"name": "big", "expression": "object.data.size == 'big'"}]
    policy(api, {"expression": "false"}, matchConditions=conditions, failurePolicy=failure_policy)
    assert api.outcome(create("configmaps", "default", config_map()))[0] == code


@pytest.mark.parametrize(("live", "manager", "code"), [("v", "kubectl", 200), ("edited", "kubectl", 409), ("v", "other", 409)])
def test_kubectl_takes_over_what_it_applied_on_the_client(live, manager, code):
    api = Api(track_fields=True)
    api(create("configmaps", "default", config_map(annotations={LAST_APPLIED: json.dumps(config_map())}) | {"data": {"k": live}}))
    body = config_map() | {"data": {"k": "new"}}
    assert api.outcome(Request("patch", "configmaps", "default", "a", body, "", {"patchType": "apply", "fieldManager": manager}))[0] == code
    if code == 200:
        stored = api(get("configmaps", "default", "a"))
        assert stored["data"] == json.loads(stored["metadata"]["annotations"][LAST_APPLIED])["data"] == {"k": "new"}


def test_an_update_keeps_the_port_of_a_health_check(api):
    manifest = service(type="LoadBalancer", externalTrafficPolicy="Local")
    port = api(create("services", "default", manifest))["spec"]["healthCheckNodePort"]
    assert api(Request("update", "services", "default", "s", manifest))["spec"]["healthCheckNodePort"] == port


def test_the_optional_plugins_pull_always_and_tolerate_extended_resources(strict):
    container = {"name": "c", "image": "i:1", "resources": {"limits": {"example.com/gpu": "1"}}}
    volume = {"name": "v", "image": {"reference": "data:1"}}
    spec = strict(create("pods", "default", pod(spec={"containers": [container], "volumes": [volume]})))["spec"]
    assert spec["containers"][0]["imagePullPolicy"] == spec["volumes"][0]["image"]["pullPolicy"] == "Always"
    assert {"key": "example.com/gpu", "operator": "Exists", "effect": "NoSchedule"} in spec["tolerations"]


@pytest.mark.parametrize(("names", "subject"), [("a", "a"), ("ba", "a (and 1 other pod)"), ("cba", "a (and 2 other pods)")])
def test_a_stricter_namespace_warns_of_its_pods(api, names, subject):
    for name in names:
        api(create("pods", "default", pod(name, {"hostNetwork": True})))
    request = patch("namespaces", "", "default", {"metadata": {"labels": {"pod-security.kubernetes.io/enforce": "baseline"}}})
    request.options = {**request.options, "warnings": []}
    api(request)
    assert request.options["warnings"] == [
        'existing pods in namespace "default" violate the new PodSecurity enforce level "baseline:latest"',
        f"{subject}: host namespaces",
    ]


def test_a_policy_that_only_warns_admits_the_object(api):
    policy(api, {"expression": "false", "message": "no"}, actions=("Warn",))
    request = create("configmaps", "default", config_map())
    request.options = {**request.options, "warnings": []}
    api(request)
    assert request.options["warnings"] == ["Validation failed for ValidatingAdmissionPolicy 'p' with binding 'b': no"]
