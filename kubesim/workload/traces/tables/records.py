"""``Records``: a table whose rows name their own cells, so that it has no header line. Its text is JSON, or lines of ``key=value``."""

import csv
import json
import re
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager
from functools import cached_property
from itertools import islice
from typing import Any

from kubesim.api.streams import JSON_CUT, JsonReader
from kubesim.workload.traces.tables.delimited import text_lines
from kubesim.workload.traces.tables.grid import Grid, Piece, from_memory

Record = tuple[int, dict[str, Any]]  # the line on which a row begins, and its cells by key
KEYS_MAX = 1000  # each becomes a column, with a cell in every row
SAMPLE_ROWS = 50  # how many rows are searched for nested objects
_JSON_ROWS = re.compile(r'\s*(\[\s*\{|\{\s*".*\}\s*\n\s*\{)')  # either "[{", or a line from "{" to "}" that is followed by another "{"
# The start of a JSON object that wraps its rows, as in {"name": "x", "jobs": [{... The lookahead rules out the workloads of the Batsim
# simulator, which have "jobs" too, but also a key "profile", "profiles" or "nb_res". The group is the key of the rows.
_WRAPPED_ROWS = re.compile(
    r'(?s)\s*\{(?!.*"(?:profiles?|nb_res)"\s*:)[^[{]*"(jobs|tasks|pods|data|rows|records|builds|\w*runs)"\s*:\s*\[\s*\{'
)
# A line with at least five pairs key=value, as Slurm's jobcomp.log has, and the start of another. The group is what separates the pairs.
_PAIRS = re.compile(r"\w+=[^\s,]*([ ,])(?:[^=\n]*=){4}.*\n\w+=")
_TABLE_ROWS = re.compile(r"(?:\n[^=\n,;\t|]*+[,;\t|][^=\n]*+){2}(?:\n|$)")  # two lines of cells without any pair


class Records:
    """A text that may have records. Methods raise ValueError, with the file's ``name`` and the line, if it is malformed.

    ``start`` is the start of the text. ``blocks(character)`` yields all of it, in blocks that end with a line or with that character.

    Attributes:
        has_rows: Whether the text is a JSON array of objects, has an object or pairs on each line, or wraps its rows in a list.
        is_json_object: Whether the text is one JSON object of another kind.
    """

    def __init__(self, name: str, start: str, blocks: Callable[[str], Iterator[str]]) -> None:
        self._name = name
        self._blocks = blocks
        self._wrapper = _WRAPPED_ROWS.match(start)
        self._pairs = _PAIRS.match(start)
        if self._pairs and _TABLE_ROWS.search(start):  # the pairs are only a title
            self._pairs = None
        self.has_rows = bool(_JSON_ROWS.match(start) or self._wrapper or self._pairs)
        self.is_json_object = bool(re.match(r'\s*\{\s*"', start)) and not self.has_rows

    def rows(self) -> Iterator[Record]:
        """Yield the records. Each JSON value outside an array counts as one."""
        if self._wrapper:
            return self.wrapped_rows(self._wrapper[1], other_members={})
        return self._rows_of_pairs(self._pairs[1]) if self._pairs else self._json_rows()

    def wrapped_rows(self, rows_key: str, other_members: dict[str, Any]) -> Iterator[Record]:
        """Yield the items of the list ``rows_key`` in a JSON object. Its other members are put into ``other_members``."""
        with self._json_reader() as reader:
            for _ in reader.elements():  # once for each member of the object
                key = str(reader.value())
                reader.take(":")
                if reader.peek() == "[" and key == rows_key:
                    yield from (self._next_row(line, reader) for line in reader.elements())
                else:
                    other_members[key] = reader.value()
            if reader.peek():
                raise ValueError(f"{self._name}:{reader.line}: there is more text after the workload; expected one JSON object")

    def _json_rows(self) -> Iterator[Record]:
        with self._json_reader() as reader:
            while first_character := reader.peek():
                # An array has a row for each element, and any other value is one row. ``line`` is the number of the line where it begins.
                for line in reader.elements() if first_character == "[" else [reader.line]:
                    yield self._next_row(line, reader)

    @contextmanager
    def _json_reader(self) -> Iterator[JsonReader]:
        """Read the text as JSON from its start."""
        reader = JsonReader(self._blocks(JSON_CUT))
        try:
            yield reader
        except json.JSONDecodeError as error:
            cause = error.msg.removesuffix(" at").removesuffix(" starting")  # the position would follow
            raise ValueError(f"{self._name}:{error.lineno}: {cause}; expected complete JSON") from None
        except RecursionError:
            raise ValueError(f"{self._name}:{reader.line}: the JSON is nested too deeply") from None

    def _next_row(self, line: int, reader: JsonReader) -> Record:
        """Read the next value, which must be an object."""
        row = reader.value()
        if not isinstance(row, dict):
            raise ValueError(f"{self._name}:{line}: {row!r:.80} is no row; expected a JSON object")
        return line, row

    def _rows_of_pairs(self, separator: str) -> Iterator[Record]:
        """Yield each line that is not blank. A pair may be in quotes, as a cell of CSV may."""
        reader = csv.reader(text_lines(self._blocks("\n")), delimiter=separator, skipinitialspace=True, strict=True)
        try:
            for cells in filter(any, reader):
                row: dict[str, list[str]] = {}
                if "=" not in cells[0]:
                    raise csv.Error(f"{cells[0]!r:.80} has no key")
                for cell in cells:
                    if "=" in cell:
                        key, value = cell.split("=", 1)
                        row[key] = [value]
                    else:  # the value goes on, as a time of day follows a date
                        row[key].append(cell)
                yield reader.line_num, {key: separator.join(words) for key, words in row.items()}
        except csv.Error as error:
            raise ValueError(f"{self._name}:{reader.line_num}: {error}; expected pairs key=value") from None

    @cached_property
    def header(self) -> list[str]:
        """The keys of all rows. Finding them takes a pass over the file, since any row may bring a new one."""
        keys: dict[str, object] = {}
        for line, row in self.rows():
            keys |= row
            if len(keys) > KEYS_MAX:
                raise ValueError(f"{self._name}:{line}: the rows have too many different keys; expected at most {KEYS_MAX:,}")
        return list(keys)

    def grids(self, pieces: Iterator[Piece], known: Collection[str]) -> Iterator[Grid]:
        """Yield a grid for each piece (some consecutive records), with a column for each key, and for each of ``_inner_keys``."""
        inner_keys = self._inner_keys(known)
        for piece in pieces:
            columns = {key: [row.get(key) for _, row in piece.chunks] for key in self.header}
            for title, (key, inner) in inner_keys.items():
                columns[title] = [value.get(inner) if isinstance(value, dict) else None for value in columns[key]]
            yield from_memory(columns, self._name, piece)

    def _inner_keys(self, known: Collection[str]) -> dict[str, tuple[str, str]]:
        """Return a title, such as "time.start", for each plain member of the objects in the first rows, with its outer and inner key.

        Objects in a ``known`` column, such as labels, stay whole. A title with a slash would pass for an extended resource.
        """
        inner_keys: dict[str, tuple[str, str]] = {}
        for _, row in islice(self.rows(), SAMPLE_ROWS):
            for key, value in row.items():
                if isinstance(value, dict) and key not in known:
                    plain = [inner for inner, member in value.items() if "/" not in inner and not isinstance(member, dict)]
                    inner_keys |= {f"{key}.{inner}": (key, inner) for inner in plain}
        return dict(islice(inner_keys.items(), KEYS_MAX))
