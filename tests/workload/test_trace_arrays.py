"""The short ways to a trace, from tables in memory and from lines of JSON, give what the general readers give."""

import json
import random
from contextlib import suppress
from dataclasses import fields
from functools import partial

import numpy as np
import pandas as pd
import polars as pl
import pyarrow as pa
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from kubesim import read_trace, replay
from kubesim._core.tables.job_arrays import as_printed
from kubesim.api.gpus import SHARE_LABEL, SHARE_RESOURCE
from kubesim.workload.traces import reading
from kubesim.workload.traces.tables import records

pytestmark = pytest.mark.slow

HEADERS = [
    ["arrival", "arrival_ms", "submit_time", "submitted"],
    ["duration", "duration_minutes", "runtime", "elapsed"],
    ["cpu", "cpu_milli", "num_cpus", None],
    ["memory_gib", "memory_mb", "memory_bytes", "memory", None],
    ["gpu", "num_gpus", None, None],
]
ODDITIES = [
    lambda column: column * 1000,
    lambda column: column * 1e9,
    lambda column: column + 45_000,
    lambda column: column - 2,
    lambda column: column * 0,
    lambda column: column / 8,
    lambda column: np.append(column[1:], [np.nan]),
    lambda column: column.astype(np.float32),
    lambda column: column.astype(np.int8),
    lambda column: column.astype(np.int32),
    lambda column: column.astype(np.uint16),
    lambda column: column.astype(">f8"),
    lambda column: column.repeat(2)[::-2],
    lambda column: column * 3e5 / 7,
    np.ndarray.tolist,
    list,
    tuple,
    lambda column: range(len(column)),
    lambda column: column > 40,
    lambda column: [*column[1:], 10**400],
    lambda column: [*column[1:], "3"],
]
# For each header, ordinary values and odd ones.
ATTRIBUTES = {
    "name": (range(1000), ["Job_1", "a.0", "", None, "é", "x" * 64, 2**60 + 1, 1.5, "1,5"]),
    "pod": ([f"job-{number}" for number in range(1000)], ["job-1", " a ", "A--b", "none"]),
    "priority": ([0, 1, 100, -5], [None, 1.0, 0.5, True, "high", "7", "1,5", 2**31, 2**70, float("nan"), float("inf")]),
    "owner": (["ann", "bob", ""], [None, "n/a", " ann", "1,5", "1.234.567", 7, ["x"]]),
    "user": ([30, 4, 2**60 + 1], [None, 0.5]),
    "namespace": (["a", "b"], ["A", "", "?", 1]),
    "node_selector": (["pool=a", "pool=b", None], ["pool", "a=b,c=d", {"pool": "a"}]),
    "labels": (["app=a", "app=b tier=c"], ["", "=", f"{SHARE_LABEL}=500"]),
    "gpu_model": (["", "T4", "T4|V100"], ["a b", 3090]),
    "time_limit": ([0, 30, 60.5], [None, -1, "1m", "45", 1e12, float("nan")]),
    "mem": (["4Gi", "512Mi", "1G"], ["4", "1.5Gi", "4 GB", None, 2**30, "999999Gi"]),
    "instances": ([1, 1, 2, 5], [0, None, 2.0, 1.5, "3", True, 10**9]),
    "gang": ([True, False], [None, 1, "yes", "maybe", 0.0]),
    "after": (["", "", "", "pod-1"], [None, "pod-1,pod-2", "pod-3", "[]", -1, "nobody"]),
}
# Unknown headers, of which the general reader ignores the first few whatever their values. It may take the others for something.
IGNORED_HEADERS = ["weight", "model", "qos", "job_id", "state"]
SUSPECT_HEADERS = [
    "workers",
    "num_nodes",
    "threads",
    "req_tres",
    "RAM (GB)",
    "%cpu",
    "CPU",
    "began",
    "finish",
    "JobID",
    "a.b",
    "x.io/y",
    "",
]
EXTRA_VALUES = [
    [0, 1],
    [0.5, 8, 300],
    ["a", "b c", "1,5", None],
    [True, False],
    ["7", "7.batch", "7.0"],
    ["gpu=2", "cpu=4"],
    [2**60 + 1, 3],
]
SELECTIONS = [{}, {}, {}, {"limit": 7}, {"window": "20s..60s"}, {"window": "30s..", "warm_start": True, "limit": 20, "load": 2}]


def draw_table(seed):
    rng, numbers = random.Random(seed), np.random.default_rng(seed)
    count = rng.choice([1, 5, 40])
    table = {}
    for header in filter(None, map(rng.choice, rng.sample(HEADERS, 5))):
        column = numbers.uniform(0, 90, count) if header != "gpu" and rng.random() < 0.3 else numbers.integers(0, 90, count)
        if header in HEADERS[0] and seed % 7 < 4:  # a selection takes the fast reader only for sorted arrivals
            column.sort()
        if header in HEADERS[-1] and rng.random() < 0.5:
            column = numbers.choice([0, 0.25, 0.0004, 0.3335, 0.9996, 1, 2][: rng.randrange(2, 8)], count)
        if seed % 10 == 0:
            column = np.append(column, column.sum())
        if seed % 5 == 2 and column.dtype.kind == "f":  # few of these are exact in binary
            column = column.astype(np.float32)
        table[header] = rng.choice(ODDITIES)(column) if rng.random() < 0.15 else column
    if seed % 4 == 1:
        table[header] = table[header][0]  # a single value beside columns
    return table


def draw_source(seed):
    """Return a table with attributes, as columns, rows, or the table of a library."""
    rng = random.Random(seed)
    table = draw_table(seed)
    count = max(map(np.size, table.values()))
    for header in rng.sample(list(ATTRIBUTES), rng.randrange(4)):
        ordinary, odd = ATTRIBUTES[header]
        column = rng.sample(ordinary, count) if len(ordinary) > count else rng.choices(ordinary, k=count)
        if header == "after":  # the first job must not wait for itself
            column[0] = ""
        if rng.random() < 0.3:
            column[rng.randrange(count)] = rng.choice(odd)
        table[header] = rng.choice([column, column, pd.Series(column).to_numpy(), np.array(list(map(str, column))), ordinary[0]])
    for header in rng.sample(IGNORED_HEADERS * 3 + SUSPECT_HEADERS, rng.choice([0, 0, 1, 2])):
        table[header] = rng.choice([list, pd.Series, np.array])(rng.choices(rng.choice(EXTRA_VALUES), k=count))
    table = dict(rng.sample(list(table.items()), len(table)))
    if rng.random() < 0.3:
        with suppress(OverflowError, TypeError, ValueError, pa.ArrowException):  # a library may refuse a column of mixed types
            frame = pd.DataFrame(table)
            return rng.choice([partial(frame.to_records, index=False), partial(pa.table, frame), lambda: pl.from_arrow(pa.table(frame))])()
    if seed % 3 == 0:
        with suppress(OverflowError):
            return pd.DataFrame(table)
    if seed % 3 == 1:
        return table
    rows = [{header: values if np.isscalar(values) else values[row] for header, values in table.items()} for row in range(count)]
    rows[-1] = dict(reversed(rows[-1].items()))
    if rng.random() < 0.1:
        rows[-1].popitem()
    if rng.random() < 0.1:
        rows[-1]["instances"] = 2
    return rows


def outcome(source, **options):
    warnings = []
    try:
        trace = read_trace(source, warn=warnings.append, **options)
    except ValueError as error:
        return str(error)
    values = {field.name: getattr(trace, field.name) for field in fields(trace) if field.name != "others"}
    values["others"] = {header: repr(trace.column(header).tolist()) for header in trace.other_columns}
    return {name: value.tolist() if isinstance(value, np.ndarray) else value for name, value in values.items()}, warnings


@settings(max_examples=200)
@given(st.integers(0, 2**32).map(draw_source), st.sampled_from(SELECTIONS))
def test_both_readers_give_equal_traces_warnings_and_errors(source, options):
    assert outcome(source, **options) == outcome(source, trace_format="table", **options)


def test_the_drawn_tables_take_the_fast_reader_in_each_form_and_with_each_attribute():
    fast = [(type(source), trace) for source in map(draw_source, range(800)) if (trace := reading.read_arrays(source, lambda _: None))]
    assert 100 < len(fast) < 800
    assert {form for form, _ in fast} == {dict, list, np.recarray, pd.DataFrame, pa.Table, pl.DataFrame}
    assert {each.column for _, trace in fast for each in trace.reading.fields} >= ATTRIBUTES.keys()
    assert {title for _, trace in fast for title in trace.other_columns} >= set(IGNORED_HEADERS)
    assert any(SHARE_RESOURCE in trace.resources for _, trace in fast)
    assert any(trace.gang_J.any() for _, trace in fast)
    assert any(trace.after_E2 is not None for _, trace in fast)


def test_a_float32_is_read_as_its_text():
    rng = np.random.default_rng(0)
    any_bits = rng.integers(0, 2**32, 20_000, np.uint32).view(np.float32)
    powers = 2.0 ** np.arange(-20, 30)  # their neighbours are unequally far from them
    usual = np.concatenate([10 ** rng.uniform(-4, 8, 50_000), rng.integers(0, 2**26, 20_000) / 8, powers]).astype(np.float32)
    for singles in (any_bits[np.isfinite(any_bits)], usual, np.float32([0, np.nan, np.inf, -0.1])[::-1]):
        np.testing.assert_array_equal(as_printed(singles), singles.astype(str).astype(float))


@pytest.mark.parametrize("form", [dict, lambda columns: pd.DataFrame(columns).to_dict("records")])
def test_a_late_job_does_not_round_the_times_of_earlier_ones(form):
    arrivals = np.array([0, 1.000000007, 20_000_000.123456789, 200_000_000.1])
    trace = read_trace(form({"arrival": arrivals, "duration": np.ones(4), "cpu": np.ones(4)}))
    assert trace.arrival_ns_J.tolist() == [0, 1_000_000_007, 20_000_000_123_456_800, 200_000_000_100_000_000]


@pytest.mark.parametrize("form", [dict, pd.DataFrame, read_trace])
def test_episodes_with_other_priorities_and_selectors_have_the_results_of_fresh_replays(form):
    rng = np.random.default_rng(1)
    nodes = [{"cpu": 4, "memory": "8Gi", "labels": {"pool": pool}} for pool in "ab"]

    def draw(priorities):
        jobs = {header: rng.integers(1, high, 30) for header, high in {"arrival": 90, "duration": 60, "cpu": 4}.items()}
        return jobs | {"priority": rng.choice(priorities, 30), "node_selector": rng.choice(["pool=a", "pool=b"], 30)}

    episodes = list(map(draw, ([0, 1], [0, 1], [0, 1], [0, 2], [0], [0, 1])))
    expected = [replay(jobs, nodes, trace_format="table") for jobs in episodes]
    assert [replay(form(jobs), nodes) for jobs in episodes] == expected


def test_a_label_that_asks_for_a_share_of_a_gpu_is_honoured():
    jobs = [{"arrival": 0, "duration": 60, "cpu": 1, "labels": f"{SHARE_LABEL}=500"}] * 3
    nodes = [{"cpu": 4, "memory": "8Gi", "gpu": 1}]
    expected = replay(jobs, nodes, trace_format="table")
    replay({"arrival": [0], "duration": 60, "cpu": 1}, nodes)
    assert replay(jobs, nodes) == expected


@pytest.mark.parametrize("kept_bytes", [0, records.KEPT_BYTES_MAX])
def test_json_gives_one_trace_however_it_is_laid_out(tmp_path, monkeypatch, kept_bytes):
    monkeypatch.setattr(records, "KEPT_BYTES_MAX", kept_bytes)
    rows = [{"name": number, "arrival": number / 8, "duration": 5, "cpu": 1} for number in range(1100)]
    rows[300]["name"] = 10**22 + 1
    rows[600]["cpu"] = "500m"
    rows[-1]["instances"] = 3
    lines = list(map(json.dumps, rows))
    mixed = [*lines[:700], "", json.dumps(rows[700], indent=2), *lines[701:]]
    for text in ("\n".join(lines), "\n".join(mixed), json.dumps(rows)):
        (tmp_path / "jobs.json").write_text(text)
        assert outcome(tmp_path / "jobs.json")[0] | {"source": "<rows>"} == outcome(rows)[0]
    (tmp_path / "jobs.json").write_text("\n".join([*lines[:900], "{]", *lines[900:]]))
    assert "jobs.json:901: " in outcome(tmp_path / "jobs.json")
