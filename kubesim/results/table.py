"""A table of plain values, with exports to pandas, CSV and Parquet."""

import csv
import json
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from importlib import import_module
from itertools import islice
from pathlib import Path
from typing import Any, Self

PREVIEW_ROWS = 20
FORMULA_STARTS = ("=", "+", "-", "@", "\t", "\r")


def require(module: str, extra: str) -> Any:
    """Import an optional dependency; the ImportError names the extra that installs it."""
    try:
        return import_module(module)
    except ImportError as error:
        raise ImportError(f'{module} is not installed; run pip install ".[{extra}]" in the kubesim checkout') from error


@dataclass(frozen=True, repr=False)
class Table:
    """Named columns of equal length; None is a missing value.

    Examples:
        >>> table = Table({"name": ["a", "b"], "wait": [0.5, None]})
        >>> table["wait"], table[0], [row["name"] for row in table]
        ([0.5, None], {'name': 'a', 'wait': 0.5}, ['a', 'b'])
    """

    columns: dict[str, list[Any]]

    @classmethod
    def from_rows(cls, rows: Iterable[Mapping[str, Any]]) -> Self:
        """Build a table with every key of any row as a column."""
        rows = list(rows)
        return cls({name: [row.get(name) for row in rows] for name in dict.fromkeys(name for row in rows for name in row)})

    def __len__(self) -> int:
        return len(next(iter(self.columns.values()), ()))

    def __iter__(self) -> Iterator[dict[str, Any]]:
        return (dict(zip(self.columns, row)) for row in zip(*self.columns.values()))

    def __getitem__(self, key: str | int) -> Any:
        if not isinstance(key, str):
            return {name: values[key] for name, values in self.columns.items()}
        if key not in self.columns:
            raise KeyError(f"there is no column {key!r}; the columns are {', '.join(self.columns)}")
        return self.columns[key]

    def to_pandas(self) -> Any:
        """Return a ``pandas.DataFrame``. Needs the ``tables`` extra."""
        return require("pandas", "tables").DataFrame(self.columns)

    def to_csv(self, path: str | Path) -> None:
        """Write a UTF-8 CSV file. Text that a spreadsheet would run as a formula gets a leading apostrophe."""
        with Path(path).open("w", encoding="utf-8", newline="") as file:
            csv.writer(file).writerows(zip(*(map(_csv_cell, (name, *values)) for name, values in self.columns.items())))

    def to_parquet(self, path: str | Path) -> None:
        """Write a Parquet file. Needs the ``tables`` extra."""
        table = require("pyarrow", "tables").table(self.columns)
        require("pyarrow.parquet", "tables").write_table(table, Path(path))

    def _preview(self) -> list[list[str]]:
        rows = islice(zip(*self.columns.values()), PREVIEW_ROWS)
        return [["" if cell is None else str(round(cell, 6) if isinstance(cell, float) else cell) for cell in row] for row in rows]

    def __repr__(self) -> str:
        rows = [list(self.columns), *self._preview()]
        widths = [max(map(len, column)) for column in zip(*rows)]
        return "\n".join([*("  ".join(map(str.ljust, row, widths)).rstrip() for row in rows), f"[{len(self):,} rows]"])

    def _repr_html_(self) -> str:
        from kubesim.report.rendering import render

        return render("table.html", columns=list(self.columns), rows=self._preview(), row_count=len(self))


def _csv_cell(value: Any) -> Any:
    if isinstance(value, str):
        return f"'{value}" if value.lstrip(" ").startswith(FORMULA_STARTS) else value
    return json.dumps(value) if isinstance(value, list | dict) else value
