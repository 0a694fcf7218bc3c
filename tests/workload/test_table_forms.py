"""A table gives the same jobs or nodes as a CSV file, rows, columns, pandas, polars, Arrow and Parquet.

Each column gets one of the types that can hold its values, and any cell may be empty. The CSV file is the reference.
"""

import csv
import re
from datetime import UTC, datetime, timedelta
from decimal import Decimal

import pytest
from hypothesis import given, note, settings
from hypothesis import strategies as st

from kubesim import read_trace, replay
from kubesim.workload.node_sources import make_nodes

pytestmark = pytest.mark.slow
pd = pytest.importorskip("pandas")
pl = pytest.importorskip("polars")
pa = pytest.importorskip("pyarrow")
pq = pytest.importorskip("pyarrow.parquet")


def categories(value_type):
    return pa.dictionary(pa.int32(), value_type)


def texts(*values):
    return [(values, each) for each in (categories(pa.string()), pa.string(), pa.large_string(), pa.binary())]


def integers(*values):
    return [(values, each) for each in (categories(pa.int64()), pa.int64(), pa.int16(), pa.uint8(), pa.float64())]


def fractions(*values):
    decimals = [Decimal(str(value)) for value in values]
    return [(values, pa.float64()), (values, pa.float32()), (values, categories(pa.float64())), (decimals, pa.decimal128(6, 2))]


LONG_IDS = [(range(2**60, 2**60 + 9), each) for each in (pa.int64(), categories(pa.int64()))]
NAMES = texts(*"abcdefg", "Job 7") + integers(*range(9)) + LONG_IDS
DAYS = [datetime(2024, 5, day, tzinfo=UTC) for day in (1, 2, 3)]
MOMENTS = [(DAYS, pa.timestamp("us", "UTC")), ([day.replace(tzinfo=None) for day in DAYS], pa.timestamp("ns"))]
DURATIONS = [([timedelta(seconds=90), timedelta(days=1)], pa.duration("us")), *integers(7, 60), *fractions(0.1, 2.5), *texts("1h", "5m")]
PAIRS = [{"app": "web"}, {"tier": "db"}, {"app": "api", "tier": "front"}]
LABELS = [
    (PAIRS, pa.struct({"app": pa.string(), "tier": pa.string()})),
    (PAIRS, pa.map_(pa.string(), pa.string())),
    ([["app=web"], ["app=api", "tier=db"]], pa.list_(pa.string())),
    *texts("app=web", "tier=db"),
]
# By header, the kinds of column to draw from. A kind is some values and their type in Arrow.
CPUS = integers(3, 4) + fractions(0.1, 1.5) + texts("500m", "2")
COMMON = {"name": NAMES, "gpu": integers(0, 1, 8), "gpu_model": texts("T4", "V100"), "labels": LABELS, "example.com/fpga": integers(1, 2)}
JOBS = COMMON | {
    "arrival": integers(4, 5, 7) + fractions(5.1, 9.25) + MOMENTS,
    "duration": DURATIONS,
    "cpu": CPUS,
    "memory": texts("1Gi", "512Mi"),
    "time_limit": DURATIONS,
    "namespace": texts("shop", "lab"),
    "owner": NAMES,
    "priority": integers(0, 5),
    "instances": integers(1, 3),
    "gang": [((True, False), pa.bool_()), *texts("true", "no")],
    "node_selector": LABELS,
}
NODES = COMMON | {
    "cpu": CPUS,
    "RAM (Gi)": integers(16, 24) + fractions(7.5, 8.25),
    "count": integers(1, 2),
    "zone": texts("a", "b") + integers(1, 2),
    "price": fractions(0.1, 0.38),
    "taints": texts("spot:NoSchedule", "db=1:NoExecute"),
}


@st.composite
def tables(draw, kinds, required, filled):
    """Draw (values, type) by header. The ``filled`` columns, whose empty cells are errors, are empty only in blank rows."""
    row_count = draw(st.integers(1, 5))
    blank_row = draw(st.integers(1, 10))
    table = {}
    for header in [*required, *draw(st.lists(st.sampled_from(sorted(kinds)), unique=True))]:
        choices, arrow_type = draw(st.sampled_from(kinds[header]))
        values = draw(st.lists(st.sampled_from(choices), min_size=row_count, max_size=row_count, unique=header == "name"))
        for row in range(row_count):
            if row == blank_row or (header not in filled and draw(st.booleans())):
                values[row] = None
        table[header] = (values, arrow_type)
    return table


def csv_cell(value):
    if isinstance(value, dict):
        value = map("=".join, value.items())
    return " ".join(value) if isinstance(value, list | map) else value


def write_csv(table, path):
    with path.open("w", newline="") as file:
        csv.writer(file).writerows([table, *zip(*(map(csv_cell, values) for values, _ in table.values()))])
    return path


def other_forms(table, folder):
    columns = {header: values for header, (values, _) in table.items()}
    rows = [dict(zip(columns, row)) for row in zip(*columns.values())]
    arrow = pa.table({header: pa.array(*column) for header, column in table.items()})
    pq.write_table(arrow, folder / "table.parquet", row_group_size=2)
    frame = arrow.to_pandas(types_mapper={pa.int64(): pd.Int64Dtype()}.get)  # floats would round the long ids
    return {
        "columns": columns,
        "rows": rows,
        "Arrow": arrow,
        "Arrow in chunks": pa.concat_tables([arrow[:1], arrow[1:]]),
        "a batch of Arrow": arrow.to_batches()[0],
        "columns of Arrow": dict(zip(columns, arrow.columns)),
        "Parquet": folder / "table.parquet",
        "pandas": frame,
        "columns of pandas": dict(frame.items()),
        "nullable pandas": frame.convert_dtypes(),
        "pandas on Arrow": arrow.to_pandas(types_mapper=pd.ArrowDtype),
        "polars": pl.from_arrow(arrow),
    }


def jobs_of(source):
    warnings = []
    trace = read_trace(source, warn=warnings.append)
    owners = [trace.owners[index] for index in trace.owner_J]
    return trace, owners, [re.sub(r"^\S+: ", "", warning) for warning in warnings]


def assert_same_in_every_form(read, table, folder):
    expected = read(write_csv(table, folder / "table.csv"))
    for form, source in other_forms(table, folder).items():
        note(form)
        assert read(source) == expected


@settings(max_examples=40)
@given(table=tables(JOBS, required=("arrival", "duration", "cpu"), filled=("arrival",)))
def test_jobs_are_the_same_in_every_form(table, tmp_path_factory):
    assert_same_in_every_form(jobs_of, table, tmp_path_factory.getbasetemp())


@settings(max_examples=40)
@given(table=tables(NODES, required=("cpu", "RAM (Gi)"), filled=("cpu", "RAM (Gi)")))
def test_nodes_are_the_same_in_every_form(table, tmp_path_factory):
    assert_same_in_every_form(make_nodes, table, tmp_path_factory.getbasetemp())


@pytest.mark.parametrize("duration_type", [pa.int64(), pa.float64()])
def test_integer_categories_with_a_null_in_a_table_of_numbers(duration_type, tmp_path):
    """The fast path for short tables takes such a DataFrame as one matrix."""
    owners = ([2**60 + 1, None], categories(pa.int64()))
    table = {"arrival": ([4, 5], pa.int64()), "duration": ([7, 60], duration_type), "cpu": ([1, 2], pa.int64()), "owner": owners}
    frame = pa.table({header: pa.array(*column) for header, column in table.items()}).to_pandas()
    assert jobs_of(frame) == jobs_of(write_csv(table, tmp_path / "table.csv"))


@pytest.mark.parametrize("start", ["", "# the lab's nodes\n\n"])
@pytest.mark.parametrize("line_end", ["\n", "\r\n"])
def test_a_nodes_file_may_have_single_spaces(tmp_path, start, line_end):
    path = tmp_path / "nodes.txt"
    path.write_bytes(f"{start}name cpu memory_gib\nsmall 4 8\nlarge 8 16\n".replace("\n", line_end).encode())
    assert [node["status"]["capacity"]["cpu"] for node in make_nodes(path)] == ["4", "8"]


def test_a_pandas_column_of_string_views_may_have_nulls():
    pd = pytest.importorskip("pandas")
    pa = pytest.importorskip("pyarrow")
    owners = pa.array(["ada", None], pa.string_view())
    table = pa.table({"arrival": [0, 1], "duration": [5, 5], "cpu": [1, 1], "owner": owners})
    for source in (table, table.to_pandas(types_mapper=pd.ArrowDtype)):
        assert replay(source, nodes=1).jobs["owner"] == ["ada", ""]
