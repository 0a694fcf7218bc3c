"""A small, full cluster with waiting Pods, and the changes that may let them start. test_waiting.py has the property."""

from random import Random

from bench.growth.loads import WITH_GANGS
from bench.growth.objects import DEVICES, STORAGE, named
from bench.shapes import GPU, HOST, REQUIRED, ZONE
from kubesim import Cluster
from kubesim.apiserver.requests import patch
from kubesim.cluster.applying.apply import USER
from kubesim.kernel import MILLISECOND, SECOND
from kubesim.observe.listener import WriteListener
from kubesim.scheduler import SchedulerConfig
from tests.property.controllers.other_clients import allow, refuse
from tests.property.scheduler.binding_checks import WATCH_LAG_NS, BindingChecks
from tests.scheduler.builders import node

RELATIONS = ["affinity", "anti-affinity", "spread"]
VOLUMES = ["zonal", "exclusive", "late", "new-volume", "disk", "local"]
FEATURES = [*RELATIONS, *VOLUMES, "devices", "shared-device", "extended", "ports", "gates", "selector", "priority", "short"]
DISTURBANCES = ["taints", "refusals", "lost-nodes"]  # features that only add changes
# The changes that are drawn only with a feature, and those that always are.
CHANGES_FOR = {
    **{name: ["label_pod", "label_node"] for name in RELATIONS},
    "late": ["add_late_volume"], "local": ["add_volume"], "disk": ["raise_limit"], "devices": ["add_devices"], "extended": ["add_devices"],
    "gates": ["open_gates"] * 2, "selector": ["label_node"], "gangs": ["lower_min_count"],
    "taints": ["taint", "tolerate"] * 2, "refusals": ["refuse_bindings"] * 3, "lost-nodes": ["replace_node"] * 2,
    "updates": ["tolerate_after_skipped_retries", "resize_after_skipped_retries"] * 8,
}  # fmt: skip
CHANGES = ["submit"] * 3 + ["end_pod"] * 4 + ["end_job"] * 3 + ["add_node", "cordon", "resize", "withdraw", "restart_scheduler"]
CHANGE_COUNT = 12
HOST_PORTS = [{"hostPort": port, **address} for port in (80, 81) for address in ({}, {"hostIP": "10.0.0.1"})]
PENDING_MAX = 30  # so that slow cycles can retry all Pods within one back-off
ONE_GPU = {"devices": {"requests": [{"name": "gpu", "exactly": {"deviceClassName": "gpu"}}]}}
DRIVER = "disk.example.com"


def features_of(seed):
    rng = Random(f"features {seed}")
    return rng.sample(FEATURES, rng.randint(1, 4)) + ["gangs"] * rng.randrange(2)


def name_of(obj):
    return obj["metadata"]["name"]


def claim_spec(storage_class, mode="ReadWriteMany", **more):
    return {"accessModes": [mode], "storageClassName": storage_class, "resources": {"requests": {"storage": "1Gi"}}, **more}


def volume(name, key, value, storage_class="", mode="ReadWriteMany"):
    place = {"required": {"nodeSelectorTerms": [{"matchExpressions": [{"key": key, "operator": "In", "values": [value]}]}]}}
    spec = {"accessModes": [mode], "storageClassName": storage_class, "capacity": {"storage": "1Gi"}, "local": {"path": "/data"}}
    return named("v1", "PersistentVolume", name, spec=spec | {"nodeAffinity": place})


def driver(limit):
    made = named(STORAGE, "CSIDriver", DRIVER, spec={"attachRequired": True})
    made["metadata"]["annotations"] = {"kubesim.dev/volumes-per-node": str(limit)}
    return made


def storage():
    provisioners = {"disk": DRIVER, "local": "kubernetes.io/no-provisioner"}
    found = [driver(2), volume("zonal", ZONE, "z0"), volume("exclusive", ZONE, "z1", mode="ReadWriteOncePod")]
    for name, provisioner in provisioners.items():
        found.append(named(STORAGE, "StorageClass", name, provisioner=provisioner, volumeBindingMode="WaitForFirstConsumer"))
    for name, mode in (("zonal", "ReadWriteMany"), ("late", "ReadWriteMany"), ("exclusive", "ReadWriteOncePod")):
        found.append(named("v1", "PersistentVolumeClaim", name, spec=claim_spec("", mode, volumeName=name)))
    return found


def devices():
    specs = {"DeviceClass": {"extendedResourceName": GPU}, "ResourceClaimTemplate": {"spec": ONE_GPU}, "ResourceClaim": ONE_GPU}
    return [named(DEVICES, kind, "gpu", spec=spec) for kind, spec in specs.items()]


class Scene:
    """One drawn cluster. It has only a few features, so that these meet often. Each change is a method."""

    def __init__(self, seed, features, control_planes, cycle_ms=0):
        self.rng = rng = Random(seed)
        self.features = features
        self.version = WITH_GANGS if "gangs" in features else {"kubernetes_version": rng.choice(["1.36", "1.37"])}
        self.is_screened = (rng.random() < 0.85 and not cycle_ms) or "updates" in features
        self.job_count = self.object_count = 0
        nodes = [node(f"n{number}", labels={ZONE: f"z{number % 2}"}) for number in range(rng.randint(2, 3))]
        backlog = "screened" if self.is_screened else "upstream"
        self.cycle_ms = cycle_ms
        options = {"scheduler_config": SchedulerConfig(cycle_ns=cycle_ms * MILLISECOND)} if cycle_ms else {"backlog": backlog}
        self.cluster = Cluster(nodes, seed=seed, control_planes=control_planes, **options, **self.version)
        self.changes = CHANGES + [change for feature in features for change in CHANGES_FOR.get(feature, ())]
        self.latest_bindings = []  # the names of the Pods that were bound since the last change, in order
        self.cluster.apiserver.audit.append(WriteListener(self._note_write, "pods", "nodes"))
        self.history = []  # for a failure's report: each change, and the user's writes and the bindings that followed it
        self.checks = BindingChecks(self.cluster, lag_ns=SECOND if cycle_ms or control_planes > 1 else WATCH_LAG_NS)
        self._furnish()

    def make_changes(self):
        """Make one drawn change after another, and yield the name of each."""
        for change in ["submit"] * (0 if self.cycle_ms else 5) + self.rng.choices(self.changes, k=CHANGE_COUNT):
            self.latest_bindings.clear()
            if self.cycle_ms:
                self._begin_cycle()
            self.history.append(change)
            getattr(self, change)()
            yield change

    def _begin_cycle(self):
        """Submit a job, and run into the cycle of one of its Pods. That cycle has decided without the change that comes next."""
        self.history.append("submit, and run into a cycle")
        if len(self.pods(is_bound=False)) < PENDING_MAX:
            self.submit()
        self.cluster.run_for(f"{self.cycle_ms * self.rng.randrange(2) + self.cycle_ms // 2}ms")

    def _note_write(self, time_ns, request, obj, revision):
        if request.subresource == "binding":
            self.latest_bindings.append(request.name)
            self.history.append(f"    {request.name} is bound to {obj['spec']['nodeName']}")
        elif request.user in (USER, "") and request.verb != "create":
            self.history.append(f"    {request.verb} {request.resource}/{request.name} {request.obj or ''}")

    def _furnish(self):
        self.cluster.apply(named("scheduling.k8s.io/v1", "PriorityClass", "urgent", value=100))
        if set(VOLUMES) & set(self.features):
            self.cluster.apply(storage())
        if {"devices", "shared-device", "extended"} & set(self.features):
            self.cluster.apply(devices())
            self.add_devices()
            self.add_devices()
        for _ in range(3 * ("local" in self.features)):
            self.add_volume()
        if self.is_screened and self.rng.random() < 0.8:  # the screen leaves a short queue to the queueing hints
            self.cluster.apply([self._pod(f"huge-{number}", {}, self._spec(99_000, {})) for number in range(8)])
        if self.rng.random() < 0.7:  # so that the first jobs wait together, also for each other
            for number in range(len(self.cluster.objects("Node"))):
                self.cluster.apply(self._pod(f"job0-{number}", {"job": "job0"}, self._spec(self.rng.choice([3500, 4000]), {})))
        self.cluster.run_for("5s")

    def pods(self, is_bound):
        """Return the jobs' Pods that have not ended."""
        alive = [pod for pod in self.cluster.objects("Pod") if pod["status"]["phase"] in ("Pending", "Running")]
        return [pod for pod in alive if ("nodeName" in pod["spec"]) == is_bound and name_of(pod).startswith("job")]

    def _one_of(self, objects):
        """Return a list of one object, or of none."""
        return self.rng.sample(list(objects), min(1, len(objects)))

    def _node_name(self):
        return name_of(self.rng.choice(list(self.cluster.objects("Node"))))

    def _new_name(self):
        self.object_count += 1
        return f"extra-{self.object_count}"

    # ---- jobs ----------------------------------------------------------------------------------------------------------------

    def submit(self):
        """Create a job, or several that differ only in their names."""
        seed = self.rng.random()
        for _ in range(self.rng.choice([1, 1, 2])):
            self.job_count += 1
            self.cluster.apply(self._job(f"job{self.job_count}", Random(seed)))

    def _job(self, name, rng):
        features = [each for each in self.features if rng.random() < 0.6]
        count, labels = rng.randint(1, 4), {"job": name, "team": rng.choice("ab")}
        common = {"priorityClassName": "urgent"} if "priority" in features else {}
        found = [named("v1", "PersistentVolumeClaim", name, spec=claim_spec("disk"))] if "new-volume" in features else []
        if "gangs" in features:
            policy = {"gang": {"minCount": max(1, count - rng.randrange(2))}}
            found.append(named("scheduling.k8s.io/v1beta1", "PodGroup", name, spec={"schedulingPolicy": policy, **common}))
            common["schedulingGroup"] = {"podGroupName": name}
        specs = [self._drawn_spec(name, features, common, rng)] * count
        if rng.random() < 0.4:  # a launcher
            specs[0] = self._drawn_spec(name, [each for each in features if rng.random() < 0.5], common, rng)
        if "gates" in features:
            specs[-1] = specs[-1] | {"schedulingGates": [{"name": "example.com/quota"}]}
        annotations = {"kubesim.dev/run-for": "2s"} if "short" in features else {}
        specs = [spec | {"restartPolicy": "Never" if annotations else "Always"} for spec in specs]
        return found + [self._pod(f"{name}-{index}", labels, spec, annotations=annotations) for index, spec in enumerate(specs)]

    def _pod(self, name, labels, spec, **metadata):
        return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "labels": labels, **metadata}, "spec": spec}

    def _spec(self, millicores, fields):
        container = {"name": "main", "image": "app:1", "resources": {"requests": {"cpu": f"{millicores}m"}}}
        return {"containers": [container], "terminationGracePeriodSeconds": 1, **fields}

    def _drawn_spec(self, job, features, common, rng):
        spec = self._spec(rng.choice([200, 200, 1000, 1500, 3000]), common)
        (container,) = spec["containers"]
        for feature in features:
            selector = {"matchLabels": rng.choice([{"job": job}, {"team": "a"}, {"team": "b"}, {"job": f"job{self.job_count + 1}"}])}
            term = {"topologyKey": rng.choice([HOST, ZONE]), "labelSelector": selector}
            match feature:
                case "affinity" | "anti-affinity":
                    spec.setdefault("affinity", {})["podAffinity" if feature == "affinity" else "podAntiAffinity"] = {REQUIRED: [term]}
                case "spread":
                    spec["topologySpreadConstraints"] = [{"maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule", **term}]
                case "zonal" | "exclusive" | "late" | "new-volume":
                    source = {"claimName": job if feature == "new-volume" else feature}
                    spec.setdefault("volumes", []).append({"name": feature, "persistentVolumeClaim": source})
                case "disk" | "local":
                    source = {"volumeClaimTemplate": {"spec": claim_spec(feature)}}
                    spec.setdefault("volumes", []).append({"name": feature, "ephemeral": source})
                case "devices" | "shared-device":
                    field = "resourceClaimTemplateName" if feature == "devices" else "resourceClaimName"
                    spec.setdefault("resourceClaims", []).append({"name": feature, field: "gpu"})
                case "extended":
                    container["resources"]["limits"] = {GPU: "1"}
                case "ports":
                    container["ports"] = [{"containerPort": 80, **rng.choice(HOST_PORTS)}]
                case "selector":
                    spec["nodeSelector"] = {ZONE: rng.choice(["z0", "z1"])}
        return spec

    # ---- the other changes ---------------------------------------------------------------------------------------------------

    def _delete(self, pods):
        for pod in pods:
            self.cluster.delete("Pod", name_of(pod))

    def end_pod(self):
        self._delete(self._one_of(self.pods(is_bound=True)))

    def end_job(self):
        running = self.pods(is_bound=True)
        for one in self._one_of(running):
            self._delete([pod for pod in running if pod["metadata"]["labels"]["job"] == one["metadata"]["labels"]["job"]])

    def withdraw(self):
        self._delete(self._one_of(self.pods(is_bound=False)))

    def resize(self):
        for pod in self._one_of(self.pods(is_bound=self.rng.random() < 0.3)):
            node = pod["spec"].get("nodeName")
            if node and self.cluster.apiserver.peek("nodes", "", node) is None:
                continue  # as upstream, admission refuses to resize a Pod whose node is gone
            self._shrink(pod)

    def _shrink(self, pod):
        body = {"spec": {"containers": [{"name": "main", "resources": {"requests": {"cpu": "100m"}}}]}}
        self.cluster.apiserver.call(patch("pods", "default", name_of(pod), body, "strategic", "resize"))

    def open_gates(self):
        for pod in self._one_of([pod for pod in self.pods(is_bound=False) if pod["spec"].get("schedulingGates")]):
            self.cluster.patch("Pod", name_of(pod), {"spec": {"schedulingGates": None}})

    def lower_min_count(self):
        for pod in self._one_of([pod for pod in self.pods(is_bound=False) if "schedulingGroup" in pod["spec"]]):
            group = self.cluster.get("PodGroup", pod["spec"]["schedulingGroup"]["podGroupName"])
            count = max(1, group["spec"]["schedulingPolicy"]["gang"]["minCount"] - 1)
            self.cluster.patch("PodGroup", name_of(group), {"spec": {"schedulingPolicy": {"gang": {"minCount": count}}}})

    def label_pod(self):
        for pod in self._one_of(self.pods(is_bound=self.rng.random() < 0.7)):
            self.cluster.patch("Pod", name_of(pod), {"metadata": {"labels": {"team": self.rng.choice("ab")}}})

    def label_node(self):
        self.cluster.patch("Node", self._node_name(), {"metadata": {"labels": {ZONE: self.rng.choice(["z0", "z1"])}}})

    def cordon(self):
        """Cordon a node, or else lift the cordon."""
        cordoned = [name_of(each) for each in self.cluster.objects("Node") if each["spec"].get("unschedulable")]
        self.cluster.patch("Node", cordoned[0] if cordoned else self._node_name(), {"spec": {"unschedulable": not cordoned}})

    def taint(self):
        for each in self.cluster.objects("Node"):
            taints = self.rng.choice([None, [{"key": "dedicated", "effect": "NoSchedule"}]])
            self.cluster.patch("Node", name_of(each), {"spec": {"taints": taints}})

    def tolerate(self):
        for pod in self._one_of(self.pods(is_bound=False)):
            tolerations = [*pod["spec"]["tolerations"], {"operator": "Exists", "effect": "NoSchedule"}]
            self.cluster.patch("Pod", name_of(pod), {"spec": {"tolerations": tolerations}})

    def tolerate_after_skipped_retries(self):
        """Pods fail for lack of CPU, and are not retried when room appears on tainted nodes. Then they get a toleration."""
        self._taint_all(None)
        self._submit_large_pod(4000)
        key = self._new_name()
        self._taint_all(key)
        self._delete(self.pods(is_bound=True))
        self.cluster.run_for("12s")
        for pod in self.pods(is_bound=False):
            tolerations = [*pod["spec"]["tolerations"], {"key": key, "operator": "Exists"}]
            self.cluster.patch("Pod", name_of(pod), {"spec": {"tolerations": tolerations}})

    def resize_after_skipped_retries(self):
        """A Pod fails for a taint, and is not retried when that is lifted, since it is too large anyway. Then it shrinks."""
        self._taint_all(self._new_name())
        name = self._submit_large_pod(99_000)
        self._taint_all(None)
        self.cluster.run_for("12s")
        self._shrink(self.cluster.get("Pod", name))

    def _taint_all(self, key):
        """Give each node only a taint with this key, or none."""
        for each in self.cluster.objects("Node"):
            self.cluster.patch("Node", name_of(each), {"spec": {"taints": key and [{"key": key, "effect": "NoSchedule"}]}})
        self.cluster.run_for("1s")

    def _submit_large_pod(self, millicores):
        """Create a job of one Pod, and return its name once it has had its first attempt."""
        self.job_count += 1
        job = f"job{self.job_count}"
        self.cluster.apply(self._pod(f"{job}-0", {"job": job}, self._spec(millicores, {})))
        self.cluster.run_for("1s")
        return f"{job}-0"

    def refuse_bindings(self):
        """A Pod whose binding fails must give back all that was reserved for it."""
        refuse(self.cluster, "CREATE pods/binding")
        self.end_job()
        self.submit()
        self.cluster.run_for("5s")
        self.withdraw()
        allow(self.cluster)

    def replace_node(self):
        self.cluster.remove_node(self._node_name())
        self.add_node()

    def add_node(self):
        self.cluster.add_nodes([node(self._new_name(), labels={ZONE: self.rng.choice(["z0", "z1"])})])

    def add_volume(self):
        self.cluster.apply(volume(self._new_name(), HOST, self._node_name(), "local"))

    def add_late_volume(self):
        self.cluster.apply(volume("late", ZONE, "z1"))

    def raise_limit(self):
        self.cluster.apply(driver(3))

    def add_devices(self):
        name = self._new_name()
        pool = {"name": name, "generation": 1, "resourceSliceCount": 1}
        offer = {"driver": "gpu.example.com", "pool": pool, "devices": [{"name": "g0"}, {"name": "g1"}]}
        place = {"nodeName": self._node_name()} if self.rng.random() < 0.8 else {"allNodes": True}
        self.cluster.apply(named(DEVICES, "ResourceSlice", name, spec=offer | place))

    def restart_scheduler(self):
        self.cluster.crash("kube-scheduler", "1s")
        self.cluster.run_for("36s")
