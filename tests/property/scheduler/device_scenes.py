"""An engine with drawn devices, whose every decision is compared with the plain allocator. test_devices.py has the property."""

from contextlib import suppress

from bench.shapes import ZONE
from tests.property.scheduler import plain_allocator as plain
from tests.property.scheduler.device_inputs import CLASS_NAMES, RESOURCE, ZONES, DeviceInputs, named, slices_of
from tests.property.scheduler.engine_scenes import EngineScene
from tests.property.scheduler.plain_verdicts import PlainCluster, name_of
from tests.scheduler.builders import node

CHANGES = {
    "change_pool": 4,
    "undo_change": 2,
    "lose_slice": 0.5,
    "change_class": 1,
    "change_rule": 1,
    "replace_claim": 1,
    "reserve_claim": 1,
}
# The fields that are common in each theme. Any other field may join them.
THEMES = {
    "selectors": ["selectors", "class selectors", "other class", "no attribute", "other driver", "qualified name"],
    "constraints": ["count", "requests", "matchAttribute", "distinctAttribute"],
    "lists": ["lists", "count", "requests", "matchAttribute"],
    "distinct lists": ["lists", "count", "distinctAttribute"],
    "alternatives": ["firstAvailable", "requests", "config", "class config", "count", "two claims"],
    "all": ["All", "adminAccess", "flaw", "split", "two claims"],
    "admin": ["adminAccess", "requests", "two claims", "count"],
    "counters": ["counters", "other totals", "count", "split"],
    "shares": ["shared", "requestPolicy", "lanes", "requests"],
    "shared partitions": ["shared", "counters", "adminAccess", "two claims"],
    "taints": ["taints", "tolerations", "count", "bindsToNode", "bindingConditions"],
    "remote": ["remote pool", "bindsToNode", "bindingConditions", "shared claim", "counters"],
    "extended": ["extended", "device plugin", "initContainers", "containers", "class selectors"],
}
FREQUENT_CHANGES = {"selectors": {"change_class": 5}, "extended": {"change_class": 3}, "taints": {"change_rule": 6}}
WEIGHT = 2  # of the score of DynamicResources
SHARED_CLAIMS = ("shared-0", "shared-1")


def claim_names_of(pod):
    return [each["resourceClaimName"] for each in pod["spec"]["resourceClaims"]]


def extended_claim_name(pod):
    """An engine's name for the claim of a Pod's extended resources."""
    return f"{name_of(pod)}/extended-resources"


class DeviceScene(EngineScene):
    def __init__(self, seed, theme):
        super().__init__(seed, CHANGES | FREQUENT_CHANGES.get(theme, {}))
        self.inputs = DeviceInputs(self.rng, THEMES[theme])
        self.pools = {}  # by name
        self.earlier_pools = []
        for name in self.node_names:
            self.set_node(name)
        for pool in self.inputs.pools(self.node_names):
            self.set_pool(pool)
        for name in CLASS_NAMES:
            self.set_class(name)
        for name in SHARED_CLAIMS:
            self.add_claim(name, self.inputs.claim_spec())

    def run(self):
        with suppress(plain.SearchTooLong):  # the case ends there
            super().run()

    # ---- changes -------------------------------------------------------------------------------------------------------------

    def new_node(self, name):
        from_plugin = {RESOURCE: self.rng.choice("012")} if self.inputs.has("device plugin", 2) else {}
        return node(name, labels={ZONE: self.rng.choice(ZONES)}, extra=from_plugin)

    def set_pool(self, pool):
        """Publish a pool. The slices of older generations may stay."""
        slices = {name_of(each): each for each in slices_of(pool)}
        for name, old in list(self.stored["resourceslices"].items()):
            header = old["spec"]["pool"]
            is_gone = header["generation"] >= pool["generation"] or self.rng.random() < 0.5
            if header["name"] == pool["name"] and name not in slices and is_gone:
                self.remove("resourceslices", name)
        for name, each in slices.items():
            if each != self.stored["resourceslices"].get(name):
                self.set("resourceslices", each)
        self.pools[pool["name"]] = pool

    def change_pool(self):
        self.earlier_pools.append(self.rng.choice(list(self.pools.values())))
        self.set_pool(self.inputs.changed_pool(self.earlier_pools[-1]))

    def undo_change(self):
        if self.earlier_pools:
            self.set_pool(self.earlier_pools.pop())

    def lose_slice(self):
        """Remove one slice, until ``undo_change`` restores its pool."""
        if slices := list(self.stored["resourceslices"].values()):
            gone = self.rng.choice(slices)
            self.earlier_pools.append(self.pools[gone["spec"]["pool"]["name"]])
            self.remove("resourceslices", name_of(gone))

    def set_class(self, name):
        made = self.inputs.device_class(name)
        made["metadata"]["creationTimestamp"] = f"2026-01-0{self.rng.randint(1, 2)}T00:00:00Z"
        self.set("deviceclasses", made)

    def change_class(self):
        name = self.rng.choice(CLASS_NAMES)
        if name in self.stored["deviceclasses"] and self.rng.random() < 0.15:
            self.remove("deviceclasses", name)
        else:
            self.set_class(name)

    def change_rule(self):
        name = self.rng.choice(["rule-0", "rule-1"])
        if name in self.stored["devicetaintrules"] and self.rng.random() < 0.6:
            self.remove("devicetaintrules", name)
        else:
            self.set("devicetaintrules", self.inputs.rule(name, self.rng.choice(list(self.pools.values()))))

    def add_claim(self, name, spec):
        metadata = {"deletionTimestamp": "2026-01-01T00:00:00Z"} if self.inputs.has("terminating claim", 20) else {}
        self.set("resourceclaims", named("ResourceClaim", name, spec, namespace="default", uid=self.new_name("uid"), **metadata))

    def reserve_claim(self):
        """Give a shared claim as many consumers as it may have, or one less."""
        claim = self.stored["resourceclaims"].get(self.rng.choice(SHARED_CLAIMS))
        if claim and plain.allocation_of(claim):
            count = plain.RESERVATIONS_MAX - self.rng.randrange(2)
            consumers = [{"resource": "pods", "name": f"other-{number}", "uid": str(number)} for number in range(count)]
            self.set("resourceclaims", claim | {"status": claim["status"] | {"reservedFor": consumers}})

    def claims_in_use(self):
        return {name for pod in self.stored["pods"].values() for name in (*claim_names_of(pod), extended_claim_name(pod))}

    def replace_claim(self):
        """Replace a claim that no bound Pod uses by another of its name."""
        if names := sorted(self.stored["resourceclaims"].keys() - self.claims_in_use()):
            name = self.rng.choice(names)
            if self.rng.random() < 0.5:  # otherwise the watch has missed the deletion
                self.remove("resourceclaims", name)
            self.add_claim(name, self.inputs.claim_spec())

    # ---- Pods ----------------------------------------------------------------------------------------------------------------

    def new_pods(self, count):
        """Return Pods that ask for the same, and create their own claims."""
        rng, inputs = self.rng, self.inputs
        fields = inputs.containers() if inputs.has("extended", 2) else {}
        shared = [rng.choice(SHARED_CLAIMS)] if inputs.has("shared claim", 2) else []
        own_count = (not (fields or shared) or rng.random() < 0.4) + inputs.has("two claims", 2)
        specs = [inputs.claim_spec() for _ in range(own_count)]
        pods = []
        for _ in range(count):
            name = self.new_name("pod")
            own = [f"{name}-{index}" for index in range(own_count)]
            for claim_name, spec in zip(own, specs, strict=True):
                self.add_claim(claim_name, spec)
            entries = [{"name": f"c{index}", "resourceClaimName": each} for index, each in enumerate(own[:1] + shared + own[1:])]
            pods.append(self.pod(name, fields | {"resourceClaims": entries}))
        return pods

    def claims_of(self, pod):
        return [self.stored["resourceclaims"].get(name) for name in claim_names_of(pod)]

    def confirm(self, pod):
        """Deliver the writes of a binding, as the watch would."""
        for claim in self.claims_of(pod):
            self.set("resourceclaims", claim)

    def release(self, pod):
        """Release the claims of a Pod that has ended, as the controller does. Sometimes it never gets to one."""
        self.stored["resourceclaims"].pop(extended_claim_name(pod), None)
        for name in claim_names_of(pod):
            if name not in self.claims_in_use() and self.rng.random() < 0.9:
                if name in SHARED_CLAIMS or self.rng.random() < 0.5:
                    self.set("resourceclaims", self.stored["resourceclaims"][name] | {"status": {}})
                else:
                    self.remove("resourceclaims", name)

    # ---- checks --------------------------------------------------------------------------------------------------------------

    def verdicts(self, pod):
        """Return the summaries of the Pod's new allocations on each node where it fits, and the errors of the other nodes."""
        objects, claims = self.objects(), self.claims_of(pod)
        cluster = PlainCluster(objects["nodes"], objects["pods"], {})
        fitting, errors = {}, []
        for each in objects["nodes"]:
            if cluster.has_room(pod, each, ignored=plain.served_resources(pod, each, objects["deviceclasses"])):
                try:
                    fitting[name_of(each)] = plain.allocate(objects, pod, claims, each)
                except plain.SearchError as error:
                    errors.append(str(error))
        return {name: summaries for name, summaries in fitting.items() if summaries is not None}, errors

    def check_filters(self, pod, explained):
        fitting, errors = self.verdicts(pod)
        if not errors:
            self.check_explanation(pod, explained, fitting)

    def check(self, pod, result, explained):
        fitting, errors = self.verdicts(pod)
        if errors:
            self.demand(result.result == "error" and any(each in result.message for each in errors), pod, f"must get one of {errors}")
            return
        self.check_nodes(pod, result, explained, fitting)
        if explained:
            scores = {name: plain.score_of(self.claims_of(pod), each) for name, each in fitting.items()}
            points = {name: score and WEIGHT * (100 * score // max(scores.values())) for name, score in scores.items()}
            given = {name: each.get("DynamicResources", 0) for name, each in explained["scores"].items()}
            self.demand(given == points, pod, f"gets the scores {given}, and not {points}")
        if fitting:
            self.check_allocations(pod, fitting[result.node_name])

    def check_allocations(self, pod, expected):
        names = [name_of(each) for each in self.claims_of(pod) if not plain.allocation_of(each)] + [extended_claim_name(pod)]
        claims = list(filter(None, (self.engine.get_object("resourceclaims", f"default/{name}") for name in names)))
        allocated = [plain.allocation_of(each) and plain.summary_of(each) for each in claims]
        self.demand(allocated == expected, pod, "gets other devices", allocated=allocated, expected=expected)
        self.stored["resourceclaims"] |= {name_of(each): each for each in claims}
        results = [each for claim in self.stored["resourceclaims"].values() for each in plain.results_of(claim)]
        shares = [(plain.id_of(each), each["shareID"]) for each in results if "shareID" in each]
        self.demand(len(set(shares)) == len(shares), pod, "gets the shareID of another claim")
