"""Derive node labels and sizes from the name of an AWS instance type, such as ``m6g.xlarge``."""

import re
from collections.abc import Mapping

# In "m6g.xlarge", the category is "m", the generation "6", the family "m6g" and the size "xlarge".
NAME = re.compile(r"(?P<family>(?P<category>[a-z]+)(?P<generation>\d+)[a-z0-9-]*)\.(?P<size>[a-z0-9-]+)")
GRAVITON = re.compile(r"a1\.|[a-z]+\d+g")  # the types with AWS's ARM processors
EBS_ZONE = "topology.ebs.csi.aws.com/zone"
MIB_PER_CPU = {"c": 2048, "m": 4096, "r": 8192}  # by instance category, from the fifth generation on; the family c5n has more


def node_labels(name: str, zone: str) -> dict[str, str]:
    """Return the labels of every node of this type, whichever autoscaler launched it. Empty if the name is not an AWS type."""
    if not NAME.fullmatch(name):
        return {}
    return ({"kubernetes.io/arch": "arm64"} if GRAVITON.match(name) else {}) | ({EBS_ZONE: zone} if zone else {})


def properties(name: str, capacity: Mapping[str, int]) -> dict[str, str]:
    """Return category, family, generation, size, cpu and memory as in Karpenter's labels. Empty if the name is not an AWS type.

    The memory is the machine's, in MiB. A node reports less, so ``capacity`` is used only if the name does not determine it.
    """
    match = NAME.fullmatch(name)
    if match is None:
        return {}
    cpu_count = -(-capacity["cpu"] // 1000)  # millicores, rounded up to whole CPUs
    per_cpu = MIB_PER_CPU.get(match["category"], 0) if int(match["generation"]) >= 5 else 0
    if match["category"] == "t" and match["size"].endswith("large"):  # the larger burstable types have the memory of category m
        per_cpu = MIB_PER_CPU["m"]
    reported_gib = -(-capacity["memory"] // 2**30)  # rounded up
    memory_mib = max(per_cpu * cpu_count, reported_gib * 1024)
    return match.groupdict() | {"cpu": str(cpu_count), "memory": str(memory_mib)}
