"""Start-up times, webhooks and upgrades: an answer uses what the dump says, and names what it could not check."""

import pytest

from kubesim import Cluster, whatif
from kubesim.testing import builders
from tests.whatif.dumps import ZONE, app, budget, container, load, local_volume, manifest, namespace, node, obj, pod, spec, warns

pytestmark = pytest.mark.slow

PROBE = {"httpGet": {"path": "/", "port": 80}}
ADMISSION = "admissionregistration.k8s.io/v1"


def dumped(*objects, nodes="abc"):
    return load(namespace(), *map(node, nodes), *objects)


def probed(**probes):
    return {"containers": [container("1", **(probes or {"readinessProbe": PROBE}))]}


def timed(objects, ready, started="03-01T08:00:00", restarts=0):
    """Give the Pods, which were bound at 03-01T08:00:00, the times at which their containers started and became ready."""
    for each in (each for each in objects if each["kind"] == "Pod"):
        for condition in each["status"]["conditions"][2:]:
            condition["lastTransitionTime"] = f"2026-{ready}Z"
        for status in each["status"]["containerStatuses"]:
            status |= {"restartCount": restarts, "state": {"running": {"startedAt": f"2026-{started}Z"}}}
    return objects


def rule(resource, group=""):
    return {"apiGroups": [group], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": [resource]}


def webhook(name, resource, service="guard", **fields):
    hook = {"name": f"{name}.example.com", "admissionReviewVersions": ["v1"], "sideEffects": "None", "rules": [rule(resource)]}
    hook |= {"clientConfig": {"service": {"namespace": "shop", "name": service}}, **fields}
    return obj(ADMISSION, "MutatingWebhookConfiguration", name, webhooks=[hook])


def policy(name, resource, **binding):
    body = {"matchConstraints": {"resourceRules": [rule(resource)]}, "validations": [{"expression": "true"}]}
    bound = {"policyName": name, "validationActions": ["Deny"], **binding}
    return [
        obj(ADMISSION, "ValidatingAdmissionPolicy", name, spec=body),
        obj(ADMISSION, "ValidatingAdmissionPolicyBinding", name, spec=bound),
    ]


@pytest.mark.parametrize(
    ("template", "times", "seconds"),
    [
        (probed(), {"ready": "03-01T08:04:07"}, 247),
        (probed(startupProbe=PROBE, readinessProbe=PROBE), {"ready": "03-01T08:04:00"}, 240),  # longer than the startup probe waits
        (
            spec(initContainers=[container("1", "migrate", command=["sleep", "80"])]),
            {"started": "03-01T08:01:30", "ready": "03-01T08:01:30"},
            90,
        ),
        (probed(), {"started": "03-05T10:00:00", "ready": "03-05T10:01:00", "restarts": 2}, 60),
        (probed(), {"ready": "03-07T15:00:00"}, 0),  # a probe failed for a while
        (spec(), {"ready": "03-01T08:09:00"}, 0),  # without a probe, only the node can have made it unready
    ],
)
def test_a_replacement_starts_as_slowly_as_the_dumped_pods(template, times, seconds):
    answer = whatif.drain(dumped(*timed(app("web", "a", template), **times)), "a")
    assert seconds - 1 <= answer.services["shop/web"] <= seconds + 6
    assert warns(answer, "how long") == (times["ready"] == "03-07T15:00:00")


def test_a_scripted_start_wins_over_the_dumped_one():
    cluster = dumped(*timed(app("web", "a", probed()), "03-01T08:04:00"))
    cluster.apply({"apiVersion": "kubesim.dev/v1alpha1", "kind": "Behavior", "metadata": {"name": "quick"}, "spec": {"readyAfter": "0s"}})
    assert whatif.drain(cluster, "a").services["shop/web"] < 10


@pytest.mark.parametrize("rolling", [0, 1, 2])
def test_only_a_budget_makes_an_upgrade_wait_for_a_slow_start(rolling):
    objects = timed(app("web", "ab", probed()), "03-01T08:08:00")
    assert whatif.drain(dumped(*objects), "a", "b", rolling=rolling).services["shop/web"] > 120
    answer = whatif.drain(dumped(*objects, budget("web", maxUnavailable=1)), "a", "b", rolling=rolling, strict=True)
    assert not answer.harmful and sum(len(step["replacements"]) for step in answer.steps) == (2 if rolling else 0)


def test_the_nodes_of_a_batch_are_drained_at_once():
    template = probed(readinessProbe={**PROBE, "initialDelaySeconds": 10}, lifecycle={"preStop": {"sleep": {"seconds": 25}}})
    cluster = dumped(*timed(app("web", "ab", template), "03-01T08:00:11"))
    assert whatif.drain(cluster, "a", "b", rolling=2).services["shop/web"] >= 9
    assert not whatif.drain(cluster, "a", "b").services


def test_in_place_a_pod_without_room_waits_for_its_own_node():
    answer = whatif.drain(dumped(*app("web", "a", spec("3")), *app("db", "b", spec("3")), nodes="ab"), selector="pool=main", rolling=0)
    assert not answer.pending and all(180 < seconds < 200 for seconds in answer.services.values()) and len(answer.services) == 2


@pytest.mark.parametrize("rolling", [None, 0])
def test_a_pod_that_returns_to_its_node_has_not_moved(rolling):
    cluster = dumped(*app("operator", "a", spec("100m", tolerations=[{"operator": "Exists"}])), *app("web", "bc", spec("2")))
    answer = whatif.drain(cluster, "a", rolling=rolling)
    assert answer.harmful and list(answer.returned.values()) == ["a"] and not answer.moved


def test_an_upgrade_remembers_a_pod_that_stays_terminating():
    objects = app("web", "ab", spec())
    objects[-2]["metadata"]["finalizers"] = ["example.com/hold"]
    answer = whatif.drain(dumped(*objects), selector="pool=main", rolling=1)
    assert answer.terminating == ["shop/web-5d8f7c-p0"]
    assert "on the finalizer example.com/hold" in answer.findings[0].message
    assert "on the finalizer example.com/hold" in answer.advice[0].message


def test_a_finalizer_is_not_blamed_for_a_pod_on_a_dead_node():
    objects = app("web", "ab", spec())
    objects[-2]["metadata"]["finalizers"] = ["example.com/hold"]
    cluster = dumped(*objects)
    cluster.fail_node("a")
    answer = whatif.drain(cluster, "a")
    assert answer.terminating and not answer.finalizers


def test_an_upgrade_says_when_it_needs_the_fresh_node_in_the_same_zone():
    mounted = spec(volumes=[{"name": "data", "persistentVolumeClaim": {"claimName": "ledger"}}])
    cluster = load(namespace(), node("a"), node("b", {ZONE: "west"}), *app("db", "a", mounted), *local_volume(ZONE, "east"))
    answer = whatif.drain(cluster, "a", rolling=1)
    assert not answer.pending and warns(answer, "--surge-zone next") and answer.report().verdict != "good"
    assert whatif.drain(cluster, "a", rolling=1, surge_zone="next").pending == {"shop/Deployment/db": 1}
    assert not whatif.drain(cluster, "b", rolling=1).unchecked


def test_an_answer_names_exactly_the_webhooks_and_policies_that_match_its_requests(tmp_path):
    elsewhere = {"matchLabels": {"team": "other"}}
    outsiders = [
        webhook("evictions", "pods/eviction"), webhook("routes", "services"), webhook("foreign", "pods", namespaceSelector=elsewhere),
        webhook("never", "pods", matchConditions=[{"name": "no", "expression": "object.metadata.labels.app == 'db'"}]),
        *policy("limits", "pods"), *policy("audited", "pods", validationActions=["Audit"]),
        *policy("unbound", "pods", matchResources={"objectSelector": elsewhere}),
    ]  # fmt: skip
    cluster = dumped(*app("web", "ab", spec()), *app("guard", "c", spec()), *outsiders)
    answer = whatif.drain(cluster, "a")
    assert answer.unchecked.keys() == {"webhook evictions", "policy limits"} and warns(answer, "pods/eviction")
    assert "webhook evictions" in str(answer) and "is not blocked" not in str(answer) and answer.report().verdict != "good"
    assert not answer.harmful and whatif.drain(cluster, "a", strict=True).harmful
    outage = whatif.outage(cluster, "a")
    assert list(outage.unchecked) == ["policy limits"]
    room = whatif.capacity(cluster, manifest("new", 1, spec()))
    assert not room.unchecked and not warns(room, "taken to be admitted")  # the policy has been evaluated
    assert "webhook evictions" in whatif.plan(cluster, pools=[{"name": "main", "price": 1}]).unchecked
    summary = str(whatif.drain(cluster, each="node"))  # guard has one replica
    assert summary.startswith("3 of 3 drains finish; 1 harmful: the longest interruption is")
    assert "The real outcome also depends on" in summary
    cluster.save(tmp_path / "saved.json")
    assert whatif.drain(Cluster.load(tmp_path / "saved.json"), "a").unchecked == answer.unchecked


@pytest.mark.parametrize(("guards", "failure_policy", "recovers"), [("a", "Fail", False), ("a", "Ignore", True), ("ac", "Fail", True)])
def test_a_webhook_that_fails_closed_refuses_pods_once_its_last_pod_is_lost(guards, failure_policy, recovers):
    cluster = dumped(*app("guard", guards, spec()), *app("web", "ab", spec()), webhook("rules", "pods", failurePolicy=failure_policy))
    [scenario] = whatif.outage(cluster, "a").scenarios
    assert scenario.refused == ([] if recovers else ["shop/Deployment/guard", "shop/Deployment/web"])
    assert recovers or 'no endpoints available for service "guard"' in scenario.reasons["shop/Deployment/web"]


@pytest.mark.parametrize(("service", "mode", "refuses"), [("guard", "Fail", True), ("guard", "Ignore", False), ("x", "Fail", False)])
def test_a_webhook_that_has_no_pod_in_the_dump_is_down_from_the_start(service, mode, refuses):
    cluster = dumped(*app("guard", "", spec()), *app("web", "ab", spec()), webhook("rules", "pods", service, failurePolicy=mode))
    assert whatif.drain(cluster, "a").refused == (["shop/Deployment/web"] if refuses else [])
    assert whatif.capacity(cluster, manifest("new", 1, spec())).harmful == refuses


@pytest.mark.parametrize(("guards", "blocker"), [("", "webhook rules"), ("c", "shop/web")])
def test_a_failed_eviction_is_blamed_on_the_webhook_and_not_on_the_budget(guards, blocker):
    objects = *app("guard", guards, spec()), *app("web", "ab", spec()), budget("web", maxUnavailable=0), webhook("rules", "pods/eviction")
    answer = whatif.drain(dumped(*objects), "a")
    assert f"is blocked by {blocker}:" in str(answer) and answer.blocked_by == (["shop/web"] if guards else [])


def test_a_custom_controller_counts_only_if_one_of_its_pods_is_replaced():
    cluster = dumped(pod("db-1", "a", spec(), owner=obj("example.com/v1", "Database", "db", "shop")), *app("web", "b", spec()))
    assert list(whatif.drain(cluster, "a").unchecked) == ["controller of Database shop/db"]
    assert not whatif.drain(cluster, "b").unchecked


def test_capacity_requires_only_the_replicas_that_do_not_run_yet():
    cluster = dumped(*app("web", "aaabbbccc", spec()))
    assert [whatif.capacity(cluster, manifest("web", count, spec())).required for count in (5, 11, 13)] == [0, 2, 4]
    sets = [whatif.capacity(cluster, manifest("web", count, spec()), manifest("db", 1, spec())).harmful for count in (11, 12)]
    assert sets == [False, True]
    larger = whatif.capacity(cluster, manifest("web", 9, spec("2")))
    assert larger.harmful and "Insufficient cpu" in larger.findings[0].message


def test_a_providers_profile_packs_the_pods_that_name_it():
    packed = spec(schedulerName="gke.io/optimize-utilization-scheduler")
    answer = whatif.drain(dumped(*app("web", "a", packed), *app("db", "b", spec("2"))), "a")
    assert [move["to"] for move in answer.moved] == ["b"]
    assert whatif.drain(dumped(*app("web", "a", spec(schedulerName="volcano"))), "a").pending


def test_a_plan_says_that_it_exchanges_no_nodes():
    pools = [{"name": "main", "price": 1}, {"name": "big", "price": 1.5, "allocatable": {"cpu": 16, "memory": "64Gi"}}]
    summary = str(whatif.plan(dumped(*app("web", "aaabbbccc", spec())), pools=pools))
    assert "ruled out" not in summary and "exchanges no nodes" in summary and "--autoscaler karpenter" in summary


@pytest.mark.parametrize(
    ("has_policy", "selected", "effect"),
    [(True, "web", "it is no older than the Pods of"), (True, "db", None), (False, "web", "the dump has its binding, but not its rules")],
)
def test_a_dumped_policy_is_a_condition_if_it_matches_the_replaced_pods(has_policy, selected, effect):
    version = "admissionregistration.k8s.io/v1"
    rules = [{"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"]}]
    conditions = [{"name": "controllers", "expression": "'system:serviceaccounts:kube-system' in request.userInfo.groups"}]
    body = {"matchConstraints": {"resourceRules": rules}, "matchConditions": conditions, "validations": [{"expression": "true"}]}
    policy = obj(version, "ValidatingAdmissionPolicy", "p", spec=body)
    bound = {"policyName": "p", "validationActions": ["Deny"], "matchResources": {"objectSelector": {"matchLabels": {"app": selected}}}}
    binding = obj(version, "ValidatingAdmissionPolicyBinding", "b", spec=bound)
    objects = [namespace(), node("a"), node("b"), *app("web", "ab", spec()), binding, *[policy] * has_policy]
    unchecked = whatif.drain(load(*objects), "a").unchecked
    assert [(name, text.startswith(effect)) for name, text in unchecked.items()] == ([("policy p", True)] if effect else [])


@pytest.mark.parametrize(
    ("resource", "expression", "is_unchecked"),
    [
        ("pods", "request.userInfo.username == 'system:serviceaccount:kube-system:replicaset-controller'", True),
        ("pods", "request.userInfo.username == 'ann' // only people", False),
        ("pods/eviction", "request.userInfo.username == 'ann'", True),  # she may be the one who drains
        ("pods", "!authorizer.requestResource.check('bypass').allowed()", True),
        ("pods", "has(request.userInfo.extra)", True),
        ("pods", "'example.com/inject-params' in object.metadata.labels", False),
    ],
)
def test_a_match_condition_on_the_user_counts_where_the_user_is_known(resource, expression, is_unchecked):
    rules = [{"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": [resource]}]
    hook = {"name": "check.example.com", "clientConfig": {"url": "https://check/"}, "rules": rules}
    hook["matchConditions"] = [{"name": "user", "expression": expression}]
    configuration = obj("admissionregistration.k8s.io/v1", "ValidatingWebhookConfiguration", "check", webhooks=[hook])
    cluster = load(namespace(), node("a"), node("b"), *app("web", "ab", spec()), configuration)
    assert list(whatif.drain(cluster, "a").unchecked) == (["webhook check"] if is_unchecked else [])


@pytest.mark.parametrize("expression", ["request.userInfo.username != params.data.admin", "params.data.enforced == 'yes'"])
def test_a_policy_whose_match_condition_reads_its_parameters_is_named(expression):
    version = "admissionregistration.k8s.io/v1"
    rules = [{"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"]}]
    body = {"paramKind": {"apiVersion": "v1", "kind": "ConfigMap"}, "matchConstraints": {"resourceRules": rules}}
    body |= {"matchConditions": [{"name": "enforced", "expression": expression}], "validations": [{"expression": "false"}]}
    policy = obj(version, "ValidatingAdmissionPolicy", "p", spec=body)
    bound = {"policyName": "p", "validationActions": ["Deny"], "paramRef": {"name": "settings", "parameterNotFoundAction": "Deny"}}
    binding = obj(version, "ValidatingAdmissionPolicyBinding", "b", spec=bound)
    cluster = load(namespace(), node("a"), node("b"), *app("web", "ab", spec()), binding, policy)
    assert list(whatif.drain(cluster, "a").unchecked) == ["policy p"]


def test_an_upgrade_removes_a_node_that_has_got_a_finalizer_in_the_simulation():
    def upgrade(finalizers):
        spread = {"maxSkew": 1, "topologyKey": "kubernetes.io/hostname", "whenUnsatisfiable": "DoNotSchedule"}
        web = builders.deployment("web", 4)
        web["spec"]["template"]["spec"]["topologySpreadConstraints"] = [spread | {"labelSelector": web["spec"]["selector"]}]
        cluster = Cluster(nodes=2)
        cluster.apply(web)
        for name in ("node-1", "node-2"):
            cluster.patch("Node", name, {"metadata": {"finalizers": finalizers}})
        return whatif.drain(cluster.run_until_converged(), "node-1", "node-2", rolling=1)

    assert upgrade(["example.com/clean-up"]).pending == upgrade([]).pending == {}
