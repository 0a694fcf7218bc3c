"""Which names and values may differ between two runs of ``explore``."""

from types import SimpleNamespace

import pytest

from kubesim.testing.exploration import causes
from kubesim.testing.exploration.exemptions.edits import CLAIM_SIZE, is_larger_claim
from kubesim.testing.exploration.exemptions.generated import GeneratedValues
from kubesim.testing.exploration.exemptions.table import Mode, compare
from kubesim.testing.exploration.fields import Ignore
from kubesim.testing.exploration.frameworks import KopfObserver
from kubesim.testing.exploration.normalizer import NamePattern
from kubesim.testing.exploration.stable_values import StableValues
from kubesim.testing.exploration.state import CRD_RESOURCE, State
from kubesim.testing.exploration.trace import Write
from kubesim.testing.search.difference import Difference, FieldChange, Placeholder
from tests.testing.controllers.kit import make


def state_after(*objects, resource="secrets", patterns=(), scheduled=()):
    """The state in which a controller has written these versions of one object."""
    writes = []
    for obj in objects:
        obj["metadata"]["uid"] = "u"
        writes.append(Write("operator", "update", resource, obj, 0, len(writes), 0, False, None))
    trace = SimpleNamespace(controller_writes=writes, scenario_writes=[], creations={"u": writes[0]}, scheduled=scheduled)
    trace.controller_creations = []
    trace.kopf = KopfObserver()
    return State({"nodes": [], "pods": [], "services": [], CRD_RESOURCE: [], resource: [objects[-1]]}, trace, Ignore(()), patterns)


@pytest.mark.parametrize(("length", "is_replaced"), [(17, False), (18, True), (20, True), (22, True), (23, False)])
def test_a_second_value_of_about_the_same_length_replaces_a_generated_one(length, is_replaced):
    def with_passwords(*passwords):
        return state_after(*(make("Secret", "admin", data={"password": each}) for each in passwords))

    reference = with_passwords("a" * 20)
    values = StableValues(reference, lambda: [with_passwords("b" * 20)], lambda: reference)
    assert (values.find_replaced(with_passwords("a" * 20, "c" * length)) is not None) == is_replaced


@pytest.mark.parametrize(("scheduled", "value"), [({"u": "a"}, Placeholder("<node>")), ({}, "a")])
def test_only_a_node_that_the_scheduler_chose_may_differ(scheduled, value):
    state = state_after(make("Pod", "web", spec={"nodeName": "a"}), resource="pods", scheduled=scheduled)
    assert [found for _, found in state.values("Pod web", "spec.nodeName")] == [value]


@pytest.mark.parametrize(("part", "text"), [("wxyz", "key-* wxyz"), ("vwxyz", "key-* *")])
def test_a_random_part_of_five_characters_is_recognized_on_its_own(part, text):
    state = state_after(make("Secret", f"key-{part}"), patterns=(NamePattern("secrets", "key-", "[a-z]+", "", frozenset()),))
    assert state.normalize(f"key-{part} {part}") == text


@pytest.mark.parametrize(
    ("old", "new", "cause"),
    [("1", "2", "leftover"), ("2", "1", "random"), ("1", "01", "random"), ("11111", "22222", "leftover"), ("111111", "222222", "random")],
)
def test_only_a_short_number_that_grows_is_taken_for_a_counter(old, new, cause):
    assert causes.likely_cause([Difference("x", [], [], [FieldChange("data.n", (old,), (new,))])], True, False)[0] == cause


@pytest.mark.parametrize(("size", "is_kept"), [("1023Mi", False), ("1024Mi", True), ("2Gi", True)])
def test_a_claim_need_not_shrink_after_an_edit(size, is_kept):
    expected, found = ({"kind": "PersistentVolumeClaim", "spec": {"resources": {"requests": {"storage": each}}}} for each in ("1Gi", size))
    change = FieldChange(CLAIM_SIZE, ("1Gi",), (size,))
    assert is_larger_claim(Difference("PersistentVolumeClaim default/data", [expected], [found], [change]), None) == is_kept


@pytest.mark.parametrize(("prefix", "name", "text"), [("key-", "key-abcde", "key-*"), ("key-", "chosen", "chosen")])
def test_a_name_is_generated_only_if_it_begins_with_its_prefix(prefix, name, text):
    secret = make("Secret", name)
    secret["metadata"]["generateName"] = prefix
    assert state_after(secret).normalize(name) == text


def config_map(**fields):
    return state_after(make("ConfigMap", "page", **fields), resource="configmaps")


def test_a_difference_has_real_values_and_a_report_prints_them():
    [difference] = compare(config_map(spec={"on": True, "tags": ["b", 2]}), config_map(spec={"on": 1}), Mode.PLAIN)
    assert difference.kind == "ConfigMap"
    assert difference.fields == [("spec.on", (True,), (1,)), ("spec.tags", ("b", 2), ())]
    assert difference.printed().fields == [("spec.on", "True", "1"), ("spec.tags", "'b', 2", None)]


STRICT = Mode.PLAIN | Mode.FAULT | Mode.REMAINS


@pytest.mark.parametrize(
    ("expected", "found", "reporting_modes"),
    [
        ({"data": {"a": "1"}}, {"data": {"a": "2"}}, STRICT | Mode.EDIT | Mode.EFFECT | Mode.HISTORY),
        ({"status": {"count": 1}}, {"status": {"count": 2}}, STRICT),
        ({"status": {"ready": True}}, {"status": {"ready": False}}, STRICT | Mode.READINESS),
        ({}, {"labels": {"tier": "web"}}, STRICT | Mode.EFFECT),
        ({"labels": {"tier": "web"}}, {}, STRICT | Mode.EDIT | Mode.EFFECT | Mode.HISTORY),
        ({"labels": {"revision": "1"}}, {"labels": {"revision": "2"}}, STRICT),
    ],
    ids=["data", "status", "readiness", "further label", "lost label", "version label"],
)
def test_each_mode_has_its_own_exemptions(expected, found, reporting_modes):
    assert {mode for mode in Mode if compare(config_map(**expected), config_map(**found), mode)} == {*reporting_modes}


@pytest.mark.parametrize(("ready", "is_wrong"), [(True, True), ("True", True), ("True (1/1)", True), ("Unknown", False)])
def test_only_a_true_readiness_has_to_come_back_after_a_repair(ready, is_wrong):
    states = config_map(status={"ready": ready}), config_map(status={"ready": False})
    assert bool(compare(*states, Mode.ACTOR, child_name="Secret key", first_child=make("Secret", "key"))) == is_wrong


@pytest.mark.parametrize(
    ("source", "copy", "is_checked"),
    [("{}", "a\n{}", True), ('"{}"', "db://u:{}@host", True), ("{}'s", 'password = "{}\'s"', False)],
    ids=["second line", "quoted source", "escaped in the copy"],
)
def test_a_copy_of_a_password_is_sought_in_the_literals(source, copy, is_checked):
    def state(password, copied):
        return config_map(data={"source": source.format(password), "copy": copy.format(copied)})

    reference = state("abcdefg", "abcdefg")
    generated = GeneratedValues(reference, [state("hijklmn", "hijklmn")])
    assert bool(generated.differences(reference, state("opqrstu", "abcdefg"))) == is_checked


@pytest.mark.parametrize(("text", "is_exempt"), [("hosts: {}", True), ("hosts:\n{}", False)])
def test_a_node_is_sought_in_the_literals(text, is_exempt):
    """A field that is not exempt here differs between the variations, and so counts as generated."""
    pod_uid = "u"
    expected, found = (config_map(data={"a": text.format(node)}) for node in ("node-1", "node-2"))
    for state, node in ((expected, "node-1"), (found, "node-2")):
        state.trace.scheduled = {pod_uid: node}
    assert (not compare(expected, found, Mode.PLAIN)) == is_exempt
