"""An autoscaler on the objects of one case of cases.json. There is no scheduler, and its loops run only when the test calls them."""

from kubesim.api.node_template import NodeTemplate
from kubesim.api.resources import amount_of
from kubesim.autoscaler.cloud import CAPACITY_TYPE, Cloud, Offering
from kubesim.autoscaler.environment import with_taints
from kubesim.autoscaler.settings import configure_autoscaler
from kubesim.autoscaler.view import BUDGETS, DAEMON_SETS, state_of
from kubesim.kernel.loop import Kernel
from kubesim.kernel.time import HOUR, MILLISECOND, format_time, parse_duration
from kubesim.workload.pools import Pool

LABELS = {
    "zone": "topology.kubernetes.io/zone",
    "hostname": "kubernetes.io/hostname",
    "arch": "kubernetes.io/arch",
    "os": "kubernetes.io/os",
    "type": "node.kubernetes.io/instance-type",
    "capacity_type": CAPACITY_TYPE,
    "capacity-type": CAPACITY_TYPE,
    "pool": "karpenter.sh/nodepool",
}
GPU = "nvidia.com/gpu"
GPU_TAINT = {"key": GPU, "value": "present", "effect": "NoSchedule"}


def label(key):
    return LABELS.get(key, key)


def amounts(item):
    found = {name: str(item[name]) for name in ("cpu", "memory", "pods") if name in item}
    found |= {name: str(count) for name, count in item.get("extended", {}).items()}
    return found | ({GPU: str(item["gpu"])} if item.get("gpu") else {})


def names(item, default):
    name = item.get("name", default)
    return [f"{name}{number}" for number in range(1, item["count"] + 1)] if "count" in item else [name]


def shape(item, labels, reserved=None):
    """The Node of a pool, an instance type or a node of a case."""
    capacity = {"cpu": "0", "memory": "0", "pods": "100", **amounts(item)}
    allocatable = dict(capacity)
    if reserved:
        allocatable["cpu"] = f"{amount_of('cpu', capacity['cpu']) - amount_of('cpu', reserved['cpu'])}m"
        allocatable["memory"] = str(amount_of("memory", capacity["memory"]) - amount_of("memory", reserved["memory"]))
    own = {label(key): item[key] for key in ("zone", "arch") if key in item} | item.get("labels", {})
    labels = {LABELS["arch"]: "amd64", LABELS["os"]: "linux", **own, **labels}
    taints = item.get("taints", [GPU_TAINT] if item.get("gpu") and not reserved else [])
    return {"metadata": {"labels": labels}, "spec": {"taints": taints}, "status": {"capacity": capacity, "allocatable": allocatable}}


def pod_spec(item, group):
    selector = {"matchLabels": {"group": group}}
    ports = [{"containerPort": item["host_port"], "hostPort": item["host_port"]}] if "host_port" in item else []
    spec = {"containers": [{"name": "main", "resources": {"requests": amounts(item)}, "ports": ports}], "priority": item.get("priority", 0)}
    if item.get("gpu"):
        spec["tolerations"] = [{"key": GPU, "operator": "Exists"}]
    if "selector" in item:
        spec["nodeSelector"] = {label(key): value for key, value in item["selector"].items()}
    if spread := item.get("spread"):
        constraint = {"topologyKey": label(spread["key"]), "maxSkew": spread.get("max_skew", 1), "minDomains": spread.get("min_domains")}
        spec["topologySpreadConstraints"] = [{**constraint, "whenUnsatisfiable": "DoNotSchedule", "labelSelector": selector}]
    for key, kind in (("anti_affinity", "podAntiAffinity"), ("affinity", "podAffinity")):
        if key in item:
            terms = [{"topologyKey": label(item[key]), "labelSelector": selector}]
            spec.setdefault("affinity", {})[kind] = {"requiredDuringSchedulingIgnoredDuringExecution": terms}
    if item.get("empty_dir"):
        spec["volumes"] = [{"name": "scratch", "emptyDir": {}}]
    return spec


def node_pool(item):
    disruption = {
        "consolidationPolicy": item.get("policy", "WhenEmptyOrUnderutilized"),
        "consolidateAfter": item.get("consolidate_after", "0s"),
    }
    disruption["budgets"] = [{"nodes": str(item.get("budget", "10%"))}]
    requirements = [{"key": label(key), "operator": "In", "values": values} for key, values in item.get("requirements", {}).items()]
    template = {"spec": {"requirements": requirements, "taints": item.get("taints", [])}}
    spec = {"weight": item.get("weight", 0), "limits": item.get("limits", {}), "disruption": disruption, "template": template}
    return {"apiVersion": "karpenter.sh/v1", "kind": "NodePool", "metadata": {"name": item["name"]}, "spec": spec}


class Stage:
    """The environment of the case's autoscaler. Actions come back as changes a millisecond later."""

    records_events = True

    def __init__(self, case, file):
        self.case, self.kernel, self.events = case, Kernel(), []
        self.nodes, self.pods, self.group_of, self._nodes_of = {}, {}, {}, {}
        self.is_karpenter = case["autoscaler"] == "karpenter"
        offerings = list(self._instance_types(file) if self.is_karpenter else self._node_groups())
        self.autoscaler = configure_autoscaler(case["autoscaler"], case.get("options", {}), ()).make(Cloud(offerings), self, [])
        self.view = self.autoscaler.view
        self.autoscaler._alarm.cancel()
        self.autoscaler._alarm.set = lambda *_: None
        if self.is_karpenter:
            self.autoscaler.disruption._alarm.cancel()
            self.autoscaler.disruption._alarm.set = lambda *_: None
            self.autoscaler.state.unavailable_until_ns = {each: 2**62 for each in offerings if each.stock_out_count}
            for item in case["pools"]:
                self.autoscaler.node_pool_changed(None, node_pool(item))
        for number, item in enumerate(case.get("daemonsets", ())):
            daemon_set = {
                "kind": "DaemonSet",
                "apiVersion": "apps/v1",
                "metadata": {"name": f"daemon{number}", "namespace": "default", "uid": "d"},
            }
            self.autoscaler.object_changed(DAEMON_SETS, None, {**daemon_set, "spec": {"template": {"spec": pod_spec(item, "daemon")}}})
        for item in case.get("nodes", ()):
            self._add_nodes(item, offerings)
        self.add_pods(case.get("pods", ()))
        self.view.columns.changed_ns_N -= HOUR

    def _node_groups(self):
        for item in self.case.get("pools", ()):
            time_ns = parse_duration(self.case.get("provision_time", "2m"))
            pool = Pool(item["name"], item.get("price", 1), min=item.get("min", 0), max=item.get("max", 1000), provision_time_ns=time_ns)
            node = shape(item, {"kubesim.dev/pool": pool.name})
            yield Offering(pool, item.get("zone", ""), "on-demand", pool.price, NodeTemplate(node))

    def _instance_types(self, file):
        catalogue = self.case["catalogue"]
        catalogue = file["catalogues"][catalogue] if isinstance(catalogue, str) else {"types": catalogue}
        for item in catalogue["types"]:
            pool, offered = Pool(item["name"], 1), catalogue.get("offered", {}).items()
            usual = [{"capacity_type": kind, "zone": zone, "price": item.get("price")} for kind, zones in offered for zone in zones]
            for each in item.get("offerings", usual):
                labels = {LABELS["type"]: pool.name, LABELS["zone"]: each["zone"], CAPACITY_TYPE: each["capacity_type"]}
                template, is_sold_out = NodeTemplate(shape(item, labels, file["reserved"])), not each.get("available", True)
                yield Offering(pool, each["zone"], each["capacity_type"], each["price"], template, stock_out_count=int(is_sold_out))

    def _add_nodes(self, item, offerings):
        like = next((each.template.node for each in offerings if each.pool.name == item.get("type", item.get("pool"))), shape(item, {}))
        keys = ("zone", "capacity_type", "pool") if self.is_karpenter else ("zone",)
        labels = like["metadata"]["labels"] | {label(key): item[key] for key in keys if key in item}
        allocatable = like["status"]["allocatable"] | ({"pods": "100"} if self.is_karpenter else {}) | amounts(item)
        status = {"capacity": like["status"]["capacity"] if self.is_karpenter else allocatable, "allocatable": allocatable}
        self._nodes_of[item.get("name")] = names(item, "n")
        for name in names(item, "n"):
            metadata = {"labels": labels, "annotations": item.get("annotations", {})}
            self.nodes[name] = NodeTemplate({**like, "metadata": metadata, "status": status}).named(name)
            self.autoscaler.node_changed(self.nodes[name])

    def add_pods(self, items):
        for item in items:
            group, where = item.get("name", f"item{len(self.pods)}p"), item.get("node", "")
            nodes = list(self.nodes) if where == "each" else self._nodes_of[where[5:]] if where.startswith("each ") else [where]
            for node in nodes:
                for name in names(item, group):
                    name += f"-{node}" * where.startswith("each") + f"-{len(self.pods)}" * (name in self.pods)
                    self._add_pod(item, name, group, node)

    def _add_pod(self, item, name, group, node):
        namespace, owner = item.get("namespace", "default"), item.get("owner", "ReplicaSet")
        metadata = {"name": name, "namespace": namespace, "uid": name, "labels": {"group": group, "name": name}}
        metadata["annotations"] = item.get("annotations", {})
        metadata["creationTimestamp"] = format_time(self.kernel.now_ns - parse_duration(item.get("age", "1m")))
        metadata["ownerReferences"] = [] if owner == "none" else [{"kind": owner, "name": group, "controller": True}]
        condition = {"type": "PodScheduled", "status": "False", "reason": "Unschedulable"}
        status = {"conditions": [condition], "nominatedNodeName": item.get("nominated", "")}
        self.group_of[name] = group
        self.set_pod({"metadata": metadata, "spec": {**pod_spec(item, group), "nodeName": node}, "status": status})
        if "pdb_allows" in item:
            budget = {"spec": {"selector": {"matchLabels": {"name": name}}}, "status": {"disruptionsAllowed": item["pdb_allows"]}}
            self.autoscaler.object_changed(BUDGETS, None, {"metadata": {"name": name, "namespace": namespace}, **budget})

    def set_pod(self, pod):
        self.pods[pod["metadata"]["name"]] = pod
        self.autoscaler.pod_changed(self.view.make_pod(pod), *state_of(pod))

    def run_for(self, duration):
        self.kernel.run_due(self.kernel.now_ns + parse_duration(duration))

    # ---- Environment ---------------------------------------------------------------------------------------------------------

    def register_node(self, node, template):
        self.nodes[node["metadata"]["name"]] = node
        self.kernel.after(MILLISECOND, self.autoscaler.node_changed, node)

    def update_node(self, node, add=(), remove=(), cordoned=None):
        spec = self.nodes[node.name]["spec"]
        spec = {"taints": with_taints(spec, add, remove), "unschedulable": spec.get("unschedulable") if cordoned is None else cordoned}
        self.register_node({**self.nodes[node.name], "spec": spec}, None)

    def delete_node(self, node):
        del self.nodes[node.name]
        self.kernel.after(MILLISECOND, self.autoscaler.node_removed, node.name)

    def evict(self, pod, grace_seconds_max, done, force_delete=False):
        self.kernel.after(MILLISECOND, self.autoscaler.pod_removed, pod.uid)
        done(True)

    def event(self, obj, type_, reason, message):
        self.events.append(message)
