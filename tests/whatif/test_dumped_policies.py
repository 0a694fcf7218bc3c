"""A question checks its manifests against a dump's validating policies, with the verdict of the cluster that was dumped."""

import pytest

from kubesim import Cluster, whatif
from kubesim.testing import builders
from tests.whatif.dumps import warns

pytestmark = pytest.mark.slow
KINDS = "Node Namespace Pod Deployment ReplicaSet ServiceAccount ValidatingAdmissionPolicy ValidatingAdmissionPolicyBinding"
ADMISSION = "admissionregistration.k8s.io/v1"
NO_LATEST = "{}.containers.all(c, !c.image.endsWith(':latest'))"
TARGETS = {"pods": ("", "object.spec"), "deployments": ("apps", "object.spec.template.spec")}
QUESTIONS = {
    "capacity": whatif.capacity,
    "capacity at least": lambda *inputs, **options: whatif.capacity(*inputs, at_least=1, **options),
    "preflight": whatif.preflight,
    "preflight to a version": lambda *inputs, **options: whatif.preflight(*inputs, target_version="1.37", **options),
    "drain": lambda cluster, *sources, **options: whatif.drain(cluster, "node-1", *sources, **options),
    "plan": lambda *inputs, **options: whatif.plan(*inputs, pools=[{"name": "main", "price": 1}], simulations=0, **options),
}


def rule(resource):
    return {"apiGroups": [TARGETS[resource][0]], "apiVersions": ["v1"], "operations": ["CREATE", "UPDATE"], "resources": [resource]}


def policy(resource="pods", expression=None, actions=("Deny",), **fields):
    head = {"apiVersion": ADMISSION, "metadata": {"name": "rule"}}
    validations = [{"expression": expression or NO_LATEST.format(TARGETS[resource][1])}]
    spec = {"matchConstraints": {"resourceRules": [rule(resource)]}, "validations": validations, **fields}
    return [
        {**head, "kind": "ValidatingAdmissionPolicy", "spec": spec},
        {**head, "kind": "ValidatingAdmissionPolicyBinding", "spec": {"policyName": "rule", "validationActions": list(actions)}},
    ]


def mutator(resource):
    hook = {"name": "pin.example.com", "rules": [rule(resource)], "clientConfig": {"url": "https://pin.invalid/"}}
    hook |= {"sideEffects": "None", "admissionReviewVersions": ["v1"]}
    return {"apiVersion": ADMISSION, "kind": "MutatingWebhookConfiguration", "metadata": {"name": "pin"}, "webhooks": [hook]}


def app(name, tag):
    spread = {"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": {"app": name}}}
    affinity = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [spread]}}
    return builders.deployment(name, 2, cpu="3", image=f"app:{tag}", pod={"affinity": affinity})


def live(policies, tag="1"):
    cluster = Cluster([builders.node(f"node-{number}", labels={"pool": "main"}) for number in range(1, 5)])
    cluster.apply(app("web", tag))
    cluster.run_until_converged().apply(policies)
    return cluster


def dumped(cluster, *more):
    return Cluster.from_snapshot([*(each for kind in KINDS.split() for each in cluster.list(kind)), *more])


def is_denied(question, cluster, manifest, **options):
    try:
        answer = QUESTIONS[question](cluster, manifest, **options)
    except ValueError as error:
        return "ValidatingAdmissionPolicy 'rule'" in str(error)
    return any("ValidatingAdmissionPolicy 'rule'" in each.message for each in answer.findings if each.harmful)


@pytest.mark.parametrize("resource", TARGETS)
@pytest.mark.parametrize("question", QUESTIONS)
def test_a_dump_denies_what_the_live_cluster_denies(question, resource):
    source = live(policy(resource))
    dump = dumped(source)
    assert is_denied(question, dump, app("new", "latest"))
    assert not is_denied(question, dump, app("new", "2"))
    update = app("web", "latest")
    assert is_denied(question, dump, update) == is_denied(question, source, update)


def test_the_replacements_of_dumped_pods_are_not_checked():
    answer = whatif.preflight(dumped(live(policy(), tag="latest")), app("new", "2"))
    assert not answer.harmful
    assert not warns(answer, "taken to be admitted")


@pytest.mark.parametrize(
    "policies",
    [
        policy(actions=["Warn"]),
        policy(expression="request.userInfo.username == 'admin'"),
        policy(expression="authorizer.group('').resource('pods').check('delete').allowed() == false"),
        policy(expression="params.data.allowed == 'yes'", paramKind={"apiVersion": "v1", "kind": "ConfigMap"}),
    ],
)
def test_a_policy_that_only_warns_or_needs_a_user_or_a_parameter_denies_nothing(policies):
    assert not whatif.capacity(dumped(live([]), *policies), app("new", "latest")).harmful


def test_a_trusted_policy_denies_nothing():
    assert not is_denied("capacity", dumped(live(policy())), app("new", "latest"), trust=["rule"])


@pytest.mark.parametrize("resource", TARGETS)
@pytest.mark.parametrize("question", ["capacity", "preflight", "drain", "plan"])
def test_a_denial_is_unchecked_if_a_mutating_webhook_matches_too(question, resource):
    dump = dumped(live(policy(resource)), mutator(resource))
    assert "webhook pin may change it first" in QUESTIONS[question](dump, app("new", "latest")).unchecked["policy rule"]


def test_a_mutating_webhook_of_another_kind_casts_no_doubt():
    assert is_denied("capacity", dumped(live(policy("deployments")), mutator("pods")), app("new", "latest"))
