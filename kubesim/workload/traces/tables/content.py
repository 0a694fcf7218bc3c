"""``Content``: the first stage of reading a table, such as a trace of jobs.

It loads and decompresses a file, a folder of numbered part files, or a table in memory. The reader of each trace format then inspects the
content to recognise its format, and splits it into a ``Grid`` (a header and columns of unparsed cells).
"""

import io
import re
import sys
import zlib
from collections.abc import Collection, Iterator, Sequence
from contextlib import contextmanager
from functools import cached_property, lru_cache
from importlib import import_module
from itertools import islice, pairwise
from pathlib import Path
from typing import IO, Any

import orjson

from kubesim import compression
from kubesim.api.files import STDIN, decode, source_name
from kubesim.extras import advice
from kubesim.workload.traces.csv_rows import ROWS_MAX, Source
from kubesim.workload.traces.tables.cells import JOINER
from kubesim.workload.traces.tables.grid import Grid, from_memory, split_csv, text_lines

BYTES_MAX = 2 << 30
HEAD_CHARACTERS = 1 << 16
SEPARATORS = ",;\t|"
TITLE_LINES_MAX = 50  # how many lines are searched for the header, since titles may precede it
ZIP, PARQUET, SQLITE = b"PK\x03\x04", b"PAR1", b"SQLite format 3\0"  # the magic bytes at the start of each file type
DAMAGED = "the compressed data is cut off or damaged"
_PARQUET_PART = re.compile(r"(part[-._].*|[0-9a-f]{32}-\d+)\.parquet")
_PART = re.compile(r"part-\d+-of-\d+\.csv")


@lru_cache(maxsize=1024)
def header_key(header: str) -> str:
    """Normalise a header for comparison, by removing its case and punctuation."""
    return re.sub(r"[\W_]+", "", header.lower())


class Content:
    """The loaded data of one source. Methods and properties raise ValueError, with the source's name, if the data is malformed.

    Attributes:
        name: The source's name, for messages.
        raw: The decompressed bytes of a file. They are released once ``text`` has been read.
        table: The columns, if the source is not text but a Parquet file or a table in memory. Also set for a JSON list of rows.
    """

    def __init__(self, source: Source) -> None:
        is_file = isinstance(source, str | Path)
        self.name = source_name(source) if isinstance(source, str | Path) else "<rows>"
        files = parquet_files(Path(source).expanduser()) if isinstance(source, str | Path) and source != STDIN else []
        self.raw = _load(source, self.name) if isinstance(source, str | Path) and not files else b""
        self.table: Grid | None = None if is_file else from_memory(source)
        if files or self.raw.startswith(PARQUET):
            self.table = _parquet(files or self.raw, self.name)
        self.is_text = self.table is None and not self.raw.startswith(SQLITE)

    @cached_property
    def text(self) -> str:
        """The decoded text, with LF line endings; empty if the source is not text."""
        if not self.is_text:
            return ""
        text = decode(self.raw, self.name).replace(JOINER, "\ufffd")  # JOINER (NUL) is reserved as the separator of stored cells
        self.raw = b""
        # Allow 10% more lines than rows, since not every line is a row. The length test only avoids counting in short texts.
        if len(text) > ROWS_MAX and text.count("\n") > ROWS_MAX + ROWS_MAX // 10:
            raise ValueError(f"{self.name}: the file is too long; expected at most {ROWS_MAX:,} rows")
        return text

    @cached_property
    def head(self) -> list[str]:
        """The first lines of the text, up to ``TITLE_LINES_MAX``."""
        return [line.rstrip("\n") for line in islice(text_lines(self.text[:HEAD_CHARACTERS]), TITLE_LINES_MAX)]

    @cached_property
    def json(self) -> Any:
        """The parsed JSON, a list of the values of a JSON Lines file, or None if the text is not JSON."""
        if not re.match(r'\s*(\{\s*"|\[\s*\{)', self.text):
            return None
        try:
            if len(self.head) > 1 and all(line.startswith("{") and line.rstrip().endswith("}") for line in self.head[:2]):
                # JSON Lines: put commas between the lines, and parse them as one array.
                return orjson.loads("[" + re.sub(r"\}(?=[ \t]*\n\s*\{)", "},", self.text) + "]")
            return orjson.loads(self.text)
        except orjson.JSONDecodeError as error:
            raise ValueError(f"{self.name}:{error.lineno}: {error.msg}; expected complete JSON") from None

    @cached_property
    def _header_candidates(self) -> dict[tuple[int, str], set[str]]:
        """For each (line index, separator) in ``head``, the normalised column names if that line were the header."""
        if self.table is None and isinstance(self.json, list):
            self.table = from_memory(self.json, self.name)
        if self.table is not None:
            return {(0, ","): set(map(header_key, self.table.header))}
        # A comma is tried even if the line has none, so that a header with a single column is found.
        splits = ((index, each, line) for index, line in enumerate(self.head) for each in SEPARATORS if each in line or each == ",")
        return {(index, separator): set(map(header_key, line.split(separator, maxsplit=1000))) for index, separator, line in splits}

    def has_columns(self, *headers: str) -> bool:
        """Return whether any of the first lines is a header with all these columns."""
        keys = set(map(header_key, headers))
        return any(keys <= found for found in self._header_candidates.values())

    def find_header(self, known: Collection[str]) -> tuple[int, str]:
        """Return the index and the separator of the line in ``head`` that has the most of the ``known`` column names."""
        keys = set(map(header_key, known))
        return max(self._header_candidates, key=lambda each: len(keys & self._header_candidates[each]), default=(0, ","))

    def grid(self, known: Collection[str]) -> Grid:
        """Return the table whose header is the line that has the most of the ``known`` column names."""
        skipped, separator = self.find_header(known)
        return self.table or split_csv(self.text, self.name, separator, skipped)

    def first_row(self) -> tuple[str, list[str]]:
        """Return the separator and the cells of the first line with several cells."""
        line = next((line for line in self.head if not line.startswith("#") and any(each in line for each in SEPARATORS)), "")
        separator = max(SEPARATORS, key=line.count)
        return separator, [cell.strip(' "') for cell in line.split(separator)]

    def headless_grid(self, header: Sequence[str]) -> Grid:
        """Return the table of a file that has no header line, with ``header`` as its column names."""
        separator, _ = self.first_row()
        return split_csv(self.text, self.name, separator, lines_before=0, header=header)


def parts(folder: Path) -> list[Path]:
    """Return the files such as ``part-00003-of-00500.csv.gz`` in a folder, in order."""
    return sorted(each for each in folder.iterdir() if _PART.match(each.name))


def parquet_files(folder: Path) -> list[Path]:
    """Return the files of a Parquet data set, as Spark, Dask and pyarrow write it, in order; none for any other path."""
    try:
        entries = [each for each in folder.iterdir() if not each.name.startswith((".", "_"))]
    except (OSError, ValueError):
        return []
    if folder.suffix != ".parquet" and not all(_PARQUET_PART.fullmatch(each.name) or _is_partition(each) for each in entries):
        return []
    files = (each for each in folder.rglob("*") if each.is_file())
    visible = [each for each in files if not any(part.startswith((".", "_")) for part in each.relative_to(folder).parts)]
    # Pad the numbers in the paths with zeros, so that part-2 sorts before part-10.
    return sorted(visible, key=lambda each: re.sub(r"\d+", lambda digits: digits[0].zfill(20), str(each)))


def _is_partition(path: Path) -> bool:
    """Whether a path is a Hive-style partition folder of a Parquet data set, such as ``day=3``."""
    return "=" in path.name and path.is_dir() and any(path.rglob("*.parquet"))


def _load(path: str | Path, name: str) -> bytes:
    """The unpacked bytes of a file, or of the parts in a folder one after the other."""
    files = parts(folder) if path != STDIN and (folder := Path(path).expanduser()).is_dir() else []
    if not files:
        return _unpacked(_read(path), name)
    for before, file in pairwise(files):
        if int(file.name.split("-")[1]) != int(before.name.split("-")[1]) + 1:
            raise ValueError(f"{name}: {file.name} follows {before.name}; expected consecutive parts, each once")
    joined, line_count = io.BytesIO(), 0
    for file in files:
        raw = _unpacked(_read(file), str(file))
        joined.write(raw if raw.endswith(b"\n") else raw + b"\n")
        line_count += raw.count(b"\n")
        if line_count > ROWS_MAX or joined.tell() > BYTES_MAX:
            raise ValueError(f"{name}: {file.name} brings the parts above {ROWS_MAX:,} rows or {BYTES_MAX >> 30} GiB; expected fewer parts")
    return joined.getvalue()


def _read(path: str | Path) -> bytes:
    try:
        if path == STDIN:
            return _read_limited(sys.stdin.buffer, "<stdin>") if hasattr(sys.stdin, "buffer") else sys.stdin.read().encode()
        with Path(path).expanduser().open("rb") as file:
            return _read_limited(file, str(path))
    except OSError as error:
        raise ValueError(f"{source_name(path)}: cannot be read: {error.strerror}") from None


def _read_limited(file: Any, name: str) -> bytes:
    """Read and decompress a file. Raises ValueError if it is damaged or exceeds ``BYTES_MAX``."""
    content = io.BytesIO()
    try:
        for chunk in compression.chunks(file):
            content.write(chunk)
            if content.tell() > BYTES_MAX:
                raise ValueError(f"{name}: the file is too large; expected at most {BYTES_MAX >> 30} GiB, uncompressed")
    except compression.Unreadable as error:
        line = content.getvalue().count(b"\n") + 1
        raise ValueError(f"{name}:{line}: {DAMAGED}: {error.__cause__}" if error.__cause__ else f"{name}: {error}") from None
    return content.getvalue()


def _unpacked(raw: bytes, name: str) -> bytes:
    """If ``raw`` is a ZIP or tar archive, return the content of its only file. Otherwise return it unchanged."""
    for _ in range(2):  # archives may be nested once, such as a .tar.gz in a ZIP file
        if not raw.startswith(ZIP) and raw[257:262] != b"ustar":  # "ustar" at offset 257 marks a tar archive
            break
        import lzma
        import tarfile
        import zipfile

        try:
            with _open_only_member(raw, name) as file:
                raw = _read_limited(file, name)
        except (OSError, EOFError, RuntimeError, zlib.error, lzma.LZMAError, tarfile.TarError, zipfile.BadZipFile) as error:
            raise ValueError(f"{name}:1: {DAMAGED}: {error}") from None
    return raw


@contextmanager
def _open_only_member(raw: bytes, name: str) -> Iterator[IO[bytes]]:
    import tarfile
    import zipfile

    if raw.startswith(ZIP):
        with zipfile.ZipFile(io.BytesIO(raw)) as archive:
            yield archive.open(_only_member([each.filename for each in archive.infolist() if not each.is_dir()], name))
    else:
        with tarfile.open(fileobj=io.BytesIO(raw)) as tar:
            yield tar.extractfile(_only_member([each.name for each in tar if each.isfile()], name)) or io.BytesIO()


def _only_member(members: Sequence[str], name: str) -> str:
    """Return the name of an archive's only data file, ignoring hidden files, READMEs and licences. Raises ValueError otherwise."""
    if "[Content_Types].xml" in members or "mimetype" in members:
        raise ValueError(f"{name}: this is a spreadsheet's workbook; expected CSV, as which it can be saved")
    members = [each for each in members if not re.search(r"(?i)(^|/)(\.[^/]|__MACOSX|readme|licen[sc]e)", each)]
    if len(members) != 1:
        raise ValueError(f"{name}: the archive holds {len(members)} files ({', '.join(members):.200}); expected one, so unpack it")
    return members[0]


def _import_arrow(module: str, name: str) -> Any:
    try:
        return import_module(module)
    except ImportError:
        raise ValueError(f"{name}: this file needs pyarrow; {advice('tables')}") from None


def _parquet(source: bytes | list[Path], name: str) -> Grid:
    arrow = _import_arrow("pyarrow", name)
    try:
        if isinstance(source, bytes):
            file = _import_arrow("pyarrow.parquet", name).ParquetFile(arrow.BufferReader(source))
            count, read = file.metadata.num_rows, file.read
        else:
            folders = {"partitioning": "hive", "partition_base_dir": str(Path(name).expanduser())}
            dataset = _import_arrow("pyarrow.dataset", name).dataset(list(map(str, source)), format="parquet", **folders)
            count, read = dataset.count_rows(), dataset.to_table
        if count > ROWS_MAX:
            raise ValueError(f"{name}: there are {count:,} rows; expected 1 to {ROWS_MAX:,}")
        table = read(use_threads=False)
    except (arrow.ArrowException, OSError) as error:
        raise ValueError(f"{name}: the Parquet file is cut off or damaged: {error}") from None
    # Drop the index columns that pandas and Dask add.
    return from_memory(table.drop([each for each in table.column_names if each.startswith(("__index_level_", "__null_dask_index"))]), name)
