"""The fast checks of labels and addresses agree with the rules."""

from ipaddress import IPv4Address, IPv4Network

from hypothesis import example, given
from hypothesis import strategies as st

from kubesim._core.api.texts import is_dns_label
from kubesim.api import names
from kubesim.api.names import annotation_errors

LONG = ("a" * 63, "a" * 64, "a." * 126 + "a", "a." * 127 + "a", "example.com/" + "b" * 63)
texts = st.one_of(st.text("aZ0-._/é", max_size=6), st.sampled_from(LONG))


@given(texts)
@example("")
@example("-")
@example("a-")
@example("a-b")
def test_a_dns_label_is_checked_as_the_rule_does(text: str) -> None:
    assert is_dns_label(text) == (len(text) <= names.LABEL_SIZE_MAX and bool(names._is_dns_label(text)))


def test_annotations_are_limited_in_bytes_not_in_letters() -> None:
    long = {"a": "é" * (names.ANNOTATIONS_SIZE_MAX // 2)}
    assert [error.reason for error in annotation_errors(long, "")] == ["FieldValueTooLong"]
    assert not annotation_errors({"a": long["a"][1:]}, "")


def is_accepted(parse, text):
    try:
        parse(text)
    except ValueError:
        return False
    return True


octets = st.one_of(st.integers(-1, 300).map(str), st.sampled_from(("", "0", "00", "01", "٣", " 1", "1\n", "999999999999")))


@given(st.lists(octets, min_size=3, max_size=5).map(".".join))
@example("255.255.255.255")
@example("10.244.3.0")
@example("10.244.3.1")
def test_the_patterns_for_addresses_agree_with_the_standard_library(text: str) -> None:
    assert bool(names.is_plain_ipv4(text)) == is_accepted(IPv4Address, text)
    assert bool(names._is_node_network(f"{text}/24")) == is_accepted(IPv4Network, f"{text}/24")
