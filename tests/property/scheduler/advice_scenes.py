"""The scenes of ``test_first_advice.py``: an ordinary cluster, a workload called web, and the mistakes that can be planted in them."""

from copy import deepcopy
from random import Random

from kubesim import Cluster
from kubesim.api.meta import name_of
from kubesim.api.resources import amount_of
from kubesim.testing import builders
from tests.scheduler.random_clusters import HOST, REQUIRED, ZONE
from tests.snapshot.objects import obj

GPU = "nvidia.com/gpu"
REQUESTS = "spec.containers[].resources.requests"
TOLERATIONS = "spec.tolerations"
PORT = "spec.containers[].ports[].hostPort"
SPREAD = "spec.topologySpreadConstraints"
DATA = ("spec.volumes", "data")
ANTI_AFFINITY = ("spec.affinity", "podAntiAffinity")
WEB_PODS = {"labelSelector": {"matchLabels": {"app": "web"}}}


def taint(key):
    return {"key": key, "effect": "NoSchedule"}


def claim(name="data", **fields):
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}, **fields}
    return obj("v1", "PersistentVolumeClaim", name, spec=spec)


def volume(name, **fields):
    spec = {"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"}, "hostPath": {"path": "/srv"}, **fields}
    return obj("v1", "PersistentVolume", name, spec=spec)


def storage_class(name, provisioner="csi.kubesim.dev", **fields):
    return obj("storage.k8s.io/v1", "StorageClass", name, provisioner=provisioner, **fields)


def reach(key, value):
    return {"required": {"nodeSelectorTerms": [{"matchExpressions": [{"key": key, "operator": "In", "values": [value]}]}]}}


def as_daemon_set(deployment):
    return deployment | {"kind": "DaemonSet", "spec": {key: deployment["spec"][key] for key in ("selector", "template")}}


class Scene:
    """``home`` has the nodes on which the workload is meant to run. Each ``plant_`` method returns the field and key of its mistake."""

    def __init__(self, seed, needs_gpu=False):
        self.rng = rng = Random(seed)
        self.version = rng.choice(["1.34", "1.36"])
        self.nodes = []
        self.others = []
        self.old_workload = None  # the version that runs before ``workload`` is applied
        self.dead_node = None  # it fails once the workload runs
        self.needed_advice = ""  # words that the hint must have
        workers = self.add_pool("workers", rng.randint(1, 3), cpu=rng.choice("468"))
        gpus = self.add_pool("gpus", rng.randint(1, 3), "accelerator", cpu=rng.choice(["4", "32"]), **{GPU: "4"})
        self.add_pool("control", rng.choice([1, 3]), "node-role.kubernetes.io/control-plane", cpu=rng.choice("28"))
        self.workload = builders.deployment(cpu=rng.choice(["500m", "1", "3"]))
        self.spec = self.workload["spec"]["template"]["spec"]
        self.container = self.spec["containers"][0]
        self.home = workers
        if needs_gpu or rng.random() < 0.4:
            self.home = gpus
            self.container["resources"]["limits"] = {GPU: "1"}
            self.spec["tolerations"] = [taint("accelerator")]
        if rng.random() < 0.3:
            self.spec["nodeSelector"] = {"pool": self.home[0]["metadata"]["labels"]["pool"]}
        self.add_copy(rng.choice(workers + gpus), "cordoned")["spec"]["unschedulable"] = True
        rng.shuffle(self.nodes)

    def add_pool(self, name, count, *taints, **capacity):
        pool = [builders.node(f"{name}-{index}", labels={"pool": name, ZONE: "east"}, **capacity) for index in range(count)]
        for node in pool:
            node["spec"] = {"taints": list(map(taint, taints))}
        self.nodes += pool
        return pool

    def add_copy(self, node, name):
        self.nodes.append({**node, "metadata": {**node["metadata"], "name": name}, "spec": dict(node["spec"])})
        return self.nodes[-1]

    def occupy_home(self, **fields):
        pods = [builders.pod(f"old-{index}", nodeName=node["metadata"]["name"], **fields) for index, node in enumerate(self.home)]
        self.others += pods
        return pods

    def start(self):
        cluster = Cluster(deepcopy(self.nodes), kubernetes_version=self.version)
        for objects in filter(None, (self.others, self.old_workload, self.workload)):
            cluster.apply(deepcopy(objects))
            cluster.run_for("20s")
        if self.dead_node:
            cluster.fail_node(self.dead_node)
            cluster.run_for("7m")
        return cluster

    def select(self, key, value):
        self.spec.setdefault("nodeSelector", {})[key] = value

    def mount(self, *claims):
        self.others += claims
        self.spec["volumes"] = [{"name": name, "persistentVolumeClaim": {"claimName": name}} for name in map(name_of, claims)]

    def fill_home(self):
        """Give the workload one replica for each of its nodes, and a reason why no two can share one."""
        self.workload["spec"]["replicas"] = len(self.home)
        self.container["resources"]["requests"]["cpu"] = "100m"
        reason = self.rng.choice(["anti-affinity", "port", "size"])
        if reason == "anti-affinity":
            self.spec["affinity"] = {"podAntiAffinity": {REQUIRED: [{"topologyKey": HOST, **WEB_PODS}]}}
            return ANTI_AFFINITY
        if reason == "port":
            self.container["ports"] = [{"containerPort": 80, "hostPort": 80}]
            return PORT, "80"
        if "limits" in self.container["resources"]:
            self.container["resources"]["limits"][GPU] = "3"
            return "spec.containers[].resources.limits", GPU
        self.container["resources"]["requests"]["memory"] = "20Gi"
        return REQUESTS, "memory"

    def roll_out(self):
        self.old_workload = deepcopy(self.workload)
        self.container["image"] = "web:2"

    def spread(self, key, **fields):
        constraint = {"maxSkew": 1, "topologyKey": key, "whenUnsatisfiable": "DoNotSchedule", **WEB_PODS, **fields}
        self.spec["topologySpreadConstraints"] = [constraint]
        self.container["resources"]["requests"]["cpu"] = "100m"
        return SPREAD, key

    def plant_wrong_toleration(self):
        self.spec["tolerations"] = self.rng.choice([[], [taint("acelerator")], [taint("accelerator") | {"value": "yes"}]])
        return TOLERATIONS, "accelerator"

    def plant_new_taint(self):
        key = self.rng.choice(["aa", "zz"])
        for node in self.home:
            node["spec"]["taints"] = [*node["spec"]["taints"], taint(key)]
        return TOLERATIONS, key

    def plant_cordon(self):
        for node in self.home:
            node["spec"]["unschedulable"] = True
        return TOLERATIONS, "node.kubernetes.io/unschedulable"

    def plant_wrong_selector(self):
        key = self.rng.choice(["pool", "disk", ZONE])
        self.select(key, "typo")
        return "spec.nodeSelector", key

    def plant_runtime_class(self):
        self.others.append(obj("node.k8s.io/v1", "RuntimeClass", "boxed", handler="runsc", scheduling={"nodeSelector": {"box": "yes"}}))
        self.spec["runtimeClassName"] = "boxed"
        return "spec.runtimeClassName", "box"

    def plant_large_request(self):
        resource, amount = self.rng.choice([("cpu", "500"), ("memory", "512Gi")])
        section = self.rng.choice(["requests", "limits"])
        holder = self.rng.choice(["containers[].", "initContainers[].", ""])
        del self.container["resources"]["requests"][resource]
        self.spec["initContainers"] = [{"name": "setup", "image": "setup"}]
        field = f"spec.{holder}resources.{section}"
        self.set_amount(field, resource, amount)
        return field, resource

    def plant_limit_range(self):
        self.others.append(obj("v1", "LimitRange", "large", spec={"limits": [{"type": "Container", "defaultRequest": {"cpu": "100"}}]}))
        del self.container["resources"]["requests"]["cpu"]
        return REQUESTS, "cpu"

    def plant_full_nodes(self):
        size = amount_of("cpu", self.home[0]["status"]["capacity"]["cpu"])
        self.occupy_home(cpu=f"{size - self.rng.choice([0, 200])}m")
        return REQUESTS, "cpu"

    def plant_taken_port(self):
        for spec in [self.spec, *(pod["spec"] for pod in self.occupy_home())]:
            spec["containers"][0]["ports"] = [{"containerPort": 80, "hostPort": 80}]
        return PORT, "80"

    def plant_anti_affinity(self):
        self.occupy_home()
        self.spec["affinity"] = {"podAntiAffinity": {REQUIRED: [{"topologyKey": HOST, "labelSelector": {}}]}}
        return ANTI_AFFINITY

    def plant_wrong_topology_key(self):
        return self.spread("rack")

    def plant_missing_claim(self):
        self.spec["volumes"] = [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]
        return DATA

    def plant_two_large_containers(self):
        self.container["resources"]["requests"]["cpu"] = "60"
        self.spec["initContainers"] = [{"name": "setup", "image": "setup", "resources": {"requests": {"cpu": "50"}}}]
        return REQUESTS, "cpu"

    def plant_large_request_on_full_nodes(self):
        self.container["resources"]["requests"]["cpu"] = "60"
        return self.plant_full_nodes()

    def plant_absent_device(self):
        field = "spec.containers[].resources.limits"
        self.set_amount(field, "example.com/fpga", "1")
        return field, "example.com/fpga"

    def plant_pod_limit(self):
        for node in self.home:
            node["status"]["capacity"]["pods"] = "1"
        self.occupy_home()
        return "spec.priorityClassName", "pods"

    def plant_replicas_at_pod_limit(self):
        for node in self.home:
            node["status"]["capacity"]["pods"] = "1"
        self.workload["spec"]["replicas"] = len(self.home) + 1
        self.container["resources"]["requests"]["cpu"] = "100m"
        return "spec.priorityClassName", "pods"

    def plant_surplus_replica(self):
        planted = self.fill_home()
        self.workload["spec"]["replicas"] += 1
        return planted

    def plant_rollout(self):
        planted = self.fill_home()
        if self.rng.random() < 0.3:
            self.others.append(builders.autoscaler(minReplicas=1))
        self.roll_out()
        self.needed_advice = "maxUnavailable"
        return planted

    def plant_daemon_set_rollout(self):
        planted = self.fill_home()
        self.select("pool", self.home[0]["metadata"]["labels"]["pool"])
        self.workload = as_daemon_set(self.workload)
        self.workload["spec"]["updateStrategy"] = builders.rolling(1, 0)
        self.roll_out()
        self.needed_advice = "maxUnavailable"
        return planted

    def plant_rollout_with_exclusive_claim(self):
        self.container["resources"]["requests"]["cpu"] = "100m"
        self.mount(claim(accessModes=["ReadWriteOncePod"]))
        self.roll_out()
        self.needed_advice = "maxUnavailable"
        return DATA

    def plant_rollout_that_outgrows_its_nodes(self):
        self.roll_out()
        self.container["resources"]["requests"] = {"memory": "40Gi"}
        return REQUESTS, "memory"

    def plant_lost_node(self):
        self.nodes = [each for each in self.nodes if name_of(each) != "cordoned"]
        lost = self.add_copy(self.home[0], "lost")
        self.home.append(lost)
        if self.rng.random() < 0.5:
            lost["spec"]["unschedulable"] = True
            self.needed_advice = "uncordon the node lost"
        else:
            self.dead_node = "lost"
            self.needed_advice = "repair the node lost"
        return self.fill_home()

    def plant_anti_affinity_to_daemons(self):
        self.others.append(as_daemon_set(builders.deployment("agent", pod={"tolerations": [{"operator": "Exists"}]})))
        self.spec["affinity"] = {"podAntiAffinity": {REQUIRED: [{"topologyKey": HOST, "labelSelector": {}}]}}
        return ANTI_AFFINITY

    def need_two_zones(self):
        self.workload["spec"]["replicas"] = 2
        self.container["resources"]["requests"]["cpu"] = "100m"
        if self.rng.random() < 0.5:
            self.select(ZONE, "east")

    def plant_anti_affinity_in_one_zone(self):
        self.need_two_zones()
        self.spec["affinity"] = {"podAntiAffinity": {REQUIRED: [{"topologyKey": ZONE, **WEB_PODS}]}}
        return ANTI_AFFINITY

    def plant_too_few_domains(self):
        self.need_two_zones()
        return self.spread(ZONE, minDomains=2)

    def plant_unusable_domain(self):
        self.workload["spec"]["replicas"] = 2
        far = deepcopy(self.home[0])
        far["metadata"]["name"] = "far"
        far["metadata"]["labels"][ZONE] = "west"
        self.nodes.append(far)
        match self.rng.choice(["small", "full", "tainted"]):
            case "small":
                far["status"]["capacity"]["cpu"] = "50m"
            case "full":
                self.others.append(builders.pod("old-0", nodeName="far", memory="32Gi"))
            case "tainted":
                far["spec"]["taints"].append(taint("reserved"))
        return self.spread(ZONE)

    def plant_distant_neighbour(self):
        self.select("pool", self.home[0]["metadata"]["labels"]["pool"])
        self.others.append(builders.pod("db", nodeName="control-0", labels={"app": "db"}))
        self.spec["affinity"] = {"podAffinity": {REQUIRED: [{"topologyKey": HOST, "labelSelector": {"matchLabels": {"app": "db"}}}]}}
        return "spec.affinity", "podAffinity"

    def plant_missing_volume(self):
        self.others.append(storage_class("manual", "kubernetes.io/no-provisioner", volumeBindingMode="WaitForFirstConsumer"))
        class_name = self.rng.choice(["", "manual", "absent"])
        self.mount(claim(storageClassName=class_name, volumeName=self.rng.choice(["", "disk"])))
        return DATA

    def plant_unsuitable_volume(self):
        faults = {"storageClassName": "", "capacity": {"storage": "1Mi"}, "accessModes": ["ReadWriteMany"]}
        fields = {"storageClassName": "manual"} | dict(self.rng.sample(list(faults.items()), self.rng.randint(1, 2)))
        if self.rng.random() < 0.3:
            fields["nodeAffinity"] = reach(HOST, "gone")
        self.others.append(volume("disk", **fields))
        self.mount(claim(storageClassName="manual", volumeName=self.rng.choice(["", "disk"])))
        return DATA

    def plant_released_volume(self):
        former = {"namespace": "default", "name": "data", "uid": "gone"}
        self.others.append(volume("disk", claimRef=former, capacity={"storage": self.rng.choice(["1Mi", "1Gi"])}))
        self.mount(claim(storageClassName="", volumeName=self.rng.choice(["", "disk"])))
        self.needed_advice = "claimRef"
        return DATA

    def plant_taken_volume(self):
        self.others += [volume("disk", claimRef={"namespace": "default", "name": "first"}), claim("first", storageClassName="")]
        self.mount(claim(storageClassName="", volumeName=self.rng.choice(["", "disk"])))
        return DATA

    def plant_distant_volume(self):
        if self.rng.random() < 0.5:
            self.select(ZONE, "east")
        place = self.rng.choice([reach(ZONE, "west"), reach(HOST, "gone")])
        mode = self.rng.choice(["Immediate", "WaitForFirstConsumer"])
        self.others.append(storage_class("manual", "kubernetes.io/no-provisioner", volumeBindingMode=mode))
        self.others.append(volume("disk", storageClassName="manual", nodeAffinity=place))
        self.mount(claim(storageClassName="manual"))
        return DATA

    def plant_volume_on_another_node(self):
        self.add_copy(self.home[0], "other")
        self.others.append(volume("disk", nodeAffinity=reach(HOST, "other")))
        data = claim(storageClassName="", volumeName="disk")
        if self.rng.random() < 0.5:
            self.select(HOST, name_of(self.home[0]))
            self.mount(data)
        else:
            self.others.append(volume("logs", nodeAffinity=reach(HOST, name_of(self.home[0]))))
            self.mount(claim("logs", storageClassName="", volumeName="logs"), data)
        return DATA

    def set_amount(self, field, resource, amount):
        _, *lists, _, section = field.split(".")
        holder = self.spec[lists[0].removesuffix("[]")][0] if lists else self.spec
        holder.setdefault("resources", {}).setdefault(section, {})[resource] = amount
