"""The compiled CSV writer against a reference that formats each cell on its own, and the shared columns of the archive."""

import io

import numpy as np
import orjson
import pytest
from hypothesis import given
from hypothesis import strategies as st

from kubesim import replay
from kubesim._core.tables.csv_rows import join_rows
from kubesim.results import Results, Table, archive
from kubesim.results.columns import DictEncoded, as_list
from kubesim.results.csv_files import cell_text, write_csv

TEXTS = st.none() | st.text(' =+-@\t\r\n",]an\0é😀', max_size=4)
CELLS_AND_BUILDERS = [
    (st.floats(), lambda cells: np.array(cells, float)),
    (st.integers(-(2**63), 2**63 - 1), lambda cells: np.array(cells, np.int64)[::-1]),
    (st.booleans(), lambda cells: np.array(cells, bool)),
    (TEXTS, DictEncoded.of),
    (TEXTS | st.floats() | st.booleans() | st.binary(max_size=2) | st.lists(st.integers(), max_size=2), list),
]


def columns_of(row_count):
    kinds = [st.lists(cells, min_size=row_count, max_size=row_count).map(build) for cells, build in CELLS_AND_BUILDERS]
    return st.dictionaries(st.sampled_from("abcd"), st.one_of(kinds), min_size=1)


def plain_cells(column):
    if isinstance(column, np.ndarray) and column.dtype.kind in "if":
        return [orjson.dumps(number).decode().replace("null", "") for number in column.tolist()]
    return list(map(cell_text, as_list(column)))


@pytest.mark.slow
@given(st.integers(0, 5).flatmap(columns_of), st.integers(1, 4))
def test_the_file_equals_that_of_the_reference(columns, rows_at_once):
    file = io.BytesIO()
    write_csv(file, columns, rows_at_once)
    rows = [list(columns), *zip(*map(plain_cells, columns.values()))]
    assert file.getvalue().decode() == "".join((",".join(row) or '""') + "\r\n" for row in rows)


@pytest.mark.parametrize("column", [b"[1]", b"[1,2", b"]", b"", ["a"], None])
def test_a_short_column_is_refused(column):
    with pytest.raises(ValueError, match="a column"):
        join_rows([column], 2)


def test_saved_columns_with_equal_bytes_keep_their_types(tmp_path):
    table = Table({"a": np.zeros(3), "b": np.zeros(3, np.int64), "c": np.zeros(3), "d": DictEncoded(np.zeros(3, np.int64), ["x"])})
    archive.write(tmp_path / "tables.zip", {"pods": table})
    assert repr(archive.read(tmp_path / "tables.zip")["pods"][0]) == "{'a': 0.0, 'b': 0, 'c': 0.0, 'd': 'x'}"


def test_saved_columns_that_differ_in_one_value_stay_different(tmp_path):
    table = Table({"a": np.array([1, 2, 3]), "b": np.array([1, 2, 4]), "c": np.array([1, 2, 3])})
    archive.write(tmp_path / "tables.zip", {"pods": table})
    assert archive.read(tmp_path / "tables.zip")["pods"] == table


@pytest.mark.parametrize("sign", "\uff1d\uff0b\uff0d\uff20")
def test_a_full_width_formula_is_guarded_in_csv_and_loaded_unchanged(tmp_path, sign):
    owner = f"{sign}1+1"
    replay({"arrival": [0], "duration": [5], "cpu": [1], "owner": [owner]}, nodes=1).save(tmp_path / "run")
    assert f",'{owner}," in (tmp_path / "run/jobs.csv").read_text(encoding="utf-8")
    assert Results.load(tmp_path / "run").jobs["owner"] == [owner]
