"""Drawn PersistentVolumes, claims, StorageClasses and inline disks, which the apiserver accepts."""

from bench.growth.objects import STORAGE
from bench.shapes import HOST, ZONE
from tests.property.scheduler.field_draws import FieldDraws, present
from tests.property.scheduler.plain_volumes import BETA, BETA_CLASS, EBS, GCE, NO_PROVISIONER, STABLE, WAITS

DRIVER = "disk.example.com"
DRIVERS = (DRIVER, EBS, GCE)
CLASS_NAMES = ("fast", "slow")
CLAIM_NAMES = ("data-0", "data-1", "data-2")
VOLUME_COUNT = 7
ZONES = ("z0", "z1")
REGION = STABLE + "region"


def manifest(version, kind, name, metadata=None, **fields):
    return {"apiVersion": version, "kind": kind, "metadata": {"name": name, **present(metadata or {})}, **fields}


def one_of(key, *values, operator="In"):
    return {"key": key, "operator": operator, "values": list(values)}


class VolumeInputs(FieldDraws):
    """The draws of one case."""

    def __init__(self, rng, node_names, focus=()):
        super().__init__(rng, focus)
        self.node_names = node_names
        self.earlier_claims = []

    def node_labels(self):
        labels = {
            ZONE: not self.has("no zone", 3) and self.rng.choice(ZONES),
            BETA + "zone": self.has("beta labels", 2) and self.rng.choice(ZONES),
            REGION: self.has("region") and self.rng.choice(["r0", "r0", "r1"]),
        }
        return present(labels)

    def requirement(self):
        rng = self.rng
        zone = one_of(ZONE, rng.choice(ZONES), operator=rng.choice(["In", "In", "NotIn"]))
        return rng.choice([zone, zone, one_of(HOST, *rng.sample(self.node_names, rng.randint(1, 2)))])

    def storage_class(self, name):
        rng = self.rng
        provisioner = NO_PROVISIONER if self.has("static") else "kubernetes.io/aws-ebs" if self.has("in-tree", 2) else DRIVER
        terms = [{"matchLabelExpressions": [{"key": ZONE, "values": [zone]}]} for zone in rng.sample(ZONES, rng.choice([1, 1, 2]))]
        if self.has("region"):
            terms[0]["matchLabelExpressions"].append({"key": REGION, "values": ["r0"]})
        fields = {
            "provisioner": provisioner,
            "volumeBindingMode": "Immediate" if self.has("Immediate", 1.5) else WAITS,
            "allowedTopologies": self.has("allowedTopologies") and terms,
        }
        return manifest(STORAGE, "StorageClass", name, **present(fields))

    def _shared_fields(self):
        """The fields in which a claim and its volume must agree."""
        return {
            "storageClassName": CLASS_NAMES[self.has("other class", 1.5)],
            "volumeMode": self.has("volumeMode", 2) and "Block",
            "volumeAttributesClassName": self.has("attributes class", 2) and "gold",
        }

    def _access_mode(self):
        return (
            "ReadWriteOncePod"
            if self.has("ReadWriteOncePod", 1.5)
            else "ReadWriteMany"
            if self.has("ReadWriteMany", 2)
            else "ReadWriteOnce"
        )

    def _with_beta_class(self, kind, name, metadata, spec):
        """The annotation overrides the field. Validation demands of a claim that the two agree."""
        if self.has("beta class", 2):
            metadata["annotations"] = {BETA_CLASS: spec.pop("storageClassName")}
            spec |= {"storageClassName": self.rng.choice(CLASS_NAMES)} if kind == "PersistentVolume" else {}
        return manifest("v1", kind, name, metadata, spec=spec)

    def volume(self, number):
        """No two volumes have the same size, because upstream leaves the choice among equals open."""
        rng, name = self.rng, f"volume-{number}"
        mode = self._access_mode()
        csi = {"csi": {"driver": DRIVER, "volumeHandle": "shared" if self.has("same handle", 2) else name}}
        others = [{"nfs": {"server": "nfs.example.com", "path": "/"}}, {"awsElasticBlockStore": {"volumeID": f"aws://z0/vol-{number}"}}]
        terms = self.one_or_two(lambda: {"matchExpressions": self.one_or_two(self.requirement)})
        spec = self._shared_fields() | {
            "capacity": {"storage": f"{number + 1}Gi"},
            "accessModes": [mode] + ["ReadWriteOnce"] * (mode == "ReadWriteMany" and rng.random() < 0.7),
            "nodeAffinity": self.has("nodeAffinity") and {"required": {"nodeSelectorTerms": terms}},
            "claimRef": self.has("claimRef", 1.5) and self._claim_reference(),
        }
        spec |= rng.choice(others) if self.has("in-tree") and not spec["volumeAttributesClassName"] else csi
        labels = {
            "tier": self.has("selector") and rng.choice("ab"),
            rng.choice([BETA + "zone", ZONE]): self.has("zone label") and rng.choice([*ZONES, "z0__z1"]),
            REGION: self.has("region", 2) and "r0",
        }
        return self._with_beta_class("PersistentVolume", name, {"labels": present(labels)}, present(spec))

    def _claim_reference(self):
        namespace = self.rng.choice(["default", "default", "default", "other"])
        return present({"namespace": namespace, "name": self.rng.choice(CLAIM_NAMES), "uid": self.rng.random() < 0.4 and "earlier"})

    def _claim_spec(self):
        rng = self.rng
        selector = rng.choice([{"matchLabels": {"tier": "a"}}, {"matchExpressions": [one_of("tier", "a", operator="NotIn")]}])
        spec = self._shared_fields() | {
            "accessModes": [self._access_mode()],
            "resources": {"requests": {"storage": f"{rng.choice([1, 2, 2, 3, 5, 6])}Gi"}},
            "selector": self.has("selector", 1.5) and selector,
        }
        return present(spec)

    def claim_spec(self):
        spec = self._claim_spec()
        if self.earlier_claims and self.rng.random() < 0.6:
            earlier = self.rng.choice(self.earlier_claims)
            spec = self.rng.choice([earlier, self.near_miss(earlier, spec)])
        self.earlier_claims.append(spec)
        return spec

    def claim(self, name, spec=None, **metadata):
        return self._with_beta_class("PersistentVolumeClaim", name, {"namespace": "default", **metadata}, dict(spec or self.claim_spec()))

    def disks(self):
        rng = self.rng
        sources = {
            "gcePersistentDisk": {"pdName": rng.choice("ab")},
            "awsElasticBlockStore": {"volumeID": rng.choice(["vol-0", "vol-1", "aws://z0/vol-1"])},
            "iscsi": {"iqn": f"iqn.2001-04.com.example:{rng.choice('ab')}", "targetPortal": "iscsi.example.com", "lun": rng.randrange(2)},
            "rbd": {"pool": rng.choice("aaaaaaab"), "image": rng.choice("aaaaaaab"), "monitors": rng.choice([["a"], ["a", "b"], ["b"]])},
        }
        return [{kind: sources[kind] | {"readOnly": rng.random() < 0.5}} for kind in rng.sample(list(sources), rng.randint(1, 2))]

    def pod_volumes(self):
        rng = self.rng
        names = rng.sample(CLAIM_NAMES, rng.choice([1, 1, 2])) if self.has("named claim") else []
        sources = [{"persistentVolumeClaim": {"claimName": name}} for name in names]
        sources += self.disks() if self.has("inline disk") else []
        if not sources or rng.random() < 0.4:
            specs = [self.claim_spec()]
            specs += [rng.choice([specs[0], self.claim_spec()])] if self.has("two claims") else []
            sources += [{"ephemeral": {"volumeClaimTemplate": {"spec": spec}}} for spec in specs]
        rng.shuffle(sources)
        return [{"name": f"v{index}", **each} for index, each in enumerate(sources)]

    def capacity(self, name):
        rng = self.rng
        topology = rng.choice([{}, {"matchLabels": {ZONE: rng.choice(ZONES)}}, {"matchExpressions": [self.requirement()]}])
        fields = {
            "storageClassName": CLASS_NAMES[self.has("other class", 1.5)],
            "capacity": rng.random() < 0.9 and f"{rng.choice([1, 2, 3, 9])}Gi",
            "maximumVolumeSize": self.has("maximumVolumeSize") and f"{rng.choice([1, 2, 5])}Gi",
        }
        fields = present(fields) | ({"nodeTopology": topology} if rng.random() < 0.9 else {})
        return manifest(STORAGE, "CSIStorageCapacity", name, {"namespace": "default"}, **fields)

    def csi_node(self, name):
        limits = [present({"allocatable": self.has("limits") and {"count": self.rng.choice([0, 1, 2, 2, 3, 4])}}) for _ in DRIVERS]
        drivers = [{"name": driver, "nodeID": name} | limit for driver, limit in zip(DRIVERS, limits, strict=True)]
        return manifest(STORAGE, "CSINode", name, spec={"drivers": drivers})
