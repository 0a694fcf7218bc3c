"""What tells the new parts of an object from those it had."""

from hypothesis import given
from hypothesis import strategies as st

from kubesim._core.api.revised import equal_except, fields_to_validate
from kubesim.api.names import is_plain_ipv4
from kubesim.apiserver.frozen import FrozenDict, FrozenList


def test_others_are_other_objects() -> None:
    part: list[int] = []
    after, before = {"a": part, "b": [], "c": 1}, {"a": part, "b": [], "d": 1}
    assert fields_to_validate(after, before, ("a", "b", "c", "d", "e"), is_plain_ipv4) == ["b", "c", "d"]


def test_one_plain_address_is_not_among_the_others() -> None:
    plain, frozen = [{"ip": "10.0.0.1"}], FrozenList([FrozenDict(ip="10.0.0.1")])
    wrong = ([{"ip": "10.0.0.300"}], [{"ip": None}], [{}], ["10.0.0.1"], [], "10.0.0.1", plain * 2)
    assert fields_to_validate({"a": plain, "b": frozen}, {"b": plain}, ("a", "b"), is_plain_ipv4) == []
    assert [each for each in wrong if not fields_to_validate({"a": each}, {}, ("a",), is_plain_ipv4)] == []


@given(*[st.dictionaries(st.sampled_from("abc"), st.sampled_from([None, 1, [1]]))] * 2)
def test_equal_except_ignores_one_value(one, other):
    assert equal_except(one, FrozenDict(other), "a") == (one.keys() == other.keys() and {**one, "a": 0} == {**other, "a": 0})
