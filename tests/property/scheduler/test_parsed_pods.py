"""The scheduler reads a Pod as its manifest says, also just after a Pod that differs in one field.

- Each field of the parsed Pod equals a plain reading of the manifest, from the compiled parser and from the one in Python.
- Two Pods have the same signature for a plugin, and so share its cached results, only if they agree in all that the plugin reads.
- Each filter's verdict, the simpler scores and the decision follow from the manifests. That includes nodes that have exactly what the Pod
  needs, or one unit more or less.
"""

from random import Random

import numpy as np
import pytest

from kubesim.scheduler import SchedulingEngine
from kubesim.scheduler.framework.contract import Prepared, Skip
from kubesim.scheduler.state import pod_facts
from kubesim.scheduler.state.spread_constraints import HARD, SOFT, compile_constraints, default_selector
from kubesim.testing.generate.choices import MERGED, OneOf, maybe, rarely
from tests.property.scheduler import plain_manifests as read
from tests.property.scheduler.differences import PROFILE, assert_same_on_each_node, counterexample
from tests.property.scheduler.plain_verdicts import CORDON, PlainCluster, name_of, tolerates
from tests.property.seeded import Counterexample, drawing, for_seeds
from tests.property.test_scheduler_plugins import check_decision
from tests.property.variants import Variants
from tests.scheduler import strategies
from tests.scheduler.random_clusters import HOST
from tests.scheduler.strategies import CPU_AND_MEMORY, EXTRA, KEY, POD_LABELS, SPEC, TOLERATION, draw_cluster

NAMESPACES = {"default": {}, "other": {"a": "b"}}
PORT = {
    "containerPort": 8080,
    "hostPort": OneOf(maybe(0), 80, 443),
    "hostIP": maybe("0.0.0.0", "10.0.0.1"),
    "protocol": maybe("TCP", "UDP"),
}
SPELLINGS = {"cpu": OneOf("0.5", "1.0001", "2e3", "12345678m"), "memory": OneOf("1.5Gi", "1G", "300M", "5k", "64Ki", "1500m")}
REQUESTS = {**CPU_AND_MEMORY, MERGED: maybe({name: maybe(SPELLINGS.get(name, OneOf("0", "1", "2"))) for name in (*SPELLINGS, *EXTRA)})}
CONTAINER = strategies.CONTAINER | {"resources": OneOf({}, *[{"requests": REQUESTS}] * 4), "ports": maybe([maybe(PORT)] * 2)}
INIT_CONTAINER = CONTAINER | {"restartPolicy": maybe("Always")}
PLACED_SPEC = SPEC | {
    "containers": [CONTAINER, maybe(CONTAINER)],
    "initContainers": maybe([INIT_CONTAINER, maybe(INIT_CONTAINER), rarely(INIT_CONTAINER)]),
    "overhead": rarely({"cpu": maybe("10m", "1"), "memory": maybe("1Mi")}),
    "tolerations": maybe([maybe(TOLERATION | {"tolerationSeconds": rarely(0, 60)})] * 3),
    "priority": maybe(0, -1, 10, 2_000_001_000),
}
VOLUME = {"name": "v", MERGED: OneOf({"persistentVolumeClaim": {"claimName": OneOf("c", "d")}}, {"ephemeral": {}}, {"nfs": {}})}
NODE_LOCAL_VOLUME = OneOf(*({"name": "v", kind: {}} for kind in sorted(read.NODE_LOCAL_VOLUMES)))
# With these fields a Pod would wait for other objects, or for another scheduler.
ANY_SPEC = PLACED_SPEC | {
    "volumes": maybe([maybe(NODE_LOCAL_VOLUME), rarely(VOLUME), rarely(VOLUME)]),
    "schedulingGates": rarely([{"name": OneOf("g", "h")}, maybe({"name": "i"})]),
    "schedulingGroup": rarely({"podGroupName": OneOf("g", "h")}),
    "resourceClaims": rarely([{"name": "c", "resourceClaimName": "c"}]),
    "schedulerName": maybe("default-scheduler", "other"),
    "preemptionPolicy": maybe("Never", "PreemptLowerPriority"),
    "nodeName": rarely("n0", "n1"),
}
# Among so many fields, one rule seldom decides a verdict by one Pod or by one unit. So most examples have only one kind, and much of it.
COMPARISON = {"key": KEY, "operator": OneOf("Gt", "Lt"), "values": [OneOf("3", "12")]}
NODE_TERMS = [OneOf({"matchExpressions": [COMPARISON]}, strategies.NODE_TERM), maybe(strategies.NODE_TERM)]
SELECTOR = OneOf({"matchLabels": {"app": "a"}}, {"matchExpressions": [{"key": "tier", "operator": "NotIn", "values": ["a"]}]})
CONSTRAINT = strategies.SPREAD_CONSTRAINT | {"labelSelector": SELECTOR, "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule"}
NAMESPACE_SELECTOR = OneOf({}, {"matchLabels": {"a": "b"}}, {"matchLabels": {"a": "b"}}, {"matchLabels": {"a": "c"}})
POD_TERM = strategies.TOPOLOGY | {"namespaces": maybe(["default"], ["other"]), "namespaceSelector": maybe(NAMESPACE_SELECTOR)}
POD_TERMS = {
    read.REQUIRED: maybe([POD_TERM, rarely(POD_TERM)]),
    read.PREFERRED: [{"weight": OneOf(1, 50), "podAffinityTerm": POD_TERM}] * 2,
}
RULES = (
    {"affinity": {"nodeAffinity": {read.REQUIRED: {"nodeSelectorTerms": NODE_TERMS}}}},
    {
        "topologySpreadConstraints": [CONSTRAINT, rarely(CONSTRAINT)],
        "nodeSelector": rarely({"disk": "a"}),
        "tolerations": [maybe(TOLERATION)],
    },
    {"topologySpreadConstraints": [CONSTRAINT | {"topologyKey": HOST, "minDomains": rarely(3, 5)}]},
    {"affinity": {MERGED: OneOf({"podAffinity": POD_TERMS}, {"podAntiAffinity": POD_TERMS})}},
)
PLACED_SPECS = (PLACED_SPEC, PLACED_SPEC, *(each | {"containers": [{"name": "c", "image": "app:1"}]} for each in RULES))
METADATA = {"name": "p", "namespace": OneOf("default", "default", "other"), "labels": POD_LABELS}
OWNER = {"kind": "ReplicaSet", "name": OneOf("a", "b"), "controller": maybe(True, False)}
OWNER_SELECTOR = {"version": "1"}
SERVICES = (("default", {"app": "a"}), ("default", {"tier": "a"}), ("other", {"app": "a", "tier": "b"}))  # namespaces and selectors
ANY_POD = {
    "metadata": METADATA | {"ownerReferences": rarely([maybe(OWNER), OWNER]), "deletionTimestamp": rarely("2026-01-01T00:00:00Z")},
    "spec": ANY_SPEC,
    "status": {"nominatedNodeName": rarely("n0")},
}


# -- fields and signatures


@pytest.mark.sampled(1 / 3)
@for_seeds(80)
def test_each_field_and_signature_follows_the_manifest(seed):
    engine = SchedulingEngine()
    for number, (namespace, selector) in enumerate(SERVICES):
        engine.set_object("services", {"metadata": {"name": f"s{number}", "namespace": namespace}, "spec": {"selector": selector}})
    engine.set_object(
        "replicasets", {"metadata": {"name": "a", "namespace": "default"}, "spec": {"selector": {"matchLabels": OWNER_SELECTOR}}}
    )
    framework = engine.frameworks[PROFILE]
    plugins = {plugin.name: plugin for plugin in (*framework.filter, *framework.score)}
    pods = Variants(ANY_POD, Random(seed))
    first_by_signature = {}
    previous = engine.parse(pods.value)
    for _ in range(30):
        pod = pods.step()
        info = engine.parse(pod)
        expected = plain_fields(pod)
        assert_same_fields(parsed_fields(info, info.facts, plugins), expected, pod)
        assert_same_fields(parsed_fields(info, pod_facts.PodFacts(pod["spec"]), plugins), expected, pod)
        assert not info.is_equivalent(previous) or plain_fields(previous.obj) == expected

        for name, inputs in plugin_inputs(pod, expected).items():
            first_pod, first_inputs = first_by_signature.setdefault((name, plugins[name].signature(info)), (pod, inputs))
            if inputs != first_inputs:
                raise Counterexample(f"two Pods that differ for {name} have the same signature", first=first_pod, second=pod)
        previous = info


def plain_fields(pod):
    metadata, spec = pod["metadata"], pod["spec"]
    affinity = spec.get("affinity", {})
    _, _, volume_count = read.volumes(spec)
    features = {
        pod_facts.HOST_PORTS: read.host_ports(spec),
        pod_facts.STORAGE: volume_count,
        pod_facts.DEVICES: spec.get("resourceClaims"),
        pod_facts.SPREAD: spec.get("topologySpreadConstraints"),
        pod_facts.POD_TERMS: affinity.get("podAffinity") or affinity.get("podAntiAffinity"),
    }
    controllers = [(each["kind"], each["name"]) for each in metadata.get("ownerReferences", []) if each.get("controller")]
    return {
        "requests": read.requests(spec),
        "non-zero requests": (read.nonzero_requests(spec, is_on_node=True), read.nonzero_requests(spec, is_on_node=False)),
        "host ports": read.host_ports(spec),
        "priority": (spec.get("priority", 0), spec.get("preemptionPolicy", "PreemptLowerPriority")),
        "scheduler": spec.get("schedulerName", "default-scheduler"),
        "tolerations": read.tolerations(spec),
        "node selector": {(key, "In", (value,), False) for key, value in spec.get("nodeSelector", {}).items()},
        "required node terms": read.required_node_terms(spec),
        "preferred node terms": read.preferred_node_terms(spec),
        "selects by name": any(is_field for term in read.required_node_terms(spec) or [] for *_, is_field in term),
        "Pod terms": sorted_terms(read.pod_terms(pod)),
        "spread": [read.spread_constraints(pod, action) for action in ("DoNotSchedule", "ScheduleAnyway")],
        "gates": [gate["name"] for gate in spec.get("schedulingGates", [])],
        "group": spec.get("schedulingGroup", {}).get("podGroupName", ""),
        "volumes": read.volumes(spec),
        "features": sum(bit for bit, is_used in features.items() if is_used),
        "images": read.images(spec),
        "default spread selector": plain_default_selector(metadata, controllers),
        "identity": (metadata["namespace"], metadata["labels"], next(iter(controllers), None), "deletionTimestamp" in metadata),
        "nodes": (spec.get("nodeName", ""), pod["status"].get("nominatedNodeName", "")),
    }


def plain_default_selector(metadata, controllers):
    """It joins the selectors of the Pod's controller and of each Service that selects the Pod."""
    namespace, labels = metadata["namespace"], metadata["labels"]
    selectors = [selector for each_namespace, selector in SERVICES if each_namespace == namespace and selector.items() <= labels.items()]
    if namespace == "default" and controllers[:1] == [("ReplicaSet", "a")]:
        selectors.append(OWNER_SELECTOR)
    return {(key, "In", frozenset([value])) for selector in selectors for key, value in selector.items()}


def parsed_fields(info, facts, plugins):
    """Some plugins read ``facts.spec``, which is that of the first Pod with these facts."""
    rules = facts.node_rules
    constraints = facts.spec.get("topologySpreadConstraints", [])
    return {
        "requests": facts.requests.real,
        "non-zero requests": (facts.requests.nonzero_used, facts.requests.nonzero_scored),
        "host ports": set(facts.host_ports),
        "priority": (facts.priority, facts.preemption_policy),
        "scheduler": facts.scheduler_name,
        "tolerations": list(rules.tolerations),
        "node selector": set(rules.required.labels),
        "required node terms": None if rules.required.terms is None else list(map(list, rules.required.terms)),
        "preferred node terms": [(weight, list(term)) for weight, term in rules.preferred],
        "selects by name": rules.selects_by_name,
        "Pod terms": sorted_terms(map(as_plain_term, facts.terms(info.namespace))),
        "spread": [list(map(as_plain_constraint, compile_constraints(constraints, action, info.labels))) for action in (HARD, SOFT)],
        "gates": list(facts.gates),
        "group": facts.group,
        "volumes": (facts.claims, facts.has_claims, facts.volume_count),
        "features": facts.features,
        "images": sorted(plugins["ImageLocality"].pre_score(info, None).names),
        "default spread selector": as_plain_selector(default_selector(info, plugins["PodTopologySpread"].objects)),
        "identity": (info.namespace, info.labels, info.owner(), info.is_terminating),
        "nodes": (info.node_name, info.nominated_node),
    }


def sorted_terms(terms):
    return sorted(terms, key=lambda term: term["kind"])


def as_plain_selector(requirements):
    operators = {"=": "In", "in": "In", "notin": "NotIn", "exists": "Exists", "!": "DoesNotExist"}
    return None if requirements is None else {(key, operators[operator], frozenset(values)) for key, operator, values in requirements}


def as_plain_term(term):
    return {
        "kind": term.kind,
        "weight": term.weight,
        "key": term.topology_key,
        "namespaces": term.namespaces,
        "namespace selector": as_plain_selector(term.namespace_requirements),
        "selector": as_plain_selector(term.requirements),
    }


def as_plain_constraint(constraint):
    return {
        "key": constraint.key,
        "skew": constraint.max_skew,
        "selector": as_plain_selector(constraint.requirements),
        "selects itself": constraint.is_self_matched,
        "domains": constraint.domain_count_min,
        "honors affinity": constraint.honors_affinity,
        "honors taints": constraint.honors_taints,
    }


def assert_same_fields(found, expected, pod):
    for name, value in expected.items():
        if found[name] != value:
            raise Counterexample(f"the parsed Pod has the {name} {found[name]}; its manifest has {value}", pod=pod)


def plugin_inputs(pod, fields):
    """Return what each plugin's results depend on, in a cluster without other Pods and Namespaces."""
    _, scored_requests = fields["non-zero requests"]
    required = fields["node selector"], fields["required node terms"]
    constraints = [each for of_one_action in fields["spread"] for each in of_one_action]
    cluster = PlainCluster([], [], {name: {} for name in NAMESPACES})
    required_terms = [term for term in fields["Pod terms"] if term["kind"] == "required affinity"]
    return {
        "NodeName": pod["spec"].get("nodeName"),
        "NodeUnschedulable": tolerates(pod["spec"], CORDON),
        "TaintToleration": fields["tolerations"],
        "NodeAffinity": (required, fields["preferred node terms"]),
        "NodePorts": fields["host ports"],
        "NodeResourcesFit": (fields["requests"], scored_requests),
        "NodeResourcesBalancedAllocation": [fields["requests"].get(name, 0) for name in ("cpu", "memory")],
        "ImageLocality": fields["images"],
        "PodTopologySpread": (
            fields["spread"] if constraints else fields["default spread selector"],
            pod["metadata"]["namespace"] if constraints else None,
            required if any(each["honors affinity"] for each in constraints) else None,
            fields["tolerations"] if any(each["honors taints"] for each in constraints) else None,
        ),
        "InterPodAffinity": (
            [(term["kind"], term["key"], term["weight"], term["selector"]) for term in fields["Pod terms"]],
            all(cluster.term_selects(term, pod) for term in required_terms),
        ),
    }


# -- verdicts


@pytest.mark.sampled(1 / 3)
@for_seeds(100)
def test_each_verdict_follows_the_manifests(seed):
    rng = Random(seed)
    pods = Variants({"metadata": METADATA, "spec": rng.choice(PLACED_SPECS)}, rng)
    nodes, bound_pods = draw_cluster(drawing(seed))
    engine = SchedulingEngine(tie_break="first")
    for name, labels in NAMESPACES.items():
        engine.set_object("namespaces", {"metadata": {"name": name, "labels": labels}})
    for node in nodes:
        engine.add_node(node)
    for pod in bound_pods:
        engine.add_pod(pod)

    cluster = PlainCluster(nodes, bound_pods, NAMESPACES)
    for _ in range(6):
        pod = pods.step()
        if nodes:
            node = resized_to_the_limit(cluster, rng.choice(nodes), pod, rng)
            cluster.nodes[name_of(node)] = node
            engine.add_node(node)
        check_verdicts(engine, cluster, pod)
        check_decision(engine.frameworks[PROFILE], engine, pod)


def resized_to_the_limit(cluster, node, pod, rng):
    """Return the node with exactly what the Pod needs there. Of one resource it may have a unit more or less."""
    needed = cluster.used(node)
    needed.update(read.requests(pod["spec"]) | {"pods": 1})
    needed[rng.choice(sorted(needed))] += rng.choice((-1, 0, 1))
    allocatable = {name: f"{max(needed[name], 0)}{'m' if name == 'cpu' else ''}" for name in ("cpu", "memory", *needed)}
    return node | {"status": node["status"] | {"allocatable": allocatable, "capacity": allocatable}}


def check_verdicts(engine, cluster, pod):
    framework, info = engine.frameworks[PROFILE], engine.parse(pod)
    rows = {name: engine.table.find(name) for name in cluster.nodes}
    rejecting = {name: cluster.rejecting_plugins(pod, node) for name, node in cluster.nodes.items()}
    for plugin in framework.filter:
        outcome = plugin.pre_filter(info)
        found = {name: is_rejected(plugin, outcome, name, row) for name, row in rows.items()}
        expected = {name: plugin.name in rejecting[name] for name in rows}
        assert_same_on_each_node(f"whether {plugin.name} rejects the Pod", found, expected, engine, pod, plugin)

    scores = {name: cluster.scores(pod, node) for name, node in cluster.nodes.items()}
    for plugin in framework.score:
        expected = {name: each[plugin.name] for name, each in scores.items() if plugin.name in each}
        if expected:
            state = plugin.pre_score(info, np.array(list(rows.values()), np.int64))
            found = {name: 0 if isinstance(state, Skip) else plugin.score_row(state, row) for name, row in rows.items()}
            assert_same_on_each_node(f"{plugin.name}'s score", found, expected, engine, pod, plugin)

    # These come from the caches and from compiled code.
    feasible = {name for name, plugins in rejecting.items() if not plugins}
    feasible_N = engine.feasible_N(info)
    found = {name for name, row in rows.items() if feasible_N[row]}
    if found != feasible:
        raise counterexample(f"the Pod fits {sorted(found)}; expected {sorted(feasible)}", engine, pod, found ^ feasible)


def is_rejected(plugin, outcome, name, row):
    """``outcome`` is that of PreFilter."""
    if not isinstance(outcome, Prepared):
        return not isinstance(outcome, Skip)
    is_left_out = outcome.node_names is not None and name not in outcome.node_names
    return is_left_out or bool(plugin.filter_row(outcome.state, row))
