"""A program's valid numbers are accepted and kept, whatever they look like.

The tables are drawn with plain ``floats`` and ``integers``. The claims: no table is refused, no row is left out, each value is the drawn
one but for the documented rounding, and rows, lists, arrays and a DataFrame give equal results and warnings.
"""

from fractions import Fraction
from math import ceil

import numpy as np
import pandas as pd
import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

import kubesim
from kubesim.api import quantity
from kubesim.workload.node_sources import make_nodes
from kubesim.workload.traces.trace import NEVER
from tests.studies.modes import assert_equal_tables

pytestmark = pytest.mark.slow

DAY = 86_400
YEARS = 300_000_000  # nearly the ten years that a trace may span
FPGA = "example.com/fpga"


def numbers(*ranges):
    """Return the strategies for a column, each of which has floats or integers of one range."""
    return [strategy(low, high) for low, high in ranges for strategy in (st.floats, st.integers)]


TIMES = numbers((0, 10), (0, DAY), (40_000, 50_000), (0, YEARS))
JOB_COLUMNS = {"arrival": TIMES, "duration": TIMES, "cpu": numbers((0, 8), (0, 10**6))}
OPTIONAL_JOB_COLUMNS = {
    "memory_gib": numbers((0, 32), (0, 10**5)),
    "gpu": [st.floats(0, 1), st.integers(0, 8)],
    "time_limit": [*TIMES, st.floats(0, allow_infinity=False), st.integers(0)],
    "priority": [st.integers(-(10**9), 10**9)],
    "instances": [st.integers(1, 3)],
    "owner": [st.integers(), st.ip_addresses(v=4).map(str)],
    FPGA: [st.integers(0, 10**6)],
}
NODE_COLUMNS = {"cpu": numbers((0, 64), (0, 10**6)), "memory_gib": numbers((0, 512), (0, 10**5))}
OPTIONAL_NODE_COLUMNS = {"gpu": [st.integers(0, 8)], "price": [st.floats(0, allow_infinity=False)], FPGA: [st.integers(0, 10**6)]}


@st.composite
def tables(draw, required, optional):
    """Draw lists by header. Some tables end with the sums of their columns."""
    count = draw(st.integers(1, 6))
    ends_with_sums = draw(st.integers(0, 4)) == 0
    strategies = required | {header: each for header, each in optional.items() if not ends_with_sums and draw(st.booleans())}
    table = {}
    for header, choices in strategies.items():
        cells = draw(st.sampled_from(choices[:2] if ends_with_sums else choices))
        column = draw(st.lists(cells, min_size=count, max_size=count))
        table[header] = [*column, sum(column)] if ends_with_sums else column
    return table


def forms_of(table):
    rows = [dict(zip(table, values)) for values in zip(*table.values())]
    # Beside an integer from 2^63 on, numpy would make floats of the others.
    arrays = {header: np.array(column, object if header == "owner" else None) for header, column in table.items()}
    return [rows, table, arrays, pd.DataFrame(table)]


def assert_rounded_up(found, given_values, unit):
    for amount, value in zip(found, given_values, strict=True):
        exact = Fraction(value) * unit
        assert amount == ceil(exact) or abs(amount - exact) <= exact / 10**6


def assert_times(found_ns, given_seconds):
    tolerance_ns = max(1, max(given_seconds) * 1e-5)  # a float has 15 digits
    assert list(found_ns) == pytest.approx([seconds * 1e9 for seconds in given_seconds], abs=tolerance_ns, rel=0)


def read(source):
    return kubesim.read_trace(source, warn=lambda text: None)


@settings(max_examples=150)
@given(tables(JOB_COLUMNS, OPTIONAL_JOB_COLUMNS))
@example({"arrival": [43_200.0001], "duration": [1], "cpu": [1]})
@example({"arrival": [0, 0, 0, 0], "duration": [1, 1, 2, 4], "cpu": [1, 1, 1, 3]})
@example({"arrival": [0], "duration": [9], "cpu": [1], "gpu": [5e-324], "time_limit": [5e-324]})
@example({"arrival": [0], "duration": [9], "cpu": [1.125], "owner": ["192.168.100.200"], "time_limit": [1e300]})
def test_jobs_are_read_as_drawn_in_every_form(table):
    first, *others = forms_of(table)
    trace = read(first)
    by_row = trace.line_J.argsort()
    assert_times(trace.arrival_ns_J[by_row], table["arrival"])
    assert_times(trace.duration_ns_J[by_row], table["duration"])
    requests = trace.requests_PR[trace.first_pod_J[by_row]]
    assert_rounded_up(requests[:, 0].tolist(), table["cpu"], 1000)
    assert_rounded_up(requests[:, 1].tolist(), table.get("memory_gib", [0] * len(by_row)), 2**30)
    for limit_ns, limit in zip(trace.time_limit_ns_J[by_row], table.get("time_limit", ())):
        assert (limit_ns != NEVER) == (limit > 0) or limit > YEARS

    # A Pod that waits for years makes a replay slow, so the traces stand for what comes after the first days.
    results = kubesim.replay(first, 2, until="3d")
    for other in others:
        assert read(other) == trace
        assert_equal_tables(kubesim.replay(other, 2, until="3d"), results)


@settings(max_examples=100)
@given(st.sampled_from(TIMES).flatmap(lambda times: st.lists(st.lists(times, min_size=2, max_size=2).map(sorted), min_size=1, max_size=4)))
@example([[0.123456749, 0.123456749], [0, 1e7]])
def test_an_end_may_equal_its_arrival(spans):
    table = {"arrival": [arrival for arrival, _ in spans], "end": [end for _, end in spans], "cpu": [1] * len(spans)}
    tolerance_ns = max(2, max(table["end"]) * 2e-5)
    for form in forms_of(table):
        trace = read(form)
        durations_ns = trace.duration_ns_J[trace.line_J.argsort()].tolist()
        assert durations_ns == pytest.approx([(end - arrival) * 1e9 for arrival, end in spans], abs=tolerance_ns, rel=0)


@settings(max_examples=100)
@given(tables(NODE_COLUMNS, OPTIONAL_NODE_COLUMNS))
@example({"cpu": [4, 4, 8, 16], "memory_gib": [1, 1, 2, 4]})
@example({"cpu": [5e-324], "memory_gib": [1e-100], "price": [1e300]})
def test_nodes_are_read_as_drawn_in_every_form(table):
    first, *others = (make_nodes(form, warn=lambda text: None) for form in forms_of(table))
    capacities = [node["status"]["capacity"] for node in first]
    assert_rounded_up([quantity.milli_value(each["cpu"]) for each in capacities], table["cpu"], 1000)
    assert_rounded_up([quantity.value(each["memory"]) for each in capacities], table["memory_gib"], 2**30)
    assert others == [first] * len(others)


@pytest.mark.parametrize(("owner", "seconds"), [("1.5", 1500), ("1,5", 1.5), ("1,234,567", 1500)])
def test_any_column_may_show_the_decimal_mark_of_a_number_with_a_comma(owner, seconds):
    trace = read([{"arrival": 0, "duration": "1,500", "cpu": 1, "owner": owner}])
    assert_times(trace.duration_ns_J, [seconds])
