"""The rule of ``table.py`` for the name or address of a Pod's node, which a controller may copy into an object.

If such a copy names the node of an existing Pod in the expected state, it must do so in the found state too. Otherwise it is stale.
"""

import re
from collections.abc import Mapping
from typing import NamedTuple

from kubesim.api import meta
from kubesim.testing.exploration.exemptions.comparison import Comparison
from kubesim.testing.exploration.normalizer import as_literals
from kubesim.testing.exploration.state import State
from kubesim.testing.search.difference import Difference, FieldChange, Values

_WORD = re.compile(r"[\w-]+(?:\.[\w-]+)*")  # such as a host name or an IPv4 address


class Placement(NamedTuple):
    """The names and addresses of the nodes that one run has used."""

    ever: set[str]  # of the nodes to which the scheduler has bound any Pod
    now: set[str]  # of the nodes of those Pods that still exist


def without_other_nodes(differences: list[Difference], comparison: Comparison) -> list[Difference]:
    """Leave out the fields that the scheduler's choice of nodes explains."""
    expected, found = map(_placement_of, (comparison.expected, comparison.found))
    filtered = (each._replace(fields=without_placement(each.fields, expected, found)) for each in differences)
    return [each for each in filtered if each.fields or each.missing_count]


def _placement_of(state: State) -> Placement:
    nodes = state.objects["nodes"]
    addresses = {meta.name_of(node): [each["address"] for each in node.get("status", {}).get("addresses", ())] for node in nodes}
    placement = Placement(set(), set())
    for uid, node in state.scheduled.items():
        name_and_addresses = (node, *addresses.get(node, ()))
        placement.ever.update(name_and_addresses)
        if uid in state.objects_by_uid:
            placement.now.update(name_and_addresses)
    return placement


def without_placement(changes: list[FieldChange], expected: Placement, found: Placement) -> list[FieldChange]:
    """Return the changes of one object that the choice of nodes does not explain.

    On each side, take the fields that name a node, and put "<node>" in its place. If both sides then have the same fields, those are
    explained. Otherwise all changes are returned.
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
    return [each for each in changes if each.path in paths_without_node]


def _node_fields(fields: Mapping[str, Values], nodes: set[str]) -> dict[str, str]:
    """Return by path the fields that name one of ``nodes``, each as the text "path value" with "<node>" in place of the node.

    The path is searched too, since a node may be the key of a map.
    """
    texts = {}
    for path, values in fields.items():
        text = f"{path} {as_literals(values)}"
        words = {*_WORD.findall(text), *re.split(r"[.\[\]]", path)}
        if named_nodes := sorted(words & nodes, key=len, reverse=True):  # the longest first, so that node-1 does not match in node-10
            texts[path] = re.sub("|".join(map(re.escape, named_nodes)), "<node>", text)
    return texts
