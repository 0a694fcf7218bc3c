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

    The nodes are masked on both sides, also in the paths, since a node may be the key of a map. If the fields that name a node are then
    equal, they are explained. Otherwise none is.
    """
    former_nodes = expected.ever - expected.now
    allows_stale_copy = any(_words(path, old) & former_nodes for path, old, _ in changes)  # the run without faults has one too
    found_nodes = found.ever if allows_stale_copy else found.now
    old_texts = [_masked(path, old, expected.ever) for path, old, _ in changes]
    new_texts = [_masked(path, new, found_nodes) for path, _, new in changes]
    if sorted(filter(None, old_texts)) != sorted(filter(None, new_texts)):
        return changes
    unexplained = []
    for (path, old, new), old_text, new_text in zip(changes, old_texts, new_texts):
        if (old and not old_text) or (new and not new_text):  # a value that names no node
            unexplained.append((path, old, new))
    return unexplained


def _words(path: str, value: str | None) -> set[str]:
    """Return the pieces of a field's path and value that could be a node's name or address. An absent field has none."""
    return set() if value is None else {*_WORD.findall(f"{path} {value}"), *re.split(r"[.\[\]]", path)}


def _masked(path: str, value: str | None, nodes: set[str]) -> str:
    """Return a field's path and value with "<node>" in place of each of ``nodes``, or "" if it names none of them."""
    longest_first = sorted(_words(path, value) & nodes, key=len, reverse=True)  # so that node-1 does not match within node-10
    pattern = "|".join(map(re.escape, longest_first))
    return re.sub(pattern, "<node>", f"{path} {value}") if pattern else ""
