"""The filters of the default profile and its simpler scores, on manifests alone. Volumes, devices and Services are left out."""

from collections import Counter

from tests.property.scheduler import plain_manifests as read
from tests.property.scheduler.plain_manifests import meets, selects

CORDON = {"key": "node.kubernetes.io/unschedulable", "value": "", "effect": "NoSchedule"}
REJECTING_EFFECTS = ("NoSchedule", "NoExecute")


def name_of(obj):
    return obj["metadata"]["name"]


def labels_of(obj):
    return obj["metadata"].get("labels", {})


def tolerates(spec, taint):
    return any(
        key in ("", taint["key"]) and effect in ("", taint["effect"]) and (operator == "Exists" or value == taint.get("value", ""))
        for key, operator, value, effect in read.tolerations(spec)
    )


def untolerated(spec, node, effects):
    return [taint for taint in node["spec"].get("taints", []) if taint["effect"] in effects and not tolerates(spec, taint)]


def matches_term(node, term):
    labels = labels_of(node)
    return bool(term) and all(meets(name_of(node) if is_field else labels.get(key), *test) for key, *test, is_field in term)


def has_required_labels(spec, node):
    terms = read.required_node_terms(spec)
    has_selected = spec.get("nodeSelector", {}).items() <= labels_of(node).items()
    return has_selected and (terms is None or any(matches_term(node, term) for term in terms))


def ports_clash(one, other):
    (address, *port), (other_address, *other_port) = one, other
    return port == other_port and (address == other_address or "0.0.0.0" in (address, other_address))


class PlainCluster:
    """Nodes by name, the Pods that are bound to them, and each namespace's labels."""

    def __init__(self, nodes, pods, namespaces):
        self.nodes = {name_of(node): node for node in nodes}
        self.pods = [pod for pod in pods if pod["spec"]["nodeName"] in self.nodes]
        self.namespaces = namespaces
        self.terms = [(pod, term) for pod in self.pods for term in read.pod_terms(pod)]

    def pods_on(self, node):
        return [pod for pod in self.pods if pod["spec"]["nodeName"] == name_of(node)]

    def used(self, node):
        total = Counter()
        for pod in self.pods_on(node):
            total.update(read.requests(pod["spec"]) | {"pods": 1})
        return total

    def has_room(self, pod, node, ignored=()):
        allocatable, used = read.amounts(node["status"]["allocatable"]), self.used(node)
        wanted = read.requests(pod["spec"]) | {"pods": 1}
        return all(not value or name in ignored or used[name] + value <= allocatable.get(name, 0) for name, value in wanted.items())

    def has_free_ports(self, pod, node):
        taken_ports = [port for other in self.pods_on(node) for port in read.host_ports(other["spec"])]
        return not any(ports_clash(port, taken) for port in read.host_ports(pod["spec"]) for taken in taken_ports)

    def suits_other_pods(self, pod, node):
        return self._has_affinity(pod, node) and not self._has_anti_affinity(pod, node)

    def rejecting_plugins(self, pod, node):
        spec = pod["spec"]
        rejects = {
            "NodeUnschedulable": node["spec"].get("unschedulable") and not tolerates(spec, CORDON),
            "TaintToleration": untolerated(spec, node, REJECTING_EFFECTS),
            "NodeAffinity": not has_required_labels(spec, node),
            "NodePorts": not self.has_free_ports(pod, node),
            "NodeResourcesFit": not self.has_room(pod, node),
            "PodTopologySpread": self.is_skewed(pod, node),
            "InterPodAffinity": not self.suits_other_pods(pod, node),
        }
        return {name for name, is_rejected in rejects.items() if is_rejected}

    def scores(self, pod, node):
        """Return the scores before their normalization, by plugin."""
        spec = pod["spec"]
        return {
            "TaintToleration": len(untolerated(spec, node, ["PreferNoSchedule"])),
            "NodeAffinity": sum(weight for weight, term in read.preferred_node_terms(spec) if matches_term(node, term)),
            "NodeResourcesFit": self._least_allocated(spec, node),
            "InterPodAffinity": self._affinity_score(pod, node),
        }

    def _least_allocated(self, spec, node):
        allocatable = read.amounts(node["status"]["allocatable"])
        requests = [read.nonzero_requests(other["spec"], is_on_node=True) for other in self.pods_on(node)]
        requests.append(read.nonzero_requests(spec, is_on_node=False))
        totals = zip(("cpu", "memory"), map(sum, zip(*requests, strict=True)), strict=True)
        scores = [max(allocatable[name] - total, 0) * 100 // allocatable[name] for name, total in totals if allocatable[name]]
        return sum(scores) // max(len(scores), 1)

    # -- topology spread

    def is_skewed(self, pod, node):
        constraints = read.spread_constraints(pod, "DoNotSchedule")
        keys = {each["key"] for each in constraints}
        if not keys <= labels_of(node).keys():
            return True
        for constraint in constraints:
            counts = Counter()
            for other in self.nodes.values():
                if keys <= labels_of(other).keys() and self._is_eligible(pod["spec"], constraint, other):
                    counts[labels_of(other)[constraint["key"]]] += self._spread_count(pod, constraint, other)
            lowest = min(counts.values()) if len(counts) >= constraint["domains"] else 0
            if counts[labels_of(node)[constraint["key"]]] + constraint["selects itself"] - lowest > constraint["skew"]:
                return True
        return False

    @staticmethod
    def _is_eligible(spec, constraint, node):
        if constraint["honors affinity"] and not has_required_labels(spec, node):
            return False
        return not (constraint["honors taints"] and untolerated(spec, node, REJECTING_EFFECTS))

    def _spread_count(self, pod, constraint, node):
        """An empty selector counts no Pod, and none counts a terminating one."""
        neighbours = [other["metadata"] for other in self.pods_on(node)]
        counted = [each for each in neighbours if each["namespace"] == pod["metadata"]["namespace"] and "deletionTimestamp" not in each]
        return sum(selects(constraint["selector"] or None, each["labels"]) for each in counted)

    # -- affinity to other Pods

    def term_selects(self, term, pod):
        namespace = pod["metadata"]["namespace"]
        is_in_namespace = namespace in term["namespaces"] or selects(term["namespace selector"], self.namespaces[namespace])
        return is_in_namespace and selects(term["selector"], labels_of(pod))

    def _domain_of(self, bound_pod, term):
        return labels_of(self.nodes[bound_pod["spec"]["nodeName"]]).get(term["key"])

    def _is_near(self, bound_pod, node, term):
        return term["key"] in labels_of(node) and self._domain_of(bound_pod, term) == labels_of(node)[term["key"]]

    def _has_affinity(self, pod, node):
        """Each term needs a Pod in its domain that all terms select. The first such Pod of a cluster needs none."""
        terms = [term for term in read.pod_terms(pod) if term["kind"] == "required affinity"]
        if any(term["key"] not in labels_of(node) for term in terms):
            return False
        selected = [other for other in self.pods if all(self.term_selects(term, other) for term in terms)]
        if all(any(self._is_near(other, node, term) for other in selected) for term in terms):
            return True
        is_first = all(self._domain_of(other, term) is None for other in selected for term in terms)
        return is_first and all(self.term_selects(term, pod) for term in terms)

    def _terms_near(self, pod, node):
        """Return the Pod's terms, once for each selected Pod in their domain, and the terms of the Pods there that select it."""
        pairs = [(other, term) for term in read.pod_terms(pod) for other in self.pods]
        own = [term for other, term in pairs if self._is_near(other, node, term) and self.term_selects(term, other)]
        others = [term for other, term in self.terms if self._is_near(other, node, term) and self.term_selects(term, pod)]
        return own, others

    def _has_anti_affinity(self, pod, node):
        own, others = self._terms_near(pod, node)
        return any(term["kind"] == "required anti-affinity" for term in own + others)

    def _affinity_score(self, pod, node):
        """Another Pod's required affinity has the default ``hardPodAffinityWeight``, 1."""
        own, others = self._terms_near(pod, node)
        return sum(term["weight"] for term in own + others) + sum(term["kind"] == "required affinity" for term in others)
