"""An engine with drawn volumes, whose every decision is compared with the plain filters. test_volumes.py has the property."""

from bench.growth.objects import STORAGE
from tests.property.scheduler import plain_volumes as plain
from tests.property.scheduler.engine_scenes import EngineScene
from tests.property.scheduler.plain_verdicts import name_of
from tests.property.scheduler.volume_inputs import CLAIM_NAMES, CLASS_NAMES, DRIVER, VOLUME_COUNT, VolumeInputs, manifest
from tests.scheduler.builders import node

CHANGES = {
    "change_volume": 1, "change_claim": 1, "bind_claim": 1, "change_class": 1, "change_limits": 0.5, "change_capacity": 0.5,
    "change_driver": 0.5, "detach": 0.5, "leave_attachment": 0.5,
}  # fmt: skip
# The fields that are common in each theme, and the changes that are.
THEMES = {
    "matching": (["static", "nodeAffinity", "selector", "ReadWriteMany", "two claims"], ["change_volume"]),
    "reserved": (["static", "named claim", "claimRef", "volumeMode", "attributes class", "beta class"], ["change_volume", "change_claim"]),
    "provisioning": (["capacity", "maximumVolumeSize", "allowedTopologies", "few volumes"], ["change_capacity", "change_class"]),
    "limits": (["limits", "named claim", "bound claim"], ["change_limits", "end_pod", "leave_attachment"]),
    "zones": (["named claim", "bound claim", "zone label", "beta labels", "no zone", "nodeAffinity"], ["change_node", "change_claim"]),
    "conflicts": (["inline disk", "named claim", "bound claim", "ReadWriteOncePod"], ["end_pod"]),
}
CLAIMS, VOLUMES = "persistentvolumeclaims", "persistentvolumes"
CAPACITY_NAMES = ("capacity-0", "capacity-1", "capacity-2")
TERMINATING = {"deletionTimestamp": "2026-01-01T00:00:00Z"}


def with_annotation(obj, key, value):
    return obj | {"metadata": obj["metadata"] | {"annotations": plain.annotations_of(obj) | {key: value}}}


class VolumeScene(EngineScene):
    """The scene also acts as the controllers, which bind, provision and attach volumes."""

    def __init__(self, seed, theme):
        focus, frequent_changes = THEMES[theme]
        super().__init__(seed, CHANGES | dict.fromkeys(frequent_changes, 5))
        self.inputs = VolumeInputs(self.rng, self.node_names, focus)
        for name in self.node_names:
            self.set_node(name)
            self.set("csinodes", self.inputs.csi_node(name))
        for name in CLASS_NAMES:
            self.set("storageclasses", self.inputs.storage_class(name))
        for name in CAPACITY_NAMES:
            self.set("csistoragecapacities", self.inputs.capacity(name))
        for number in self.rng.sample(range(VOLUME_COUNT), 1 if self.inputs.has("few volumes") else VOLUME_COUNT - 1):
            self.set_volume(number)
        for name in CLAIM_NAMES:
            self.add_claim(name)
        self.change_driver()

    def storage(self):
        objects = self.objects()
        return plain.PlainStorage(objects, objects["pods"])

    # ---- changes -------------------------------------------------------------------------------------------------------------

    def new_node(self, name):
        return node(name, labels=self.inputs.node_labels())

    def set_or_remove(self, resource, obj):
        if name_of(obj) in self.stored[resource] and self.rng.random() < 0.2:
            self.remove(resource, name_of(obj))
        else:
            self.set(resource, obj)

    def set_volume(self, number):
        volume = self.inputs.volume(number) | {"status": {"phase": "Pending" if self.inputs.has("phase", 4) else "Available"}}
        volume["metadata"] |= TERMINATING if self.inputs.has("terminating volume", 4) else {}
        reference = volume["spec"].get("claimRef", {})
        named = [each["spec"].get("claimRef", {}).get("name") for each in self.stored[VOLUMES].values()]
        if reference and reference["name"] in named:  # upstream leaves the choice among two such volumes open
            del volume["spec"]["claimRef"]
        self.set_or_remove(VOLUMES, volume)

    def change_volume(self):
        self.set_volume(self.rng.randrange(VOLUME_COUNT))

    def add_claim(self, name, spec=None, **metadata):
        metadata |= TERMINATING if self.inputs.has("terminating claim", 10) else {}
        self.set(CLAIMS, self.inputs.claim(name, spec, uid=self.new_name("uid"), **metadata))
        if self.inputs.has("bound claim") or self.storage().class_of(self.stored[CLAIMS][name]).get("volumeBindingMode") == "Immediate":
            self.bind_claim(name)

    def change_claim(self):
        name = self.rng.choice(CLAIM_NAMES)
        if name in self.stored[CLAIMS] and self.rng.random() < 0.1:
            self.remove(CLAIMS, name)
        else:
            self.add_claim(name)

    def bind_claim(self, name=None):
        """Bind a claim to any free volume, whatever its fields. The binding may be incomplete, or lost."""
        claim = self.stored[CLAIMS].get(name or self.rng.choice(CLAIM_NAMES))
        free = [each for each in self.stored[VOLUMES].values() if "claimRef" not in each["spec"]]
        if not claim or not free or "volumeName" in claim["spec"]:
            return
        volume = self.rng.choice(free)
        if self.inputs.has("incomplete binding", 5):
            self.set(CLAIMS, claim | {"spec": claim["spec"] | {"volumeName": name_of(volume)}})
        else:
            self.bind(claim, volume, "Lost" if self.inputs.has("lost claim", 8) else "Bound")

    def bind(self, claim, volume, phase="Bound"):
        reference = {name: claim["metadata"][name] for name in ("namespace", "name", "uid")}
        self.set(VOLUMES, volume | {"spec": volume["spec"] | {"claimRef": reference}, "status": {"phase": "Bound"}})
        fields = {"spec": claim["spec"] | {"volumeName": name_of(volume)}, "status": {"phase": phase}}
        self.set(CLAIMS, with_annotation(claim, plain.BOUND, "yes") | fields)

    def change_class(self):
        self.set_or_remove("storageclasses", self.inputs.storage_class(self.rng.choice(CLASS_NAMES)))

    def change_limits(self):
        self.set_or_remove("csinodes", self.inputs.csi_node(self.rng.choice(self.node_names)))

    def change_capacity(self):
        self.set_or_remove("csistoragecapacities", self.inputs.capacity(self.rng.choice(CAPACITY_NAMES)))

    def change_driver(self):
        self.set_or_remove("csidrivers", manifest(STORAGE, "CSIDriver", DRIVER, spec={"storageCapacity": self.inputs.has("capacity")}))

    def attach(self, node_name, volume_name):
        spec = {"attacher": DRIVER, "nodeName": node_name, "source": {"persistentVolumeName": volume_name}}
        self.set("volumeattachments", manifest(STORAGE, "VolumeAttachment", f"{node_name}-{volume_name}", spec=spec))

    def leave_attachment(self):
        self.attach(self.rng.choice(self.node_names), f"volume-{self.rng.randrange(VOLUME_COUNT)}")

    def detach(self):
        if attachments := self.stored["volumeattachments"]:
            self.remove("volumeattachments", self.rng.choice(list(attachments)))

    # ---- Pods ----------------------------------------------------------------------------------------------------------------

    def new_pods(self, count):
        """Return Pods with the same volumes, and create the claims of their ephemeral ones. Some are left from an earlier Pod."""
        volumes = self.inputs.pod_volumes()
        pods = [self.pod(self.new_name("pod"), {"volumes": volumes}) for _ in range(count)]
        for pod in pods:
            for each in volumes:
                if "ephemeral" in each:
                    uid = "earlier" if self.inputs.has("left claim", 6) else pod["metadata"]["uid"]
                    owner = {"apiVersion": "v1", "kind": "Pod", "name": name_of(pod), "uid": uid, "controller": True}
                    spec = each["ephemeral"]["volumeClaimTemplate"]["spec"]
                    self.add_claim(f"{name_of(pod)}-{each['name']}", spec, ownerReferences=[owner])
        return pods

    def confirm(self, pod):
        """Complete the bindings that the scheduler has begun, and attach the volumes."""
        node_name = pod["spec"]["nodeName"]
        for name in plain.claim_names(pod):
            claim = self.stored[CLAIMS][name]
            if not plain.is_bound(claim):
                meant = [each for each in self.stored[VOLUMES].values() if plain.is_meant_for(each, claim) and plain.can_hold(each, claim)]
                self.bind(claim, meant[0] if meant else self.inputs.volume(VOLUME_COUNT + self.number + len(self.stored[VOLUMES])))
            self.attach(node_name, self.stored[CLAIMS][name]["spec"]["volumeName"])

    def release(self, pod):
        """Detach the volumes of a Pod that has ended, unless the controller is late."""
        claims = filter(None, map(self.stored[CLAIMS].get, plain.claim_names(pod)))
        for name in [f"{pod['spec']['nodeName']}-{claim['spec'].get('volumeName')}" for claim in claims]:
            if name in self.stored["volumeattachments"] and self.rng.random() < 0.5:
                self.remove("volumeattachments", name)

    def fitting(self, pod):
        """Return the bindings of the Pod's claims on each node where it fits."""
        storage = self.storage()
        return {name: storage.bindings(pod, each) for name, each in self.stored["nodes"].items() if storage.admits(pod, each)}

    def check_filters(self, pod, explained):
        self.check_explanation(pod, explained, self.fitting(pod))

    def check(self, pod, result, explained):
        fitting = self.fitting(pod)
        self.check_nodes(pod, result, explained, fitting)
        for claim_name, volume_name in fitting.get(result.node_name, {}).items():
            if volume_name:
                volume = self.stored[VOLUMES][volume_name] = self.engine.get_object(VOLUMES, volume_name)
                self.demand(plain.is_meant_for(volume, self.stored[CLAIMS][claim_name]), pod, "gets other volumes", expected=fitting)
            else:
                claim = self.stored[CLAIMS][claim_name] = self.engine.get_object(CLAIMS, f"default/{claim_name}")
                selected = plain.annotations_of(claim).get(plain.SELECTED_NODE)
                self.demand(selected == result.node_name, pod, "gets no new volume", expected=fitting)
