"""The filters of the four volume plugins, on API objects alone. Upstream's are in pkg/scheduler/framework/plugins."""

from collections import Counter

from tests.property.scheduler import plain_manifests as read
from tests.property.scheduler.plain_verdicts import labels_of, matches_term, name_of

NAMED, EPHEMERAL = "persistentVolumeClaim", "ephemeral"
BOUND = "pv.kubernetes.io/bind-completed"
SELECTED_NODE = "volume.kubernetes.io/selected-node"
BETA_CLASS = "volume.beta.kubernetes.io/storage-class"
WAITS, NO_PROVISIONER = "WaitForFirstConsumer", "kubernetes.io/no-provisioner"
BETA, STABLE = "failure-domain.beta.kubernetes.io/", "topology.kubernetes.io/"
TOPOLOGY_LABELS = [prefix + name for prefix in (BETA, STABLE) for name in ("zone", "region")]
EBS, GCE = "ebs.csi.aws.com", "pd.csi.storage.gke.io"
MIGRATED_SOURCES = {"awsElasticBlockStore": (EBS, "volumeID"), "gcePersistentDisk": (GCE, "pdName")}  # the driver, and the disk's name
MIGRATED_PROVISIONERS = {"kubernetes.io/aws-ebs": EBS, "kubernetes.io/gce-pd": GCE}


def annotations_of(obj):
    return obj["metadata"].get("annotations", {})


def class_name_of(obj):
    return annotations_of(obj).get(BETA_CLASS, obj["spec"].get("storageClassName", ""))


def size_of(volume):
    return read.amount("", volume["spec"]["capacity"]["storage"])


def request_of(claim):
    return read.own_requests(claim["spec"])["storage"]


def is_bound(claim):
    return "volumeName" in claim["spec"] and BOUND in annotations_of(claim)


def is_terminating(obj):
    return "deletionTimestamp" in obj["metadata"]


def is_owned_by(obj, pod):
    return any(each.get("controller") and each["uid"] == pod["metadata"]["uid"] for each in obj["metadata"].get("ownerReferences", []))


def claim_names(pod, kinds=(NAMED, EPHEMERAL)):
    """Return the names of a Pod's claims, in the order of its volumes."""
    volumes = [each for each in pod["spec"].get("volumes", []) if each.keys() & kinds]
    return [each[NAMED]["claimName"] if NAMED in each else f"{name_of(pod)}-{each['name']}" for each in volumes]


def reaches(volume, node):
    """A volume's node affinity sees only the labels of a node."""
    terms = volume["spec"].get("nodeAffinity", {}).get("required", {}).get("nodeSelectorTerms")
    nameless = {"metadata": {"name": "", "labels": labels_of(node)}}
    return terms is None or any(matches_term(nameless, read.node_term(term)) for term in terms)


def can_hold(volume, claim):
    """What holds even for a volume whose ``claimRef`` names the claim."""
    fields = {"volumeMode": "Filesystem", "volumeAttributesClassName": ""}
    is_alike = all(volume["spec"].get(name, default) == claim["spec"].get(name, default) for name, default in fields.items())
    return is_alike and class_name_of(volume) == class_name_of(claim) and size_of(volume) >= request_of(claim)


def is_meant_for(volume, claim):
    reference, metadata = volume["spec"].get("claimRef", {}), claim["metadata"]
    has_its_name = (reference.get("namespace"), reference.get("name")) == (metadata["namespace"], metadata["name"])
    return has_its_name and reference.get("uid", metadata["uid"]) == metadata["uid"]


def is_free_for(volume, claim):
    is_selected = read.selects(read.label_selector(claim["spec"].get("selector", {})), labels_of(volume))
    has_modes = set(claim["spec"]["accessModes"]) <= set(volume["spec"]["accessModes"])
    return "claimRef" not in volume["spec"] and volume["status"]["phase"] == "Available" and is_selected and has_modes


def disks_clash(one, other):
    """Whether two inline disks cannot be on one node."""
    for kind, fields in {
        "gcePersistentDisk": ["pdName"],
        "awsElasticBlockStore": ["volumeID"],
        "iscsi": ["iqn"],
        "rbd": ["pool", "image"],
    }.items():
        if kind in one and kind in other and all(one[kind][name] == other[kind][name] for name in fields):
            is_only_read = kind != "awsElasticBlockStore" and one[kind].get("readOnly") and other[kind].get("readOnly")
            return not is_only_read and (kind != "rbd" or bool(set(one[kind]["monitors"]) & set(other[kind]["monitors"])))
    return False


def csi_volume_of(source):
    """Return (driver, handle) for the spec of a PersistentVolume or an entry of a Pod's volumes, or None."""
    for kind, (driver, field) in MIGRATED_SOURCES.items():
        if kind in source:
            return driver, source[kind][field].split("/")[-1]
    return (source["csi"]["driver"], source["csi"]["volumeHandle"]) if "volumeHandle" in source.get("csi", {}) else None


class PlainStorage:
    """``objects`` has a list of objects for each plural name. ``pods`` are those that occupy a node."""

    def __init__(self, objects, pods):
        self.objects = objects
        self.pods = pods

    def find(self, resource, name, namespace=None):
        return next(
            (each for each in self.objects[resource] if (each["metadata"].get("namespace"), name_of(each)) == (namespace, name)), None
        )

    def claims(self, pod, names):
        """A missing claim is None."""
        return [self.find("persistentvolumeclaims", name, pod["metadata"]["namespace"]) for name in names]

    def volume_of(self, claim):
        return self.find("persistentvolumes", claim["spec"].get("volumeName"))

    def class_of(self, claim):
        return self.find("storageclasses", class_name_of(claim)) or {}

    def pods_on(self, node):
        return [pod for pod in self.pods if pod["spec"]["nodeName"] == name_of(node)]

    def admits(self, pod, node):
        checks = (self.shares_no_volume, self.is_within_limits, self.is_in_zone)
        return self.bindings(pod, node) is not None and all(check(pod, node) for check in checks)

    # -- VolumeRestrictions

    def shares_no_volume(self, pod, node):
        disks = [each for other in self.pods_on(node) for each in other["spec"].get("volumes", [])]
        if any(disks_clash(own, each) for own in pod["spec"].get("volumes", []) for each in disks):
            return False
        neighbours = [other for other in self.pods if other["metadata"]["namespace"] == pod["metadata"]["namespace"]]
        shared = set(claim_names(pod, [NAMED])) & {name for other in neighbours for name in claim_names(other, [NAMED])}
        return all(claim and "ReadWriteOncePod" not in claim["spec"]["accessModes"] for claim in self.claims(pod, shared))

    # -- NodeVolumeLimits

    def is_within_limits(self, pod, node):
        """A volume that is attached, but that no Pod on the node uses any more, counts twice if the Pod wants it."""
        used = {each for other in self.pods_on(node) for each in self._csi_volumes(other)}
        added = Counter(driver for driver, _ in self._csi_volumes(pod) - used)
        present = Counter(driver for driver, _ in used | self._attached_volumes(node))
        drivers = (self.find("csinodes", name_of(node)) or {"spec": {}})["spec"].get("drivers") or []
        limits = {each["name"]: each["allocatable"]["count"] for each in drivers if "allocatable" in each}
        return all(present[driver] + count <= limits[driver] for driver, count in added.items() if driver in limits)

    def _csi_volumes(self, pod):
        found = list(map(csi_volume_of, pod["spec"].get("volumes", [])))
        for claim in filter(None, self.claims(pod, claim_names(pod))):
            if volume := self.volume_of(claim):
                found.append(csi_volume_of(volume["spec"]))
            elif provisioner := self.class_of(claim).get("provisioner"):
                found.append((MIGRATED_PROVISIONERS.get(provisioner, provisioner), (claim["metadata"]["namespace"], name_of(claim))))
        return set(filter(None, found))

    def _attached_volumes(self, node):
        specs = [each["spec"] for each in self.objects["volumeattachments"] if each["spec"]["nodeName"] == name_of(node)]
        volumes = [(spec["attacher"], self.find("persistentvolumes", spec["source"].get("persistentVolumeName"))) for spec in specs]
        return {(driver, volume["spec"]["csi"]["volumeHandle"]) for driver, volume in volumes if volume and "csi" in volume["spec"]}

    # -- VolumeZone

    def is_in_zone(self, pod, node):
        """Only the claims that a Pod names count, and a node without any such label is in all zones."""
        labels = labels_of(node)
        volumes = filter(None, map(self.volume_of, filter(None, self.claims(pod, claim_names(pod, [NAMED])))))
        wanted = [(key, value.split("__")) for volume in volumes for key, value in labels_of(volume).items() if key in TOPOLOGY_LABELS]
        is_inside = all(labels.get(key, labels.get(key.replace(BETA, STABLE))) in values for key, values in wanted)
        return is_inside or not labels.keys() & TOPOLOGY_LABELS

    # -- VolumeBinding

    def can_use_claims(self, pod):
        claims = self.claims(pod, claim_names(pod))
        if not all(claim and not is_terminating(claim) and claim.get("status", {}).get("phase") != "Lost" for claim in claims):
            return False
        return all(is_owned_by(claim, pod) for claim in self.claims(pod, claim_names(pod, [EPHEMERAL])))

    def bindings(self, pod, node):
        """Return the name of the volume that each unbound claim gets, or "" if one is to be provisioned. None: the Pod does not fit."""
        if not self.can_use_claims(pod):
            return None
        found = {}
        for claim in sorted(self.claims(pod, claim_names(pod)), key=request_of):
            if is_bound(claim):
                if not (self.volume_of(claim) and reaches(self.volume_of(claim), node)):
                    return None
                continue
            if "volumeName" in claim["spec"] or self.class_of(claim).get("volumeBindingMode") != WAITS:
                return None
            selected = annotations_of(claim).get(SELECTED_NODE)
            found[name_of(claim)] = "" if selected else self._match(claim, node, taken=found.values())
            if selected not in (None, name_of(node)) or not (found[name_of(claim)] or self._can_provision(claim, node)):
                return None
        return found

    def _match(self, claim, node, taken):
        volumes = [each for each in self.objects["persistentvolumes"] if can_hold(each, claim) and not is_terminating(each)]
        meant = [each for each in volumes if is_meant_for(each, claim)]
        free = sorted((each for each in volumes if is_free_for(each, claim) and name_of(each) not in taken), key=size_of)
        return next((name_of(each) for each in meant[:1] or free if reaches(each, node)), "")

    def _can_provision(self, claim, node):
        storage_class, labels = self.class_of(claim), labels_of(node)
        terms = [term["matchLabelExpressions"] for term in storage_class.get("allowedTopologies", [])]
        is_allowed = not terms or any(all(labels.get(each["key"]) in each["values"] for each in term) for term in terms)
        if storage_class["provisioner"] == NO_PROVISIONER or not is_allowed:
            return False
        if not (self.find("csidrivers", storage_class["provisioner"]) or {"spec": {}})["spec"].get("storageCapacity"):
            return True
        of_class = [each for each in self.objects["csistoragecapacities"] if each["storageClassName"] == name_of(storage_class)]
        nearby = [each for each in of_class if read.selects(read.label_selector(each.get("nodeTopology")), labels)]
        return any(read.amount("", each.get("maximumVolumeSize", each.get("capacity", "0"))) >= request_of(claim) for each in nearby)
