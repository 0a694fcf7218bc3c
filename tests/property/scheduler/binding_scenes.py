"""A small cluster whose Pods, groups, volumes and devices come, go and are replaced. test_bindings.py has the property.

Objects take their names from short lists, so a new one often meets what an earlier one of its name has left behind.
"""

from collections import Counter
from random import Random

from bench.growth.loads import WITH_GANGS
from bench.growth.objects import STORAGE
from bench.shapes import HOST, REQUIRED, ZONE
from kubesim import Cluster
from kubesim.api.errors import ApiError
from kubesim.apiserver.requests import create, delete, patch
from kubesim.cluster.names import stored_name
from tests.property.scheduler import device_inputs, volume_inputs
from tests.property.scheduler.binding_checks import BindingChecks
from tests.property.scheduler.device_inputs import DeviceInputs, slices_of
from tests.property.scheduler.field_draws import FieldDraws, present
from tests.property.scheduler.plain_verdicts import name_of
from tests.property.scheduler.plain_volumes import NAMED, claim_names
from tests.property.scheduler.promises import group_of, is_alive
from tests.property.scheduler.volume_inputs import CLAIM_NAMES, DRIVER, VOLUME_COUNT, ZONES, VolumeInputs, manifest
from tests.scheduler.builders import node

# The weights of the steps that every scene has, and of those of each theme.
STEPS = {"submit": 4, "end_pod": 3, "replace_pod": 2, "while_paused": 2, "change_node": 1.5, "label_pod": 0.5, "restart_scheduler": 0.3}
THEMES = {
    "volumes": {"change_volume": 1, "replace_claim": 2, "replace_class": 1, "change_driver": 1, "while_paused": 4},
    "devices": {"change_pool": 2, "change_device_class": 0.5, "change_rule": 0.5, "replace_device_claim": 1},
    "groups": {"submit": 2, "replace_members": 4, "gain_members": 2, "lose_members": 1, "change_min_count": 1, "replace_group": 1},
}
STEP_COUNT = 16
PAUSES = ("5ms", "1s", "3s", "11s")
NODE_NAMES = ("n0", "n1", "n2")
GROUP_KEYS = (("default", "job-0"), ("other", "job-0"), ("default", "job-1"))
POD_NAMES = [f"pod-{number}" for number in range(12)]
DEVICE_CLAIM_NAMES = ("gpu-0", "gpu-1", "gpu-2")
TOO_LARGE = "99"  # CPUs
CLUSTER_SCOPED = {"PersistentVolume", "StorageClass", "CSIDriver", "DeviceClass", "ResourceSlice", "DeviceTaintRule"}


class BindingScene:
    """Each step is a method."""

    def __init__(self, seed, theme):
        self.rng = rng = Random(seed)
        self.themes = [each for each in THEMES if each == theme or rng.random() < 0.2]
        self.draws = FieldDraws(rng)
        self.volumes = VolumeInputs(
            rng, NODE_NAMES, focus=["Immediate", *rng.sample(["limits", "named claim", "ReadWriteOncePod", "capacity"], 2)]
        )
        self.devices = DeviceInputs(rng, focus=["shared claim", *rng.sample(["extended", "remote pool", "shared", "counters"], 1)])
        options = WITH_GANGS if "groups" in self.themes else {"kubernetes_version": rng.choice(["1.36", "1.37"])}
        options = options | {"feature_gates": {**options.get("feature_gates", {}), "DRAListTypeAttributes": True}}
        self.has_taint_rules = options["kubernetes_version"] == "1.37"
        nodes = [node(name, labels={ZONE: ZONES[index % 2]}) for index, name in enumerate(NODE_NAMES)]
        self.cluster = Cluster(nodes, seed=seed, backlog=rng.choice(["screened", "upstream"]), **options)
        self.checks = BindingChecks(self.cluster)
        self.history = []
        self.outcomes = Counter()
        self.pools = {}  # of devices, by name
        self.member_specs = {}  # of each group, by its namespace and name
        self.cluster.patch("Namespace", "default", {"metadata": {"labels": {"resource.kubernetes.io/admin-access": "true"}}})
        self.cluster.apply([manifest("v1", "Namespace", "other"), manifest("scheduling.k8s.io/v1", "PriorityClass", "urgent", value=100)])
        for theme in self.themes:
            getattr(self, f"add_{theme}")()
        self.cluster.run_for("2s")

    def run(self):
        steps = STEPS | {step: weight for theme in self.themes for step, weight in THEMES[theme].items()}
        for step in ["submit"] * 2 + self.rng.choices(list(steps), steps.values(), k=STEP_COUNT):
            self.history.append(f"{self.cluster.now} {step}")
            getattr(self, step)()
            self.pause()
            self.checks.check(self.history)
        self.outcomes["bindings"] = self.checks.checked_count

    def pause(self):
        self.cluster.run_for(self.rng.choice(PAUSES))

    # ---- writes --------------------------------------------------------------------------------------------------------------

    def _call(self, build, obj, argument, tolerated, **options):
        namespace = "" if obj["kind"] in CLUSTER_SCOPED else obj["metadata"].get("namespace", "default")
        try:
            self.cluster.apiserver.call(build(stored_name(self.cluster.parts.apiserver, obj["kind"]), namespace, argument, **options))
        except ApiError as error:
            if error.reason != tolerated:
                raise
        else:
            self.history.append(f"    {build.__name__} {obj['kind']} {namespace}/{name_of(obj)}")

    def create(self, obj):
        """A finalizer may still hold an earlier object of that name."""
        self._call(create, obj, obj, tolerated="AlreadyExists")

    def delete(self, obj, grace_seconds=0):
        self._call(delete, obj, name_of(obj), tolerated="NotFound", gracePeriodSeconds=grace_seconds)

    def patch(self, obj, body):
        self._call(patch, obj, name_of(obj), tolerated="NotFound", body=body)

    def replace(self, obj):
        self.delete(obj)
        if self.rng.random() < 0.3:
            self.pause()
        self.create(obj)

    # ---- Pods and nodes ------------------------------------------------------------------------------------------------------

    def pods(self):
        """Return the Pods that have not ended, in a drawn order. The bound ones mostly come first."""
        alive = [pod for pod in self.cluster.objects("Pod") if is_alive(pod)]
        return sorted(alive, key=lambda pod: self.rng.random() - 0.6 * ("nodeName" in pod["spec"]))

    def pod_spec(self, namespace="default"):
        rng, draws = self.rng, self.draws
        term = {"topologyKey": rng.choice([HOST, ZONE]), "labelSelector": {"matchLabels": {"team": rng.choice("ab")}}}
        affinity = {field: draws.has(field, 3) and {REQUIRED: [term]} for field in ("podAffinity", "podAntiAffinity")}
        ports = draws.has("ports", 3) and [{"containerPort": 80, "hostPort": 80}]
        resources = {"requests": {"cpu": rng.choice(["1500m", "3"]) if draws.has("large") else "200m"}}
        spec = {
            "containers": [present({"name": "main", "image": "app:1", "resources": resources, "ports": ports})],
            "affinity": present(affinity),
            "topologySpreadConstraints": draws.has("spread", 2) and [{"maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule", **term}],
            "nodeSelector": draws.has("nodeSelector", 3) and {ZONE: rng.choice(ZONES)},
            "tolerations": draws.has("tolerations", 2) and [{"operator": "Exists", "effect": "NoSchedule"}],
            "priorityClassName": draws.has("priority", 2) and "urgent",
            "restartPolicy": "Never",
        }
        if "volumes" in self.themes and namespace == "default" and rng.random() < 0.9:
            spec["volumes"] = self.volumes.pod_volumes()
        if "devices" in self.themes and namespace == "default" and rng.random() < 0.9:
            spec |= self._device_fields()
        return present(spec)

    def add_pod(self, spec, namespace="default", name=None):
        taken = {name_of(each) for each in self.cluster.objects("Pod") if each["metadata"]["namespace"] == namespace}
        name = name or next((each for each in POD_NAMES if each not in taken), None)
        annotations = self.draws.has("short", 3) and {"kubesim.dev/run-for": "4s"}
        metadata = {"namespace": namespace, "labels": {"team": self.rng.choice("ab")}, "annotations": annotations}
        if name:
            self.create(manifest("v1", "Pod", name, metadata, spec=spec))

    def submit(self):
        if "groups" in self.themes and self.rng.random() < 0.8:
            self.gain_members()
            return
        spec = self.pod_spec()
        for _ in range(self.rng.choice([1, 2, 3])):
            self.add_pod(spec)

    def end_pod(self):
        for pod in self.pods()[:1]:
            self.delete(pod, self.rng.choice([0, 2]))

    def replace_pod(self):
        """Delete a Pod, and create its successor at once, as for a StatefulSet. It may get another name."""
        for pod in self.pods()[:1]:
            self.delete(pod)
            kept = ("volumes", "resourceClaims", "schedulingGroup")
            spec = self.pod_spec(pod["metadata"]["namespace"]) | {name: pod["spec"][name] for name in kept if name in pod["spec"]}
            spec["volumes"] = [each for each in spec.get("volumes", []) if "projected" not in each]
            self.add_pod(spec, pod["metadata"]["namespace"], name_of(pod) if self.rng.random() < 0.7 else None)

    def while_paused(self):
        """Pods end and come while no controller cleans up after them."""
        fault = self.cluster.inject("pause", component="kube-controller-manager")
        self.cluster.run_for("5ms")
        for step in self.rng.choices([self.replace_pod, self.end_pod, self.submit], [4, 1, 1], k=3):
            step()
            self.cluster.run_for("1500ms")
        self.cluster.heal(fault)

    def label_pod(self):
        for pod in self.pods()[:1]:
            self.patch(pod, {"metadata": {"labels": {"team": self.rng.choice("ab")}}})

    def change_node(self):
        rng = self.rng
        taints = [{"key": "dedicated", "effect": "NoSchedule"}] if rng.random() < 0.3 else None
        body = {"metadata": {"labels": {ZONE: rng.choice(ZONES)}}, "spec": {"unschedulable": rng.random() < 0.3, "taints": taints}}
        name = rng.choice(NODE_NAMES)
        self.history.append(f"    patch {name} {body}")
        self.cluster.patch("Node", name, body)

    def restart_scheduler(self):
        self.cluster.crash("kube-scheduler", "1s")
        self.cluster.run_for("20s")

    # ---- groups --------------------------------------------------------------------------------------------------------------

    def add_groups(self):
        for key in GROUP_KEYS:
            self.replace_group(key)

    def _group_key(self):
        return self.rng.choice(list(self.member_specs))

    def _group(self, key, **spec):
        namespace, name = key
        return manifest("scheduling.k8s.io/v1beta1", "PodGroup", name, {"namespace": namespace}, spec=present(spec))

    def replace_group(self, key=None):
        namespace, name = key = key or self._group_key()
        spec = self.member_specs.setdefault(key, self.pod_spec(namespace) | {"schedulingGroup": {"podGroupName": name}})
        policy = {"basic": {}} if self.draws.has("basic", 4) else {"gang": {"minCount": self.rng.choice([2, 2, 3, 4])}}
        mode = self.draws.has("disruptionMode") and {"all": {}}
        self.replace(self._group(key, schedulingPolicy=policy, disruptionMode=mode, priorityClassName=spec.get("priorityClassName")))

    def change_min_count(self):
        groups = [each for each in self.cluster.objects("PodGroup") if "gang" in each["spec"]["schedulingPolicy"]]
        for group in self.rng.sample(groups, min(1, len(groups))):
            self.patch(group, {"spec": {"schedulingPolicy": {"gang": {"minCount": self.rng.randint(1, 4)}}}})

    def gain_members(self, key=None, count=None):
        """Some new members fit nowhere, so the others of a group that has lost members must wait."""
        key = key or self._group_key()
        share = 0.15 if count is None else 0.5
        for _ in range(count or self.rng.randint(1, 4)):
            spec = self.member_specs[key]
            if self.rng.random() < share:
                spec = spec | {"containers": [{"name": "main", "image": "app:1", "resources": {"requests": {"cpu": TOO_LARGE}}}]}
            self.add_pod(spec, key[0])

    def lose_members(self):
        """Delete some members of a group, and return the group's key and their number."""
        key = next((group_of(pod) for pod in self.pods() if group_of(pod) in self.member_specs), None)
        members = [pod for pod in self.pods() if group_of(pod) == key][: self.rng.randint(1, 3)]
        for pod in members:
            self.delete(pod, self.rng.choice([0, 0, 2]))
        return key, len(members)

    def replace_members(self):
        key, count = self.lose_members()
        self.pause()
        self.gain_members(key, count + self.rng.randrange(2))

    # ---- volumes -------------------------------------------------------------------------------------------------------------

    def add_volumes(self):
        self.change_driver()
        for name in volume_inputs.CLASS_NAMES:
            self.create(self.volumes.storage_class(name))
        for number in range(VOLUME_COUNT):
            self.create(self.volumes.volume(number))
        for name in CLAIM_NAMES:
            self.create(self.volumes.claim(name))

    def change_volume(self):
        self.replace(self.volumes.volume(self.rng.randrange(VOLUME_COUNT)))

    def replace_claim(self):
        """A claim that a Pod uses stays, but is terminating."""
        name = self.rng.choice([each for pod in self.pods() for each in claim_names(pod, [NAMED])] or CLAIM_NAMES)
        self.replace(self.volumes.claim(name))
        self.add_pod(self.pod_spec() | {"volumes": [{"name": "data", NAMED: {"claimName": name}}]})

    def replace_class(self):
        self.replace(self.volumes.storage_class(self.rng.choice(volume_inputs.CLASS_NAMES)))

    def change_driver(self):
        annotations = {
            "kubesim.dev/volumes-per-node": self.volumes.has("limits") and self.rng.choice("123"),
            "kubesim.dev/capacity": self.volumes.has("capacity") and self.rng.choice(["4Gi", "12Gi"]),
            "kubesim.dev/topology-key": self.rng.choice([ZONE, HOST]),
            "kubesim.dev/provision-time": self.rng.choice(["10ms", "2s"]),
        }
        spec = {"attachRequired": True, "storageCapacity": bool(annotations["kubesim.dev/capacity"])}
        self.replace(manifest(STORAGE, "CSIDriver", DRIVER, {"annotations": present(annotations)}, spec=spec))

    # ---- devices -------------------------------------------------------------------------------------------------------------

    def add_devices(self):
        for pool in self.devices.pools(NODE_NAMES):
            self.set_pool(pool)
        for name in device_inputs.CLASS_NAMES:
            self.create(self.devices.device_class(name))
        for name in DEVICE_CLAIM_NAMES:
            self.create(device_inputs.named("ResourceClaim", name, self.devices.claim_spec()))
            self.create(device_inputs.named("ResourceClaimTemplate", name, {"spec": self.devices.claim_spec()}))

    def _device_fields(self):
        if self.devices.has("extended", 2):
            return self.devices.containers()
        names = self.rng.sample(DEVICE_CLAIM_NAMES, 1 + self.devices.has("two claims", 2))
        fields = ["resourceClaimName" if self.devices.has("shared claim", 1.5) else "resourceClaimTemplateName" for _ in names]
        return {"resourceClaims": [{"name": name, field: name} for name, field in zip(names, fields, strict=True)]}

    def set_pool(self, pool):
        old = slices_of(self.pools[pool["name"]]) if pool["name"] in self.pools else []
        new = slices_of(pool)
        for each in old:
            if each not in new:
                self.delete(each)
        for each in new:
            self.create(each)
        self.pools[pool["name"]] = pool

    def change_pool(self):
        self.set_pool(self.devices.changed_pool(self.rng.choice(list(self.pools.values()))))

    def change_device_class(self):
        self.replace(self.devices.device_class(self.rng.choice(device_inputs.CLASS_NAMES)))

    def change_rule(self):
        if not self.has_taint_rules:
            return
        rule = self.devices.rule("rule", self.rng.choice(list(self.pools.values())))
        if self.cluster.apiserver.peek("devicetaintrules.resource.k8s.io", "", "rule"):
            self.delete(rule)
        else:
            self.create(rule)

    def replace_device_claim(self):
        self.replace(device_inputs.named("ResourceClaim", self.rng.choice(DEVICE_CLAIM_NAMES), self.devices.claim_spec()))
