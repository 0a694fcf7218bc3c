"""Which devices a Pod's ResourceClaims get on a node, from the API objects alone. It uses no code of kubesim, and has no cache or shortcut.

The rules are those of k8s.io/dynamic-resource-allocation/structured in Kubernetes 1.36. The result is the first solution, in the order of
claims, requests, sub-requests, pools, slices and devices. In three points, this follows the API's definition, and not the code of 1.36:

- ``distinctAttribute`` also separates the devices of one request, as it does from 1.37 on.
- A slice of an older generation never counts, even if the newer one is for other nodes.
- Two devices with one name make a pool invalid, even if one of them is for other nodes.

CEL is not evaluated: ``SELECTORS`` has the meaning of each expression that the tests use.
"""

from collections import Counter, defaultdict
from itertools import combinations
from typing import NamedTuple

from tests.property.scheduler import plain_manifests as read
from tests.property.scheduler.plain_verdicts import matches_term, name_of

GPU, NIC = "gpu.example.com", "nic.example.com"  # the drivers
ROOT = "resource.kubernetes.io/pcieRoot"
CLASS_RESOURCE = "deviceclass.resource.kubernetes.io/"
RESULTS_MAX = 32
SUB_REQUESTS_MAX = 8
RESERVATIONS_MAX = 256
TRIES_MAX = 5000


class SearchError(Exception):
    """The search has failed in a way that keeps the Pod off all nodes. The message is a part of upstream's."""


class SearchTooLong(Exception):
    """Without shortcuts, a few searches would take minutes."""


class Device(NamedTuple):
    driver: str
    pool: str
    obj: dict
    place: dict  # the slice's spec or the device, whichever selects the nodes

    @property
    def id(self):
        return self.driver, self.pool, self.obj["name"]

    @property
    def is_shared(self):
        return self.obj.get("allowMultipleAllocations", False)

    def qualified(self, field):
        """Return the attributes or capacities by their full names. A full name wins over its short one."""
        values = self.obj.get(field, {})
        by_short_name = {f"{self.driver}/{name}": value for name, value in values.items() if "/" not in name}
        return by_short_name | {name: value for name, value in values.items() if "/" in name}

    def values(self, domain=GPU):
        """Return the plain values of the attributes in one domain."""
        found = {name.partition("/"): value for name, value in self.qualified("attributes").items()}
        return {name: next(iter(value.values())) for (own_domain, _, name), value in found.items() if own_domain == domain}

    def gibibytes(self):
        return amount(self.qualified("capacity").get(f"{GPU}/memory", {"value": "0"})["value"]) // 2**30


def value_set(attribute):
    """Return the values of an attribute with their types, as a constraint sees them."""
    ((kind, found),) = attribute.items()
    return {(kind.removesuffix("s"), each) for each in (found if isinstance(found, list) else [found])}


_OWN = f'device.attributes["{GPU}"]'
_CAPACITY = f'device.capacity["{GPU}"]'
# The expressions read a device in many ways, because the scheduler infers from their syntax which devices look alike to them.
SELECTORS = {
    f'device.driver == "{GPU}"': lambda device: device.driver == GPU,
    f'device.driver != "{GPU}"': lambda device: device.driver != GPU,
    "device.allowMultipleAllocations": lambda device: device.is_shared,
    "!device.allowMultipleAllocations": lambda device: not device.is_shared,
    f'has({_OWN}.model) && {_OWN}.model == "a"': lambda device: device.values().get("model") == "a",
    f'!("numa" in {_OWN}) || {_OWN}["numa"] == 0': lambda device: device.values().get("numa", 0) == 0,
    f"has({_OWN}.numa)": lambda device: "numa" in device.values(),
    f'cel.bind(own, {_OWN}, !has(own.model) || own.model != "a")': lambda device: device.values().get("model") != "a",
    f'{_OWN}.exists(name, name == "fast")': lambda device: "fast" in device.values(),
    f"{_OWN}.?fast.orValue(true)": lambda device: device.values().get("fast", True),
    f'!has({_OWN}.uuid) || !{_OWN}.uuid.endsWith("0")': lambda device: not device.values().get("uuid", "").endswith("0"),
    f'has({_OWN}.firmware) && {_OWN}.firmware.isGreaterThan(semver("1.9.0"))': lambda device: device.values().get("firmware") == "1.10.0",
    '!has(device.attributes[device.driver].model) || device.attributes[device.driver].model == "b"': (
        lambda device: device.values(device.driver).get("model", "b") == "b"
    ),
    'device.attributes["resource.kubernetes.io"].?pcieRoot.orValue("") != "pci0"': (
        lambda device: device.values("resource.kubernetes.io").get("pcieRoot") != "pci0"
    ),
    f'has({_CAPACITY}.memory) && {_CAPACITY}.memory.compareTo(quantity("8Gi")) >= 0': lambda device: device.gibibytes() >= 8,
    f'{_OWN}.model != "b"': lambda device: device.values()["model"] != "b",  # an error for a device without the attribute
}


class Pool(NamedTuple):
    """A pool as one node sees it."""

    devices: list  # those of the slices for the node
    specs: list  # of all slices of the newest generation
    problem: str  # "being updated", "invalid" or ""


class Request(NamedTuple):
    """An ``exactly``, or one entry of ``firstAvailable``."""

    claim: int  # its claim's position
    name: str  # "request" or "request/sub-request"
    body: dict
    all_devices: list | None = None  # for the mode ``All``

    @property
    def count(self):
        return self.body.get("count", 1) if self.all_devices is None else len(self.all_devices)

    @property
    def is_admin(self):
        return self.body.get("adminAccess", False)

    def is_among(self, names):
        """No names stand for all requests."""
        return not names or self.name in names or self.name.partition("/")[0] in names


class Pick(NamedTuple):
    request: Request
    device: Device
    share: dict | None  # the consumed capacity, if the device is shared
    uses_counters: bool


def amount(quantity):
    return read.amount("", quantity)


def selects_node(selector, node):
    return any(matches_term(node, read.node_term(term)) for term in selector["nodeSelectorTerms"])


def serves(place, node):
    if "nodeSelector" in place:
        return selects_node(place["nodeSelector"], node)
    return place.get("allNodes", False) or place.get("nodeName") == name_of(node)


def allocation_of(claim):
    return claim.get("status", {}).get("allocation")


def results_of(claim):
    return allocation_of(claim)["devices"]["results"] if allocation_of(claim) else []


def id_of(result):
    return result["driver"], result["pool"], result["device"]


def alternatives_of(request):
    """Return (name, body) for a request, or for each of its sub-requests."""
    if "exactly" in request:
        return [(request["name"], request["exactly"])]
    return [(f"{request['name']}/{each['name']}", each) for each in request["firstAvailable"]]


def tolerates(toleration, taint):
    is_about_it = all(toleration.get(field, "") in ("", taint[field]) for field in ("key", "effect"))
    return is_about_it and (toleration.get("operator") == "Exists" or toleration.get("value", "") == taint.get("value", ""))


def consumed_of(capacity, wanted):
    """Return how much a request takes of one capacity, or None if the policy forbids it. ``wanted`` is a quantity or None."""
    policy = capacity.get("requestPolicy", {})
    if wanted is None:
        return amount(policy.get("default", capacity["value"]))
    wanted = amount(wanted)
    if "validValues" in policy:
        return min((each for each in map(amount, policy["validValues"]) if each >= wanted), default=None)
    limits = {name: amount(quantity) for name, quantity in policy.get("validRange", {}).items()}
    wanted = max(wanted, limits.get("min", 0))
    wanted += (limits.get("min", 0) - wanted) % limits.get("step", 1)
    return wanted if wanted <= limits.get("max", wanted) else None


def counters_of(sets, name_field):
    return {(each[name_field], name): amount(counter["value"]) for each in sets for name, counter in each["counters"].items()}


def consumption_of(device_obj):
    return counters_of(device_obj.get("consumesCounters", []), "counterSet")


def counter_sets_of(specs):
    return [each for spec in specs for each in spec.get("sharedCounters", [])]


def devices_of(spec):
    own_places = spec.get("perDeviceNodeSelection")
    return [Device(spec["driver"], spec["pool"]["name"], each, each if own_places else spec) for each in spec.get("devices", [])]


def pools_for(node, slices):
    """Return the pools with a slice for the node, by driver and name, in the order of the search."""
    by_pool = defaultdict(list)
    for each in sorted(slices, key=name_of):
        by_pool[each["spec"]["driver"], each["spec"]["pool"]["name"]].append(each["spec"])
    pools = {}
    for key, specs in sorted(by_pool.items()):
        newest = max(spec["pool"]["generation"] for spec in specs)
        specs = [spec for spec in specs if spec["pool"]["generation"] == newest]
        for_node = [spec for spec in specs if serves(spec, node) or any(serves(each.place, node) for each in devices_of(spec))]
        if for_node:
            devices = [device for spec in for_node for device in devices_of(spec)]
            pools[key] = Pool(devices, specs, _problem_of(specs))
    return dict(sorted(pools.items(), key=lambda item: any("bindingConditions" in each.obj for each in item[1].devices)))


def _problem_of(specs):
    if len(specs) != specs[0]["pool"]["resourceSliceCount"]:
        return "being updated"
    sets = counter_sets_of(specs)
    devices = [each for spec in specs for each in devices_of(spec)]
    repeats_a_name = len({each.id for each in devices}) < len(devices) or len({each["name"] for each in sets}) < len(sets)
    consumed = {key for each in devices for key in consumption_of(each.obj)}
    return "invalid" if repeats_a_name or not consumed <= counters_of(sets, "name").keys() else ""


class Search:
    """The search on one node. ``objects`` has a list of objects for each plural name, such as "resourceslices"."""

    def __init__(self, objects, node, claims):
        self.node = node
        self.claims = claims
        self.try_count = 0
        self.pools = pools_for(node, objects["resourceslices"])
        self.classes = {name_of(each): each["spec"] for each in objects["deviceclasses"]}
        self.rules = [each["spec"] for each in objects["devicetaintrules"]]
        self.held = [each for claim in objects["resourceclaims"] for each in results_of(claim) if not each.get("adminAccess")]

    def solutions(self):
        """Yield each solution as a tuple of picks. Raises SearchError."""
        requests = []  # for each request of each claim, its alternatives
        for position, claim in enumerate(self.claims):
            own = [
                [self._request(position, *each) for each in alternatives_of(request)] for request in claim["spec"]["devices"]["requests"]
            ]
            if sum(min(each.count for each in alternatives) for alternatives in own) > RESULTS_MAX:
                raise SearchError("exceeds the claim limit")
            requests += own
        return self._complete((), requests)

    def _request(self, position, name, body):
        request = Request(position, name, body)
        if body.get("allocationMode") != "All":
            return request
        devices = []
        for pool in self.pools.values():
            if pool.problem:
                raise SearchError(f"is currently {pool.problem}")
            devices += [each for each in pool.devices if self._matches(request, each) and self._share((), request, each) is not None]
        return request._replace(all_devices=devices)

    def _complete(self, picks, requests):
        if not requests:
            yield picks
            return
        usable = [device for pool in self.pools.values() if not pool.problem for device in pool.devices]
        for request in requests[0]:
            if 0 < request.count <= RESULTS_MAX - sum(each.request.claim == request.claim for each in picks):
                for more in self._serve(picks, request, request.count, request.all_devices or usable):
                    yield from self._complete(more, requests[1:])

    def _serve(self, picks, request, count, devices):
        """Yield each way to add ``count`` of these devices."""
        if not count:
            yield picks
            return
        for index, device in enumerate(devices[:1] if request.all_devices else devices):
            self.try_count += 1
            if self.try_count > TRIES_MAX:
                raise SearchTooLong
            if pick := self.pick(picks, request, device):
                yield from self._serve((*picks, pick), request, count - 1, devices[index + 1 :])

    def pick(self, picks, request, device):
        """Return the pick of a device for a request after the earlier picks, or None. The order of the tests decides about errors."""
        if self._is_taken(picks, request, device) or not self._matches(request, device):
            return None
        share = self._share(picks, request, device)
        has_shares = any(each.device.id == device.id for each in picks) or bool(self._held_shares(device))
        uses_counters = "consumesCounters" in device.obj and not (device.is_shared and has_shares)
        pick = Pick(request, device, share if device.is_shared else None, uses_counters)
        if share is None or (uses_counters and self._overdraws((*picks, pick), device)) or not self._is_tolerated(request, device):
            return None
        if self._meets_constraints((*picks, pick), request.claim):
            return pick
        if request.all_devices:
            raise SearchError("a claim constraint would not be satisfied")
        return None

    def _is_taken(self, picks, request, device):
        takers = {each.request.claim for each in picks if each.device.id == device.id and each.share is None}
        if request.is_admin:
            return request.claim in takers
        return bool(takers) or any(id_of(each) == device.id and "shareID" not in each for each in self.held)

    def _matches(self, request, device):
        selectors = [*self.classes[request.body["deviceClassName"]].get("selectors", []), *request.body.get("selectors", [])]
        try:
            return serves(device.place, self.node) and all(SELECTORS[each["cel"]["expression"]](device) for each in selectors)
        except KeyError as error:
            raise SearchError("CEL runtime error: no such key") from error

    def _held_shares(self, device):
        results = [each for each in self.held if id_of(each) == device.id and "shareID" in each]
        return [{name: amount(quantity) for name, quantity in each.get("consumedCapacity", {}).items()} for each in results]

    def _share(self, picks, request, device):
        """Return what a request would consume of each capacity, or None if the device does not have that left."""
        capacities = device.obj.get("capacity", {})
        wanted = request.body.get("capacity", {}).get("requests", {})
        share = {name: consumed_of(capacity, wanted.get(name)) for name, capacity in capacities.items()}
        if not wanted.keys() <= capacities.keys() or None in share.values():
            return None
        shares = [share, *self._held_shares(device), *(each.share for each in picks if each.device.id == device.id and each.share)]
        fits = all(sum(each.get(name, 0) for each in shares) <= amount(capacity["value"]) for name, capacity in capacities.items())
        return share if fits else None

    def _overdraws(self, picks, device):
        """Whether any counter of the device's pool is overdrawn. The devices in use on other nodes count too."""
        specs = self.pools[device.id[:2]].specs
        held_ids = set(map(id_of, self.held))
        users = [each for spec in specs for each in devices_of(spec) if each.id in held_ids]
        users += [each.device for each in picks if each.uses_counters and each.device.id[:2] == device.id[:2]]
        left = Counter(counters_of(counter_sets_of(specs), "name"))
        for each in users:
            left.subtract(consumption_of(each.obj))
        return min(left.values()) < 0

    def _is_tolerated(self, request, device):
        names = dict(zip(("driver", "pool", "device"), device.id, strict=True))
        rules = [each for each in self.rules if "deviceSelector" in each and each["deviceSelector"].items() <= names.items()]
        taints = [*device.obj.get("taints", []), *(each["taint"] for each in rules)]
        blocking = [each for each in taints if each["effect"] in ("NoSchedule", "NoExecute")]
        return all(any(tolerates(each, taint) for each in request.body.get("tolerations", [])) for taint in blocking)

    def _meets_constraints(self, picks, position):
        for constraint in self.claims[position]["spec"]["devices"].get("constraints", []):
            name = constraint.get("matchAttribute") or constraint["distinctAttribute"]
            devices = [
                each.device for each in picks if each.request.claim == position and each.request.is_among(constraint.get("requests"))
            ]
            values = [each.qualified("attributes").get(name) for each in devices]
            if None in values:
                return False
            sets = list(map(value_set, values))
            if "matchAttribute" in constraint and sets and not set.intersection(*sets):
                return False
            if "distinctAttribute" in constraint and any(first & second for first, second in combinations(sets, 2)):
                return False
        return True

    def summaries(self, picks):
        """Return what ``summary_of`` must give for each claim."""
        return [self._summary(claim, [each for each in picks if each.request.claim == index]) for index, claim in enumerate(self.claims)]

    def _summary(self, claim, picks):
        requests = {each.request.name: each.request for each in picks}
        config = {}
        for name, request in requests.items():
            of_class = self.classes[request.body["deviceClassName"]].get("config", [])
            of_claim = [each for each in claim["spec"]["devices"].get("config", []) if request.is_among(each.get("requests"))]
            config[name] = [("FromClass", each["opaque"]) for each in of_class] + [("FromClaim", each["opaque"]) for each in of_claim]
        results = [
            (each.request.name, each.device.id, each.request.is_admin, each.request.body.get("tolerations", []), each.share)
            for each in picks
        ]
        return {"results": results, "config": config, "node requirements": self._node_requirements([each.device for each in picks])}

    def _node_requirements(self, devices):
        if any("nodeName" in each.place or each.obj.get("bindsToNode") for each in devices):
            return {("metadata.name", "In", (name_of(self.node),), True)}
        return {requirement for each in devices for requirement in _requirements_of(each.place)}


def _requirements_of(place):
    return {each for term in place.get("nodeSelector", {}).get("nodeSelectorTerms", []) for each in read.node_term(term)}


def summary_of(claim):
    """Return what a claim's allocation means, apart from how it is written."""
    allocation = allocation_of(claim)
    results, config = [], {}
    for each in results_of(claim):
        share = {name: amount(quantity) for name, quantity in each.get("consumedCapacity", {}).items()} if "shareID" in each else None
        results.append((each["request"], id_of(each), each.get("adminAccess", False), each.get("tolerations", []), share))
        request = Request(0, each["request"], {})
        entries = [entry for entry in allocation["devices"].get("config", []) if request.is_among(entry.get("requests"))]
        config[request.name] = [(entry["source"], entry["opaque"]) for entry in entries]
    return {"results": results, "config": config, "node requirements": _requirements_of(allocation)}


# -- a Pod


def served_resources(pod, node, classes):
    """Return the class of each extended resource that a Pod gets from devices on a node. The newest class wins, then the first by name."""
    by_rank = sorted(sorted(classes, key=name_of), key=lambda each: each["metadata"]["creationTimestamp"], reverse=True)
    allocatable = read.amounts(node["status"]["allocatable"])
    found = {}
    for resource, count in read.requests(pod["spec"]).items():
        for each in by_rank:
            if (
                count
                and not allocatable.get(resource)
                and resource in (each["spec"].get("extendedResourceName"), CLASS_RESOURCE + name_of(each))
            ):
                found.setdefault(resource, name_of(each))
    return found


def extended_claim(pod, classes_by_resource):
    """Return the claim that the scheduler makes. An init container reuses the devices of the containers that start after it."""
    init_containers = pod["spec"].get("initContainers", [])
    containers = [*init_containers, *pod["spec"]["containers"]]
    requests = []
    for resource, class_name in classes_by_resource.items():
        wanted = [read.own_requests(each).get(resource, 0) for each in containers]
        counts = {index: count for index, count in enumerate(wanted) if index >= len(init_containers) or read.is_sidecar(containers[index])}
        lacking = {
            index: count - sum(counts[later] for later in counts if later > index)
            for index, count in enumerate(wanted)
            if index not in counts
        }
        if lacking:
            neediest = max(lacking, key=lacking.get)
            counts[neediest] = lacking[neediest]
        for index, count in counts.items():
            if count > 0:
                name = f"container-{index}-request-{sorted(read.own_requests(containers[index])).index(resource)}"
                requests.append({"name": name, "exactly": {"deviceClassName": class_name, "count": count}})
    return {"spec": {"devices": {"requests": sorted(requests, key=lambda each: each["name"])}}}


def claims_to_allocate(objects, pod, claims, node):
    served = served_resources(pod, node, objects["deviceclasses"])
    return [each for each in claims if not allocation_of(each)] + ([extended_claim(pod, served)] if served else [])


def is_usable(objects, pod, claim):
    """Whether a claim, which is None if it does not exist, lets a Pod go to any node at all."""
    if claim is None or "deletionTimestamp" in claim["metadata"]:
        return False
    if allocation_of(claim):
        uids = [each["uid"] for each in claim["status"].get("reservedFor", [])]
        return len(uids) < RESERVATIONS_MAX or pod["metadata"]["uid"] in uids
    wanted = {body["deviceClassName"] for request in claim["spec"]["devices"]["requests"] for _, body in alternatives_of(request)}
    return wanted <= set(map(name_of, objects["deviceclasses"]))


def reaches(claim, node):
    selector = (allocation_of(claim) or {}).get("nodeSelector")
    return selector is None or selects_node(selector, node)


def allocate(objects, pod, claims, node):
    """Return the summary of each new allocation that a Pod needs on a node, or None if it does not fit. Raises SearchError."""
    if not all(is_usable(objects, pod, each) and reaches(each, node) for each in claims):
        return None
    search = Search(objects, node, claims_to_allocate(objects, pod, claims, node))
    return next(map(search.summaries, search.solutions()), None)


def is_allowed(objects, claim, node):
    """Whether a claim's allocation keeps the rules beside all others. It need not be the first solution, which depends on their order."""
    results = results_of(claim)
    # What is left for admin access also depends on that order, since the later allocations do not count it.
    has_admin_access = any(each.get("adminAccess") for each in results)
    others = [each for each in objects["resourceclaims"] if each is not claim and not has_admin_access]
    search = Search(objects | {"resourceclaims": others}, node, [claim])
    devices = {each.id: each for pool in search.pools.values() if not pool.problem for each in pool.devices}
    picks = []
    for request in claim["spec"]["devices"]["requests"]:
        chosen = [Request(0, name, body) for name, body in alternatives_of(request) if name in [each["request"] for each in results]]
        if len(chosen) != 1 or chosen[0].body["deviceClassName"] not in search.classes:
            return False
        ids = [id_of(each) for each in results if each["request"] == chosen[0].name]
        if len(set(ids)) != chosen[0].body.get("count", len(ids)) or not devices.keys() >= set(ids):
            return False
        for each in ids:
            try:
                picks.append(search.pick(picks, chosen[0], devices[each]))
            except SearchError:
                return False
            if picks[-1] is None:
                return False
    return search.summaries(picks) == [summary_of(claim)]


def score_of(claims, summaries):
    """Return a node's score before its normalization. ``summaries`` are those of the claims without an allocation."""
    if all(map(allocation_of, claims)):
        return 0
    new = iter(summaries)
    score = 0
    for claim in claims:
        summary = summary_of(claim) if allocation_of(claim) else next(new)
        chosen = {name for name, *_ in summary["results"]}
        for request in claim["spec"]["devices"]["requests"]:
            names = [name for name, _ in alternatives_of(request)] if "firstAvailable" in request else []
            score += sum(SUB_REQUESTS_MAX - index for index, name in enumerate(names) if name in chosen)
    return score
