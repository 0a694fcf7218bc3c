"""What each Filter and Permit plugin promises about a binding, checked on the API objects alone.

A promise is a function of a ``Moment``: the objects at one time, the Pod, and its node. binding_checks.py chooses the moments.
"""

from functools import cached_property
from itertools import chain, combinations, islice

from tests.property.scheduler import plain_allocator as allocator
from tests.property.scheduler import plain_verdicts as verdicts
from tests.property.scheduler import plain_volumes as volumes
from tests.property.scheduler.plain_verdicts import PlainCluster, labels_of, name_of

SUBSETS_MAX = 1024


def uid_of(obj):
    return obj["metadata"]["uid"]


def is_alive(pod):
    return pod["status"]["phase"] not in ("Succeeded", "Failed")


def with_node(pod, name):
    return pod | {"spec": pod["spec"] | {"nodeName": name}}


def group_of(pod):
    return pod["metadata"]["namespace"], pod["spec"].get("schedulingGroup", {}).get("podGroupName")


class Moment:
    """``objects`` has a list for each plural name, and ``binding`` is the ``Binding`` under test."""

    def __init__(self, objects, binding, pod, node):
        self.objects = objects
        self.binding = binding
        self.pod = pod
        self.spec = pod["spec"]
        self.node = node
        self.others = [each for each in objects["pods"] if is_alive(each) and uid_of(each) != uid_of(pod)]
        self.bound = [each for each in self.others if "nodeName" in each["spec"]]

    def cluster_with(self, pods):
        return PlainCluster(self.objects["nodes"], pods, {name_of(each): labels_of(each) for each in self.objects["namespaces"]})

    @cached_property
    def cluster(self):
        return self.cluster_with(self.bound)

    @cached_property
    def storage(self):
        return volumes.PlainStorage(self.objects, self.bound)

    def possible_clusters(self):
        """Yield the clusters that the scheduler may have seen, since Pods need not be bound in the order of their decisions.

        A nominated Pod may have had its node already, and one that was bound during this Pod's binding cycle may not.
        """
        later = [each for each in self.bound if uid_of(each) in self.binding.bound_meanwhile]
        certain = [each for each in self.bound if uid_of(each) not in self.binding.bound_meanwhile]
        pending = [each for each in self.others if "nodeName" not in each["spec"]]
        unsure = later + [with_node(each, name) for each in pending if (name := each["status"].get("nominatedNodeName"))]
        subsets = chain.from_iterable(combinations(unsure, size) for size in range(len(unsure) + 1))
        return (self.cluster_with([*certain, *each]) for each in islice(subsets, SUBSETS_MAX))


def has_room(moment):
    from_devices = allocator.served_resources(moment.pod, moment.node, moment.objects["deviceclasses"])
    return moment.cluster.has_room(moment.pod, moment.node, ignored=from_devices)


def has_its_volumes(moment):
    """The filter has passed the node. And by the time of the binding, each claim has a volume there."""
    final = volumes.PlainStorage(moment.binding.objects, [])
    claims = final.claims(moment.pod, volumes.claim_names(moment.pod))
    are_bound = all(claim is None or volumes.is_bound(claim) for claim in claims)  # a claim may have been deleted just now
    new_volumes = [final.volume_of(claim) for claim in claims if claim]
    are_near = all(volumes.reaches(each, moment.node) for each in new_volumes if each)
    return are_bound and are_near and moment.storage.bindings(moment.pod, moment.node) is not None


def device_claims_of(pod, objects):
    """Return the claims of a Pod's spec, each with whether it was made for the Pod. A missing one is None."""
    generated = {each["name"]: each.get("resourceClaimName") for each in pod["status"].get("resourceClaimStatuses", [])}
    by_name = {name_of(each): each for each in objects["resourceclaims"] if each["metadata"]["namespace"] == pod["metadata"]["namespace"]}
    found = []
    for entry in pod["spec"].get("resourceClaims", []):
        name = entry.get("resourceClaimName") or generated.get(entry["name"])
        found.append((by_name.get(name), "resourceClaimName" not in entry))
    if status := pod["status"].get("extendedResourceClaimStatus"):
        found.append((by_name.get(status["resourceClaimName"]), True))
    return found


def has_its_devices(moment):
    """Each claim is allocated for this node and reserved for the Pod, and a new allocation is one that the rules allow."""
    pod, node, objects = moment.binding.pod, moment.node, moment.objects
    claims = device_claims_of(pod, objects)
    for claim, is_generated in claims:
        if not claim or not allocator.allocation_of(claim) or (is_generated and not volumes.is_owned_by(claim, pod)):
            return False
        if uid_of(pod) not in [each["uid"] for each in claim["status"].get("reservedFor", [])] or not allocator.reaches(claim, node):
            return False
        if uid_of(claim) in moment.binding.new_allocations and not allocator.is_allowed(objects, claim, node):
            return False
    served = allocator.served_resources(pod, node, objects["deviceclasses"])
    if not served:
        return True
    if "extendedResourceClaimStatus" not in pod["status"]:
        return False
    claim, _ = claims[-1]
    wanted = allocator.extended_claim(pod, served)
    return uid_of(claim) not in moment.binding.new_allocations or _counts_of(claim) == _counts_of(wanted)


def _counts_of(claim):
    return [(each["exactly"]["deviceClassName"], each["exactly"]["count"]) for each in claim["spec"]["devices"]["requests"]]


def has_enough_members(moment):
    """``minCount`` Pods of the group have a node, or get one in the same cycle."""
    namespace, name = group_of(moment.pod)
    if name is None:
        return True
    members = [each for each in moment.others if group_of(each) == (namespace, name)]
    placed = [each for each in members if "nodeName" in each["spec"] or uid_of(each) in moment.binding.placed_meanwhile]
    groups = [each for each in moment.objects["podgroups"] if (each["metadata"]["namespace"], name_of(each)) == (namespace, name)]
    return any(1 + len(placed) >= each["spec"]["schedulingPolicy"].get("gang", {}).get("minCount", 0) for each in groups)


PROMISES = {
    "NodeUnschedulable": lambda moment: not moment.node["spec"].get("unschedulable") or verdicts.tolerates(moment.spec, verdicts.CORDON),
    "NodeName": lambda moment: moment.binding.earlier_node_name in (None, name_of(moment.node)),
    "TaintToleration": lambda moment: not verdicts.untolerated(moment.spec, moment.node, verdicts.REJECTING_EFFECTS),
    "NodeAffinity": lambda moment: verdicts.has_required_labels(moment.spec, moment.node),
    "NodePorts": lambda moment: moment.cluster.has_free_ports(moment.pod, moment.node),
    "NodeResourcesFit": has_room,
    "VolumeRestrictions": lambda moment: moment.storage.shares_no_volume(moment.pod, moment.node),
    "NodeVolumeLimits": lambda moment: moment.storage.is_within_limits(moment.pod, moment.node),
    "VolumeBinding": has_its_volumes,
    "VolumeZone": lambda moment: moment.storage.is_in_zone(moment.pod, moment.node),
    "PodTopologySpread": lambda moment: any(not each.is_skewed(moment.pod, moment.node) for each in moment.possible_clusters()),
    "InterPodAffinity": lambda moment: any(each.suits_other_pods(moment.pod, moment.node) for each in moment.possible_clusters()),
    "DynamicResources": has_its_devices,
    "GangScheduling": has_enough_members,
}
