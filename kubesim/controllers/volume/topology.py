"""Where the volumes of a StorageClass can be used: in one zone, on one node, or anywhere.

A class's *topology key* is the node label to which its volumes are tied, and a *segment* is one value of that label. The key comes from
the first of these that has one: kubesim's annotation, the user's PersistentVolumes of the class, the driver's CSINodes, the table of
well-known drivers, and ``allowedTopologies``. The last only says where a volume may be made: one of TopoLVM that is allowed in a whole
zone still stays on its node.
"""

from collections.abc import Container, Iterable, Iterator, Mapping
from zlib import crc32

from kubesim.api.meta import annotations_of, key_of, name_of, with_field
from kubesim.api.node_labels import HOSTNAME, ZONE, affinity_keys, is_zone_label
from kubesim.api.reading.documents import value_at
from kubesim.api.storage_driver import CREATED_HERE, TOPOLOGY_KEY, most_specific_topology_key
from kubesim.api.volume_annotations import PROVISIONED_BY
from kubesim.client.informer import reads_fields
from kubesim.controllers.volume import class_of
from kubesim.types import Object

AWS_DISKS = ("ebs.csi.aws.com", "ebs.csi.eks.amazonaws.com", "kubernetes.io/aws-ebs")
GOOGLE_DISKS = ("pd.csi.storage.gke.io", "kubernetes.io/gce-pd")
AZURE_DISKS = ("disk.csi.azure.com", "kubernetes.io/azure-disk")
ZONAL_DISKS = (*AWS_DISKS, *GOOGLE_DISKS, *AZURE_DISKS)
LOCAL_DISKS = ("topolvm.io", "openebs.io/local", "local.csi.openebs.io", "zfs.csi.openebs.io")
DRIVER_ZONE_LABELS = ("topology.ebs.csi.aws.com/zone", "topology.gke.io/zone", "topology.disk.csi.azure.com/zone")
# Each of these drivers has a label of its own, with the same segments. Nodes that are not from a dump have only the standard ones.
WELL_KNOWN_KEYS = dict.fromkeys(ZONAL_DISKS, ZONE) | dict.fromkeys(LOCAL_DISKS, HOSTNAME)
TWO_ZONE_PARAMETERS = frozenset(("regional-pd", "hyperdisk-balanced-high-availability"))  # Google's replicated disks
ZONE_REDUNDANT_PARAMETERS = frozenset(("premium_zrs", "standardssd_zrs"))  # Azure's
SHARED_MODES = ("ReadWriteMany", "ReadOnlyMany")
# The access modes that a driver's CreateVolume refuses, by volume mode. Upstream: isValidCapability (EBS), validateVolumeCapability
# (Google), IsValidVolumeCapabilities (Azure), CreateVolume (TopoLVM).
REFUSED_MODES: dict[str, Mapping[str, Container[str]]] = {
    **{name: {"Filesystem": SHARED_MODES, "Block": ("ReadOnlyMany",)} for name in AWS_DISKS},
    **{name: {"Filesystem": ("ReadWriteMany",)} for name in GOOGLE_DISKS},
    **{name: {"Filesystem": SHARED_MODES} for name in AZURE_DISKS},
    "topolvm.io": {"Filesystem": SHARED_MODES, "Block": SHARED_MODES},
}


def well_known_key(storage_class: Object, access_modes: Iterable[str] = ()) -> str:
    """Return the topology key of a well-known provisioner for a claim with these access modes, or ""."""
    provisioner = storage_class["provisioner"]
    if "local-path" in provisioner:  # its chart makes up the name
        if any(mode.endswith("Many") for mode in access_modes):  # it serves such a claim only from a file system that all nodes share
            return ""
        return value_at(storage_class, "parameters.nodeAffinityKey") or HOSTNAME
    return WELL_KNOWN_KEYS.get(provisioner, "")


def refused_access(storage_class: Object, claim: Object) -> str:
    """Return the access that a claim asks for and a well-known provisioner refuses, as in "the access mode ... with ...", or ""."""
    if annotations_of(storage_class).get(TOPOLOGY_KEY) == "":  # the user says that every node can use the volumes
        return ""
    volume_mode = claim["spec"].get("volumeMode", "Filesystem")
    refused = REFUSED_MODES.get(storage_class["provisioner"], {}).get(volume_mode, ())
    access_mode = next((each for each in claim["spec"].get("accessModes", ()) if each in refused), None)
    return f"the access mode {access_mode} with the volume mode {volume_mode}" if access_mode else ""


def segments_by_parameter(value: str) -> int | None:
    """Return in how many segments a volume can be used whose class has a parameter with this value. None means all."""
    if value.lower() in ZONE_REDUNDANT_PARAMETERS:
        return None
    return 2 if value.lower() in TWO_ZONE_PARAMETERS else 1


def segments_per_volume(storage_class: Object) -> int | None:
    """Return in how many segments one volume of a class can be used. None means all, as for Azure's zone-redundant disks."""
    counts = map(segments_by_parameter, (storage_class.get("parameters") or {}).values())
    return next((count for count in counts if count != 1), 1)


@reads_fields("allowedTopologies", "spec.nodeAffinity")
def driver_zone_labels_of(obj: Object) -> list[str]:
    """Index function: the well-known drivers' own zone labels by which a StorageClass or a PersistentVolume selects nodes."""
    keys = {*affinity_keys(obj), *(key for term in _allowed_terms(obj, DRIVER_ZONE_LABELS) for key in term)}
    return [label for label in DRIVER_ZONE_LABELS if label in keys]


def also_by_standard_zone(obj: Object, label: str) -> Object:
    """Return a StorageClass or PersistentVolume that also accepts nodes whose standard zone label has a value it asks of ``label``."""
    if obj["kind"] == "StorageClass":
        path = "allowedTopologies"
        rules_field = "matchLabelExpressions"
    else:
        path = "spec.nodeAffinity.required.nodeSelectorTerms"
        rules_field = "matchExpressions"
    terms = list(value_at(obj, path))
    for term in value_at(obj, path):
        rules = [{**rule, "key": ZONE} if rule["key"] == label else rule for rule in term.get(rules_field) or ()]
        terms.append({**term, rules_field: rules})
    return with_field(obj, tuple(path.split(".")), terms)


def spreading_number(claim: Object) -> int:
    """Return the number that chooses a claim's segment, if no node is selected yet.

    A StatefulSet's claims are named ``TEMPLATE-SET-ORDINAL``. Those of one Pod must share a segment, and its replicas take turns.
    Upstream: getPVCNameHashAndIndexOffset of the external-provisioner, which has another hash function.
    """
    *words, ordinal = name_of(claim).split("-")
    if words and ordinal.isdecimal():
        return crc32(words[-1].encode()) + int(ordinal)
    return crc32(key_of(claim).encode())


@reads_fields("metadata.annotations", "spec.csi", "spec.nodeAffinity", "spec.storageClassName")
def class_shown_by(volume: Object) -> tuple[str, ...]:
    """Index function: "<driver> <class>" for a volume with a node affinity, unless the simulated driver has made it."""
    provisioner = annotations_of(volume).get(PROVISIONED_BY)
    source = volume["spec"].get("csi") or {"driver": provisioner}
    is_simulated = source == {"driver": provisioner, "volumeHandle": name_of(volume)}  # a real provisioner adds ``volumeAttributes``
    return (f"{source['driver']} {class_of(volume)}",) if not is_simulated and any(affinity_keys(volume)) else ()


def drivers_shown_by(csi_node: Object) -> list[str]:
    """Index function: the drivers of a CSINode, unless that only repeats kubesim's annotations."""
    return [] if CREATED_HERE in annotations_of(csi_node) else [each["name"] for each in value_at(csi_node, "spec.drivers") or ()]


def inferred_key(
    claim: Object, storage_class: Object, volume: Object | None, csi_node: Object | None, value_counts: Mapping[str, int]
) -> str:
    """Return the topology key of a claim whose class has no annotation, or "".

    ``volume`` and ``csi_node`` are examples from the indexes above. Only the labels in ``value_counts`` count, so a cloud disk is tied to
    no zone on nodes without zones.
    """
    if volume is not None and (labels := _node_labels(affinity_keys(volume), value_counts)):
        return most_specific_topology_key(labels.values(), value_counts)
    if csi_node is not None:
        [entry] = (each for each in csi_node["spec"]["drivers"] if each["name"] == storage_class["provisioner"])
        labels = _node_labels(entry.get("topologyKeys") or (), value_counts)
        if labels or not entry.get("topologyKeys"):
            return most_specific_topology_key(labels.values(), value_counts)
    if (key := well_known_key(storage_class, claim["spec"]["accessModes"])) in value_counts:
        return key
    return most_specific_topology_key({key for term in _allowed_terms(storage_class, value_counts) for key in term}, value_counts)


def allowed_segments(storage_class: Object, key: str, node_labels: Iterable[Mapping[str, str]], known_keys: Container[str]) -> list[str]:
    """Return the segments that the class's ``allowedTopologies`` permits: those with a node, or else those that it names. O(nodes)."""
    terms = list(_allowed_terms(storage_class, known_keys))
    allowed = (labels for labels in node_labels for term in terms if all(labels.get(name) in term[name] for name in term))
    named = (value for term in _allowed_terms(storage_class, (key,)) for value in term.get(key, ()))
    return sorted({labels[key] for labels in allowed if key in labels} or set(named))


def node_affinity(key: str, segments: Iterable[str]) -> Object:
    """Return the ``nodeAffinity`` of a PersistentVolume that can be used in these segments."""
    return {"required": {"nodeSelectorTerms": [{"matchExpressions": [{"key": key, "operator": "In", "values": list(segments)}]}]}}


def _allowed_terms(storage_class: Object, known_keys: Container[str]) -> Iterator[dict[str, list[str]]]:
    """Yield each term of ``allowedTopologies`` as the allowed values by node label."""
    for term in storage_class.get("allowedTopologies") or [{}]:
        rules = {each["key"]: each["values"] for each in term.get("matchLabelExpressions") or ()}
        yield {label: rules[key] for key, label in _node_labels(rules, known_keys).items()}


def _node_labels(keys: Iterable[str], known_keys: Container[str]) -> dict[str, str]:
    """Map a driver's topology keys to the labels that the nodes have.

    A real driver adds its own labels to the nodes. If no node has one, the standard label stands in for a zone, and any other is left out.
    """
    labels = {key: ZONE if key not in known_keys and is_zone_label(key) else key for key in keys}
    return {key: label for key, label in labels.items() if label in known_keys}
