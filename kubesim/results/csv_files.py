"""Write the columns of a results ``Table`` as CSV, a few thousand rows at a time.

For speed, cells are formatted by column, and the compiled ``join_rows`` interleaves them. It takes a column either as a list of cell
texts, or as a JSON array of numbers. For example, ``b"[1.5,null]"`` and ``["a", "b"]`` become the rows ``1.5,a`` and ``,b``.

A ``Column`` is a list, a numpy array, or ``DictEncoded``: its distinct ``values``, and ``codes`` with an index into those for each row.
"""

import json
from collections.abc import Callable, Mapping
from typing import IO, Any

import numpy as np
import orjson

from kubesim._core.tables.csv_rows import cell_texts, join_rows
from kubesim.results.columns import Column, DictEncoded, object_array

# A spreadsheet may run a cell that starts with one of these. The last four are the full-width forms of the first four.
FORMULA_STARTS = ("=", "+", "-", "@", "\t", "\r", "\uff1d", "\uff0b", "\uff0d", "\uff20")
CellReader = Callable[[slice], bytes | list[str]]  # returns some rows of a column, as ``join_rows`` takes them


def write_csv(file: IO[bytes], columns: Mapping[str, Column], rows_at_once: int) -> None:
    if not columns:
        return
    file.write(",".join(map(cell_text, columns)).encode() + b"\r\n")
    row_count = min(len(each.codes if isinstance(each, DictEncoded) else each) for each in columns.values())
    readers = list(map(_cell_reader, columns.values()))
    for start in range(0, row_count, rows_at_once):
        stop = min(start + rows_at_once, row_count)
        cells = [read(slice(start, stop)) for read in readers]
        file.write(join_rows(cells, stop - start))


def _cell_reader(column: Column) -> CellReader:
    """Return a function that formats a slice of a column. ``cell_texts(values, cell_text)`` is a faster ``map`` of ``cell_text``."""
    if isinstance(column, DictEncoded):
        # Each distinct value is converted once. The code -1 selects the last text, which is that of a missing value.
        texts = object_array([*cell_texts(column.values, cell_text), ""])
        return lambda rows: texts[column.codes[rows]].tolist()
    if isinstance(column, np.ndarray) and column.dtype.kind == "b":  # booleans
        return _cell_reader(DictEncoded(column.astype(np.int8), [False, True]))
    if isinstance(column, np.ndarray) and column.dtype.kind in "if":  # integers or floats
        # orjson formats numbers fastest.
        return lambda rows: orjson.dumps(np.ascontiguousarray(column[rows]), option=orjson.OPT_SERIALIZE_NUMPY)
    return lambda rows: cell_texts(column[rows], cell_text)


def cell_text(value: Any) -> str:
    """Return one cell. Text that a spreadsheet would run as a formula gets a leading apostrophe."""
    if isinstance(value, str):
        text = f"'{value}" if value.lstrip(" ").startswith(FORMULA_STARTS) else value
    elif value is None:
        text = ""
    else:
        text = json.dumps(value) if isinstance(value, list | dict) else str(value)
    if "," in text or '"' in text or "\n" in text or "\r" in text:
        text = '"' + text.replace('"', '""') + '"'
    return text
