"""What a Pod's manifest means to the scheduler, read with no code of kubesim.

The plugins' references take the Pod as the scheduler has parsed it, so a misread field would be wrong on both of their sides.
"""

import re
from collections import Counter
from fractions import Fraction
from functools import cache
from math import ceil

REQUIRED, PREFERRED = "requiredDuringSchedulingIgnoredDuringExecution", "preferredDuringSchedulingIgnoredDuringExecution"
FACTORS = {"m": Fraction(1, 1000), "": 1, "k": 10**3, "M": 10**6, "G": 10**9, "Ki": 2**10, "Mi": 2**20, "Gi": 2**30, "e3": 10**3}
DEFAULT_REQUESTS = {"cpu": 100, "memory": 200 * 2**20}
NODE_LOCAL_VOLUMES = {"configMap", "downwardAPI", "emptyDir", "hostPath", "projected", "secret"}


# -- resources


@cache
def amount(name, quantity):
    """Return millicores for the CPU, and whole units for any other resource."""
    number, suffix = re.fullmatch(r"([\d.]+)(.*)", quantity).groups()
    return ceil(Fraction(number) * FACTORS[suffix] * (1000 if name == "cpu" else 1))


def amounts(quantities):
    return {name: amount(name, quantity) for name, quantity in quantities.items()}


def own_requests(owner):
    return amounts(owner.get("resources", {}).get("requests", {}))


def is_sidecar(container):
    return container.get("restartPolicy") == "Always"


def requests(spec, defaults=None):
    """Return the most that the containers ever need together. The Pod's own requests replace that, and the overhead comes on top."""
    stages = []  # the containers that run at the same time
    sidecars = []
    for container in spec.get("initContainers", []):
        stages.append([*sidecars, container])
        if is_sidecar(container):
            sidecars.append(container)
    stages.append([*sidecars, *spec["containers"]])

    peaks = {}
    for stage in stages:
        total = Counter()
        for container in stage:
            total.update((defaults or {}) | own_requests(container))
        peaks |= {name: max(value, peaks.get(name, 0)) for name, value in total.items()}
    result = Counter(peaks | own_requests(spec))
    result.update(amounts(spec.get("overhead", {})))
    return dict(result)


def nonzero_requests(spec, is_on_node):
    """Return the CPU and the memory that NodeResourcesFit scores.

    A Pod's own requests count only once it is on a node. Its containers then get a default only for a resource that it lacks altogether.
    """
    defaults = DEFAULT_REQUESTS
    if not is_on_node:
        spec = spec | {"resources": {}}
    elif own_requests(spec):
        defaults = {name: value for name, value in defaults.items() if name not in requests(spec)}
    found = requests(spec, defaults)
    return found.get("cpu", 0), found.get("memory", 0)


def host_ports(spec):
    containers = [*spec["containers"], *filter(is_sidecar, spec.get("initContainers", []))]
    ports = [port for container in containers for port in container.get("ports", []) if port.get("hostPort")]
    return {(port.get("hostIP") or "0.0.0.0", port.get("protocol") or "TCP", port["hostPort"]) for port in ports}


def images(spec):
    """Return the containers' images with their tags."""
    names = [container["image"] for container in (*spec.get("initContainers", []), *spec["containers"])]
    return sorted(name if ":" in name.split("/")[-1] else f"{name}:latest" for name in names)


def volumes(spec):
    """Return the names of the claims, whether any volume has one, and the number of volumes that may be attached."""
    found = spec.get("volumes", [])
    claims = tuple(each["persistentVolumeClaim"]["claimName"] for each in found if "persistentVolumeClaim" in each)
    has_claims = bool(claims) or any("ephemeral" in each for each in found)
    return claims, has_claims, sum(not NODE_LOCAL_VOLUMES & each.keys() for each in found)


# -- nodes


def tolerations(spec):
    return [tuple(each.get(name) or "" for name in ("key", "operator", "value", "effect")) for each in spec.get("tolerations", [])]


def node_term(term):
    """Return (key, operator, values, whether it tests a field) for each requirement."""
    return [
        (each["key"], each["operator"], tuple(each.get("values", ())), part == "matchFields")
        for part in ("matchExpressions", "matchFields")
        for each in term.get(part, [])
    ]


def required_node_terms(spec):
    """Return None if there is no required node affinity."""
    selector = spec.get("affinity", {}).get("nodeAffinity", {}).get(REQUIRED)
    return None if selector is None else list(map(node_term, selector["nodeSelectorTerms"]))


def preferred_node_terms(spec):
    """Return those that can add to a score, with their weights."""
    preferred = spec.get("affinity", {}).get("nodeAffinity", {}).get(PREFERRED, [])
    terms = [(each["weight"], node_term(each["preference"])) for each in preferred]
    return [(weight, term) for weight, term in terms if weight and term]


# -- other Pods


def label_selector(selector):
    """Return a set of (key, operator, values), or None for a selector that selects nothing."""
    if selector is None:
        return None
    pairs = {(key, "In", frozenset([value])) for key, value in selector.get("matchLabels", {}).items()}
    return pairs | {(each["key"], each["operator"], frozenset(each.get("values", ()))) for each in selector.get("matchExpressions", [])}


def pod_terms(pod):
    """Return the terms of a Pod's affinity and anti-affinity, in the order of its manifest."""
    found = []
    for field, sign, kind in (("podAffinity", 1, "required affinity"), ("podAntiAffinity", -1, "required anti-affinity")):
        terms = pod["spec"].get("affinity", {}).get(field, {})
        found += [_pod_term(pod, each, kind, 0) for each in terms.get(REQUIRED, [])]
        found += [_pod_term(pod, each["podAffinityTerm"], "preferred", sign * each["weight"]) for each in terms.get(PREFERRED, [])]
    return found


def _pod_term(pod, term, kind, weight):
    names_its_namespaces = term.get("namespaces") or "namespaceSelector" in term
    return {
        "kind": kind,
        "weight": weight,
        "key": term["topologyKey"],
        "namespaces": set(term.get("namespaces", [])) if names_its_namespaces else {pod["metadata"]["namespace"]},
        "namespace selector": label_selector(term.get("namespaceSelector")),
        "selector": label_selector(term["labelSelector"]),
    }


def spread_constraints(pod, action):
    """Return the constraints whose ``whenUnsatisfiable`` is ``action``."""
    labels = pod["metadata"]["labels"]
    found = []
    for each in pod["spec"].get("topologySpreadConstraints", []):
        selector = label_selector(each["labelSelector"])
        if selector is not None:
            selector |= {(key, "In", frozenset([labels[key]])) for key in each.get("matchLabelKeys", []) if key in labels}
        constraint = {
            "key": each["topologyKey"],
            "skew": each["maxSkew"],
            "selector": selector,
            "selects itself": selects(selector, labels),
            "domains": each.get("minDomains", 1),
            "honors affinity": each.get("nodeAffinityPolicy") != "Ignore",
            "honors taints": each.get("nodeTaintsPolicy") == "Honor",
        }
        if each["whenUnsatisfiable"] == action:
            found.append(constraint)
    return found


def selects(selector, labels):
    return selector is not None and all(meets(labels.get(key), operator, values) for key, operator, values in selector)


def meets(value, operator, values):
    """Whether a label's value, which is None if it is missing, meets a requirement."""
    if operator in ("Gt", "Lt"):
        [limit] = values
        if not ((value or "").isdigit() and limit.isdigit()):
            return False
        return int(value) > int(limit) if operator == "Gt" else int(value) < int(limit)
    return {"In": value in values, "NotIn": value not in values, "Exists": value is not None, "DoesNotExist": value is None}[operator]
