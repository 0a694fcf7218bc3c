"""Drawn ResourceSlices, DeviceClasses, DeviceTaintRules and claims, which the apiserver accepts. Most are copies or near misses."""

from bench.growth.objects import DEVICES
from bench.shapes import ZONE
from tests.property.scheduler.field_draws import FieldDraws, present
from tests.property.scheduler.plain_allocator import CLASS_RESOURCE, GPU, NIC, ROOT, SELECTORS, alternatives_of

CLASS_NAMES = ("gpu", "other")
RESOURCE = "example.com/gpu"
EXTENDED_RESOURCES = (RESOURCE, RESOURCE, CLASS_RESOURCE + "other")
ZONES = ("z0", "z1")
ATTRIBUTES = {
    "model": [{"string": "a"}, {"string": "a"}, {"string": "b"}],
    "numa": [{"int": 0}, {"int": 1}],
    "fast": [{"bool": True}, {"bool": False}],
    "firmware": [{"version": "1.9.0"}, {"version": "1.10.0"}],
    ROOT: [{"string": "pci0"}, {"string": "pci1"}, {"string": "1"}, {"int": 1}],
}
# The first three overlap in pairs, but have no value in common.
LISTS = [{"strings": ["pci0", "pci1"]}, {"strings": ["pci1", "1"]}, {"strings": ["1", "pci0"]}] * 3 + [{"strings": ["1"]}, {"ints": [0, 1]}]
CONSTRAINED = (f"{GPU}/model", f"{GPU}/numa", f"{GPU}/uuid", ROOT, ROOT)
POLICIES = [
    {"default": "2Gi", "validValues": ["2Gi", "4Gi"]},
    {"default": "1Gi", "validRange": {"min": "1Gi", "step": "2Gi"}},
    {"default": "2Gi", "validRange": {"min": "2Gi", "max": "3Gi"}},
]
EFFECTS = ("NoSchedule", "NoSchedule", "NoExecute", "None")
TOLERATIONS = [
    {"operator": "Exists"},
    {"operator": "Exists", "key": "worn"},
    {"operator": "Exists", "effect": "NoSchedule"},
    {"operator": "Equal", "key": "worn", "value": "fan"},
]


def named(kind, name, spec, **metadata):
    return {"apiVersion": DEVICES, "kind": kind, "metadata": {"name": name, **metadata}, "spec": spec}


def counters(**amounts):
    return {name: {"value": str(value)} for name, value in amounts.items()}


class DeviceInputs(FieldDraws):
    """The draws of one case."""

    def __init__(self, rng, focus=()):
        super().__init__(rng, focus)
        self.expressions = rng.sample(list(SELECTORS), 3)
        self.layouts = []  # the lists of devices so far
        self.claim_specs = []
        self.uuid_count = 0
        self.split = rng.randint(1, 2) * self.has("split")  # how many of a pool's devices are in a second slice

    # ---- devices -------------------------------------------------------------------------------------------------------------

    def has_lists(self):
        """Only their own themes draw lists, which would thin out the other themes' constraints. Any other field may join them there."""
        return "lists" in self.chances and self.has("lists")

    def device(self):
        """Return a device without its name and place."""
        rng = self.rng
        attributes = {name: rng.choice(values) for name, values in ATTRIBUTES.items() if not self.has("no attribute", 3)}
        if self.has_lists():
            attributes[ROOT] = rng.choice(LISTS)
        if self.has("qualified name"):
            attributes = {name if "/" in name else f"{GPU}/{name}": value for name, value in attributes.items()}
        memory = {"value": rng.choice(["4Gi", "8Gi"]), "requestPolicy": self.has("requestPolicy") and rng.choice(POLICIES)}
        capacity = {"memory": present(memory), "lanes": self.has("lanes") and {"value": rng.choice(["2", "4"])}}
        sets = rng.sample(["left", "right"], rng.choice([1, 1, 2]))
        consumption = [
            {"counterSet": name, "counters": rng.choice([counters(cores=rng.randint(1, 3)), counters(cores=1, ram=1)])} for name in sets
        ]
        return present({
            "attributes": attributes,
            "capacity": not self.has("no capacity", 2) and present(capacity),
            "allowMultipleAllocations": self.has("shared"),
            "consumesCounters": self.has("counters") and consumption,
            "taints": self.has("taints", 2) and [self.taint(key) for key in rng.sample(["worn", "hot"], rng.choice([1, 1, 2]))],
            "bindsToNode": self.has("bindsToNode", 2),
            "bindingConditions": self.has("bindingConditions", 2) and ["Attached"],
        })  # fmt: skip

    def taint(self, key="worn"):
        return present({"key": key, "value": self.rng.choice(["", "fan"]), "effect": self.rng.choice(EFFECTS)})

    def changed_device(self, device):
        return self.near_miss(device, self.device())

    def with_other_attributes(self, device):
        return present(device | {"attributes": self.device().get("attributes")})

    def layout(self):
        """Return the devices of a pool."""
        rng = self.rng
        if self.layouts and rng.random() < 0.8:
            devices = rng.choice(self.layouts)
            match rng.randrange(4):
                case 0:
                    devices = self.with_one_changed(devices, self.changed_device)
                case 1:
                    devices = list(map(self.with_other_attributes, devices))
        else:
            first = self.device()
            changes = [dict, self.changed_device, self.with_other_attributes, lambda _: self.device()]
            devices = [rng.choice(changes)(first) for _ in range(rng.randint(3, 5))]
        self.layouts.append(devices)
        return devices

    def counter_sets(self):
        cores = self.rng.choice([1, 2, 3, 6]) if self.has("other totals") else 4
        return [{"name": "left", "counters": counters(cores=cores, ram=2)}, {"name": "right", "counters": counters(cores=3, ram=1)}]

    def place(self, node_names):
        zone = {"key": ZONE, "operator": self.rng.choice(["In", "NotIn"]), "values": [self.rng.choice(ZONES)]}
        name = {"key": "metadata.name", "operator": "NotIn", "values": [self.rng.choice(node_names)]}
        terms = [{"matchExpressions": [zone]}, {"matchFields": [name]}]
        selectors = [{"nodeSelector": {"nodeSelectorTerms": [term]}} for term in terms]
        return self.rng.choice([{"allNodes": True}, {"nodeName": self.rng.choice(node_names)}, *selectors])

    def pool(self, name, node_names, is_local):
        """Return a pool's description for ``slices_of``. A local pool is on the node of its name."""
        devices = self.layout()
        if is_local:
            places = [{"nodeName": name}] * len(devices)
        else:
            places = [self.place(node_names) for _ in devices]
            places = places if self.rng.random() < 0.5 else places[:1] * len(devices)
        self.uuid_count += self.rng.choice([1, 10])
        return {
            "name": name,
            "driver": NIC if self.has("other driver", 3 if is_local else 1) else GPU,
            "generation": 1,
            "devices": devices,
            "places": places,
            "first uuid": self.uuid_count,
            "counter sets": self.counter_sets(),
            "split": self.split,
            "flaw": self.flaw(),
        }

    def pools(self, node_names):
        """Return a pool on each node, and perhaps one that is tried before those and one after them."""
        others = [name for name in ("fabric", "rack") if self.has("remote pool")]
        return [self.pool(name, node_names, is_local=name in node_names) for name in (*node_names, *others)]

    def flaw(self):
        return self.rng.choice(["lacks a slice", "repeats a device", "repeats a set", "lacks a set"]) if self.has("flaw", 8) else ""

    def changed_pool(self, pool):
        """Return a pool with one change. It keeps its slices' names and places, unless it has a new generation."""
        match self.rng.choice(["device"] * 4 + ["counter sets", "flaw", "generation", "order"]):
            case "device":
                return pool | {"devices": self.with_one_changed(pool["devices"], self.changed_device)}
            case "counter sets":
                return pool | {"counter sets": self.counter_sets()}
            case "flaw":
                return pool | {"flaw": "" if pool["flaw"] else self.flaw()}
            case "order":
                return pool | {"devices": pool["devices"][::-1]}
        return pool | {"generation": pool["generation"] + 1, "devices": self.with_one_changed(pool["devices"], self.changed_device)}

    # ---- classes and rules ---------------------------------------------------------------------------------------------------

    def selectors(self):
        return self.one_or_two(lambda: {"cel": {"expression": self.rng.choice(self.expressions)}})

    def config(self):
        return {"opaque": {"driver": GPU, "parameters": {"level": self.rng.randrange(100)}}}

    def device_class(self, name):
        spec = {
            "selectors": self.has("class selectors", 1.5) and self.selectors()[:1],
            "config": self.has("class config") and [self.config()],
            "extendedResourceName": self.rng.random() < (0.9 if name == "gpu" else 0.3) and RESOURCE,
        }
        return named("DeviceClass", name, present(spec))

    def rule(self, name, pool):
        names = {"driver": pool["driver"], "pool": pool["name"], "device": f"d{self.rng.randrange(3)}"}
        selector = {field: value for field, value in names.items() if self.rng.random() < 0.6}
        return named("DeviceTaintRule", name, {"taint": self.taint()} | ({"deviceSelector": selector} if self.rng.random() < 0.9 else {}))

    # ---- claims --------------------------------------------------------------------------------------------------------------

    def request_body(self):
        rng = self.rng
        wanted = {"memory": rng.choice(["1Gi", "2Gi", "3Gi", "4Gi", "5Gi"]), "lanes": self.has("lanes") and rng.choice(["1", "2"])}
        count = 33 if self.has("too many", 40) else rng.choice([2, 2, 3]) if self.has("count", 1.5) else 1
        return present({
            "deviceClassName": CLASS_NAMES[self.has("other class")],
            "count": "All" if self.has("All", 2.5) else count,
            "selectors": self.has("selectors") and self.selectors(),
            "tolerations": self.has("tolerations") and self.one_or_two(lambda: rng.choice(TOLERATIONS)),
            "capacity": (self.has("capacity") or self.has("shared")) and {"requests": present(wanted)},
            "adminAccess": self.has("adminAccess", 1.4),
        })  # fmt: skip

    def request(self):
        """Return a request's alternatives."""
        return [self.request_body() for _ in range(self.rng.randint(2, 3) if self.has("firstAvailable") else 1)]

    def changed_request(self, bodies):
        return self.with_one_changed(bodies, lambda body: self.near_miss(body, self.request_body()))

    def claim_spec(self):
        rng = self.rng
        if self.claim_specs and rng.random() < 0.6:
            requests, more = rng.choice(self.claim_specs)
            match rng.randrange(4):
                case 0:
                    requests = self.with_one_changed(requests, self.changed_request)
                case 1:
                    more = self.near_miss(more, self._constraints_and_config(requests))
        else:
            first = self.request()
            others = [rng.choice([first, self.changed_request(first), self.request()]) for _ in range(2) if self.has("requests", 1.5)]
            requests = [first, *others]
            more = self._constraints_and_config(requests)
        self.claim_specs.append((requests, more))
        return {"devices": {"requests": _as_requests(requests), **more}}

    def _constraints_and_config(self, requests):
        rng = self.rng
        names = sorted(
            {each for request in _as_requests(requests) for name, _ in alternatives_of(request) for each in (name, request["name"])}
        )

        def scope():
            return present({"requests": rng.sample(names, min(len(names), rng.choice([0, 1, 2, 2])))})

        kinds = [kind for kind in ("matchAttribute", "distinctAttribute", "matchAttribute") if self.has(kind, 1.5)]
        constraints = [{kind: ROOT if self.has_lists() else rng.choice(CONSTRAINED)} | scope() for kind in kinds]
        return present({"constraints": constraints, "config": self.has("config") and self.one_or_two(lambda: self.config() | scope())})

    def containers(self):
        """Return the containers of a Pod that asks for devices by extended resources, as fields of its spec."""

        def container(name, **fields):
            wanted = {self.rng.choice(EXTENDED_RESOURCES): str(self.rng.choice([0, 1, 1, 1, 2]))}
            return {"name": name, "image": "app:1", "resources": {"requests": wanted, "limits": wanted}, **fields}

        kinds = [self.rng.choice([{}, {}, {"restartPolicy": "Always"}]) for _ in range(2) if self.has("initContainers")]
        return present({
            "initContainers": [container(f"init-{index}", **fields) for index, fields in enumerate(kinds)],
            "containers": [container(f"main-{index}") for index in range(1 + self.has("containers", 2))],
        })  # fmt: skip


def _as_requests(requests):
    found = []
    for index, bodies in enumerate(requests):
        bodies = [present(each | {"count": None, "allocationMode": "All"}) if each["count"] == "All" else each for each in bodies]
        sub_requests = [present(each | {"name": f"s{number}", "adminAccess": None}) for number, each in enumerate(bodies)]
        found.append({"name": f"r{index}"} | ({"exactly": bodies[0]} if len(bodies) == 1 else {"firstAvailable": sub_requests}))
    return found


def _as_device(device, index, uuid):
    device = device | {"name": f"d{index}", "attributes": device.get("attributes", {}) | {"uuid": {"string": f"GPU-{uuid}"}}}
    if "bindingConditions" in device:
        device["bindingFailureConditions"] = ["Failed"]
    if "capacity" in device and "allowMultipleAllocations" not in device:  # only a shared device may have a policy
        device["capacity"] = {name: {"value": each["value"]} for name, each in device["capacity"].items()}
    return device


def slices_of(pool):
    """Return the ResourceSlices of a pool. The order of their names is not that of the list."""
    devices = [_as_device(each, index, pool["first uuid"] + index) for index, each in enumerate(pool["devices"])]
    placed = list(zip(devices, pool["places"], strict=True))
    parts = {"c": placed[: pool["split"]], "b": placed[pool["split"] :], "d": placed[:1] * (pool["flaw"] == "repeats a device")}
    specs = {}
    for suffix, part in present(parts).items():
        _, place = part[0]
        if all(other == place for _, other in part):
            specs[suffix] = place | {"devices": [device for device, _ in part]}
        else:
            specs[suffix] = {"perDeviceNodeSelection": True, "devices": [device | own_place for device, own_place in part]}
    if any("consumesCounters" in each for each in devices):
        specs["a"] = pool["places"][0] | {"sharedCounters": pool["counter sets"][pool["flaw"] == "lacks a set" :]}
        if pool["flaw"] == "repeats a set":
            specs["e"] = specs["a"]
    header = {"name": pool["name"], "generation": pool["generation"], "resourceSliceCount": len(specs) + (pool["flaw"] == "lacks a slice")}
    prefix = f"{pool['name']}-{pool['generation']}"
    return [
        named("ResourceSlice", f"{prefix}-{suffix}", spec | {"driver": pool["driver"], "pool": header}) for suffix, spec in specs.items()
    ]
