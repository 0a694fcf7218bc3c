"""Read the tables of an SQLite database."""

import weakref
from collections.abc import Iterator
from contextlib import closing
from itertools import chain
from pathlib import Path
from typing import Any

from kubesim.workload.traces.tables.grid import Grid, from_memory, in_pieces

SQLITE = b"SQLite format 3\0"  # the magic bytes at the start of a file
ROWS_PER_FETCH = 4096
# The quoted name of each table, and the names of its columns with a line end between them. Unlike table_info, table_xinfo lists
# the generated columns too.
_TABLES = """
    SELECT printf('"%w"', tables.name), (SELECT group_concat(name, char(10)) FROM pragma_table_xinfo(tables.name))
    FROM sqlite_master AS tables WHERE type = 'table' AND rootpage > 0 AND name NOT GLOB 'sqlite_*' """


class Database:
    """A database file. If it is read as one table, that is the table with the most rows.

    Attributes:
        columns: The names of the columns of each table, by the table's name as SQL quotes it.
        largest: The name of the table with the most rows.
        header: The names of the columns of that table.
    """

    def __init__(self, path: Path, name: str) -> None:
        self._uri = self._uri_of(path.resolve())
        self._name = name
        self.columns = {table: names.split("\n") for rows in self.select(_TABLES) for table, names in rows}
        if not self.columns:
            raise ValueError(f"{name}: the database is empty; expected a table")
        self.largest = max(self.columns, key=lambda table: list(self.select(f"SELECT count(*) FROM {table}")))
        self.header = self.columns[self.largest]

    def _uri_of(self, path: Path) -> str:
        """Return a URI under which SQLite reads all committed rows, and leaves no new file beside the database."""
        journals = [each for each in (Path(f"{path}-wal"), Path(f"{path}-journal")) if each.exists()]
        if not journals:
            return f"{path.as_uri()}?immutable=1"  # this takes no lock, and would ignore a journal
        if Path(f"{path}-shm").exists():  # its program has it open, and shares the index of the write-ahead log
            return f"{path.as_uri()}?mode=ro"
        import shutil
        import tempfile

        # Applying a journal writes to the database, so it is done in a copy.
        folder = tempfile.mkdtemp()
        weakref.finalize(self, shutil.rmtree, folder, ignore_errors=True)
        for each in (path, *journals):
            shutil.copyfile(each, Path(folder, each.name))
        return Path(folder, path.name).as_uri()

    def select(self, query: str) -> Iterator[list[Any]]:
        """Yield the rows that a query returns, some at a time."""
        import sqlite3

        try:
            with closing(sqlite3.connect(self._uri, uri=True)) as connection:
                cursor = connection.execute(query)
                while rows := cursor.fetchmany(ROWS_PER_FETCH):
                    yield rows
        except sqlite3.Error as error:
            raise ValueError(f"{self._name}: the database is cut off or damaged: {error}") from None

    def grids(self, piece_rows: int) -> Iterator[Grid]:
        """Yield the largest table, or its pieces."""
        for piece in in_pieces(self.select(f"SELECT * FROM {self.largest}"), len, piece_rows, self._name):
            columns = zip(*chain(*piece.chunks))
            yield from_memory(dict(zip(self.header, columns)), self._name, piece)
