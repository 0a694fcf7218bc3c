"""Ignores the differences between two runs that arise only because the scheduler chose other nodes.

A controller may copy the name or address of a Pod's node into an object, and after a fault that Pod may be on another node. A stale copy
is still a difference: if it names the node of an existing Pod in the run without faults, it must do so in the run with faults too.
"""

import re
from collections.abc import Container, Iterable, Mapping
from typing import NamedTuple

from kubesim.api import meta
from kubesim.testing.search.difference import FieldChange
from kubesim.types import Object

_WORD = re.compile(r"[\w-]+(?:\.[\w-]+)*")  # such as a host name or an IPv4 address


class Placement(NamedTuple):
    """The names and addresses of the nodes that one run has used."""

    ever: set[str]  # of the nodes to which the scheduler has bound any Pod
    now: set[str]  # of the nodes of those Pods that still exist


def placement_of(nodes: Iterable[Object], scheduled: Mapping[str, str], existing: Container[str]) -> Placement:
    """Return the placement of a run. ``scheduled`` has the node of each Pod by uid, and ``existing`` the uids of all objects."""
    addresses = {meta.name_of(node): [each["address"] for each in node.get("status", {}).get("addresses", ())] for node in nodes}
    placement = Placement(set(), set())
    for uid, node in scheduled.items():
        name_and_addresses = (node, *addresses.get(node, ()))
        placement.ever.update(name_and_addresses)
        if uid in existing:
            placement.now.update(name_and_addresses)
    return placement


def without_placement(changes: list[FieldChange], expected: Placement, found: Placement) -> list[FieldChange]:
    """Return the changes (path, expected value, found value) of one object that the choice of nodes does not explain.

    On each side, take the fields that name a node, and put "<node>" in its place. If both sides then have the same fields, those are
    explained. Otherwise no change is.
    """
    expected_values = {path: value for path, value, _ in changes if value}
    found_values = {path: value for path, _, value in changes if value}
    former_nodes = expected.ever - expected.now
    allows_stale_copy = bool(_node_fields(expected_values, former_nodes))  # the run without faults has one too
    expected_texts = _node_fields(expected_values, expected.ever)
    found_texts = _node_fields(found_values, found.ever if allows_stale_copy else found.now)
    if sorted(expected_texts.values()) != sorted(found_texts.values()):
        return changes
    paths_without_node = (expected_values.keys() - expected_texts) | (found_values.keys() - found_texts)
    return [(path, old, new) for path, old, new in changes if path in paths_without_node]


def _node_fields(values: Mapping[str, str], nodes: set[str]) -> dict[str, str]:
    """Return by path the fields that name one of ``nodes``, each as the text "path value" with "<node>" in place of the node.

    The path is searched too, since a node may be the key of a map.
    """
    texts = {}
    for path, value in values.items():
        text = f"{path} {value}"
        words = {*_WORD.findall(text), *re.split(r"[.\[\]]", path)}
        if named_nodes := sorted(words & nodes, key=len, reverse=True):  # the longest first, so that node-1 does not match in node-10
            texts[path] = re.sub("|".join(map(re.escape, named_nodes)), "<node>", text)
    return texts
