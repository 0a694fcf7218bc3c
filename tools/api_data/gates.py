"""Read upstream's feature gates, and hold them against the classes in ``gates.toml``."""

from collections.abc import Mapping, Sequence
from typing import Any

import yaml

from tools.api_data.modules import Upstream

GATE_LIST = "test/compatibility_lifecycle/reference/versioned_feature_list.yaml"
CLASSES = ("modelled", "without-effect", "warned")

Defaults = dict[str, dict[int, bool]]  # by gate, whether it is on in each minor version


def read_defaults(upstream: Upstream) -> dict[str, bool]:
    """Return whether each gate of a version is on by default."""
    defaults = {}
    for gate in yaml.safe_load(upstream.text(GATE_LIST)):
        for spec in gate["versionedSpecs"]:  # oldest first
            if int(spec["version"].split(".")[1]) <= upstream.minor:
                defaults[gate["name"]] = spec["default"]
    return defaults


def merged(by_minor: Mapping[int, Mapping[str, bool]]) -> Defaults:
    """Return each gate's default in every version. It is off before it exists, and stays as it was once upstream has removed it."""
    merged_defaults: Defaults = {}
    for name in sorted({name for defaults in by_minor.values() for name in defaults}):
        is_on = False
        merged_defaults[name] = {}
        for minor in sorted(by_minor):
            is_on = merged_defaults[name][minor] = by_minor[minor].get(name, is_on)
    return merged_defaults


def class_of(name: str, classes: Mapping[str, Any]) -> str:
    """Return the class of a gate in ``gates.toml``, or ""."""
    return next((each for each in CLASSES if name in classes[each]), "")


def complaints(defaults: Defaults, classes: Mapping[str, Any], later_gates: Sequence[str] = ()) -> list[str]:
    """Name each gate whose default differs between the versions and that has no class, and each mistake in the classes."""
    found = []
    for name, by_minor in defaults.items():
        oldest = min(by_minor)
        changes = [minor for minor, is_on in by_minor.items() if is_on != by_minor[oldest]]
        if changes and not class_of(name, classes):
            found.append(f"{name} turns {'off' if by_minor[oldest] else 'on'} in 1.{changes[0]}, and has no class")
    classed = [name for each in CLASSES for name in classes[each]]
    found += [f"{name} is no gate of any version" for name in classed if name not in defaults and name not in later_gates]
    found += [f"{name} has two classes" for name in dict.fromkeys(classed) if classed.count(name) > 1]
    return found


def table(defaults: Defaults, classes: Mapping[str, Any]) -> dict[str, Any]:
    """Return what ``kubesim/api/gates.py`` reads."""
    on_by_default = {name: [minor for minor, is_on in by_minor.items() if is_on] for name, by_minor in defaults.items()}
    return {"onByDefault": on_by_default, "modelled": sorted(classes["modelled"]), "warned": classes["warned"]}
