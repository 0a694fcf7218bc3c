"""Parse one JSON or YAML file of a cluster dump into documents.

A dump is usually a single List that is far larger than a manifest. To bound memory, its items are split off and yielded in batches, so that
the caller can deduplicate each batch before the next is parsed. What remains of the file is the same List with only its last items, and is
parsed by the general manifest loader, which is slower but reports errors well.

A file may have several top-level documents, which are called *parts* here. A *batch* is about 64 KiB of one part's items, and the *rest* is
that part without its batches.
"""

import io
import re
from collections.abc import Generator, Iterator
from typing import Any

import orjson

from kubesim._base.compression import chunks
from kubesim.api.plain import DEPTH_MAX
from kubesim.api.problems import ManifestError
from kubesim.api.reading.files import decode, parse_documents, text_blocks
from kubesim.api.reading.json_reader import JSON_CUT
from kubesim.snapshot.model import SnapshotError

BATCH_BYTES = 1 << 16
HEAD_BYTES = 4096
FAILED_SPLITS_MAX = 64  # stop looking for batches after this many consecutive cuts that did not parse
LOG_START = b"==== START logs for container "
LOG_END = b"==== END logs for container "
# An unquoted value that rapidyaml reads as a string and kubectl does not, such as ``yes`` or ``0644``. kubectl never writes one.
_MISREAD_SCALAR = (
    rb"(?=[yYnNoOTF~\d\[-])"  # rejects most values at once
    rb"(?:\[(?:[^]\n]*,)? *)?"  # it may be an item of a list in brackets
    rb"(?:[yYnN~]|yes|Yes|YES|no|No|NO|on|On|ON|off|Off|OFF|True|TRUE|False|FALSE|Null|NULL"
    rb"|-?(?:0[xX][\da-fA-F_]+|0[bBoO]?[\d_]+|\d+_[\d_]*))"
    rb"(?: +#| *[,\]}\r\n])"
)
# There are two patterns, since a search is several times faster if its first character is fixed.
_MISREAD_VALUES = (re.compile(b": +" + _MISREAD_SCALAR), re.compile(b"- +" + _MISREAD_SCALAR))
# Where a JSON List's items begin, as in `"items": [ {"apiVersion"`. The group is the first item up to its first key.
_JSON_ITEMS = re.compile(rb'"items": ?\[(\s*\{\s*"\w+")')
# The line "items:" of a YAML List. The group is the dash of the first item on the next line, with its indentation.
_YAML_ITEMS = re.compile(rb"^items:\n(?=( *- ))", re.MULTILINE)
# Where the items end: a line that starts with a top-level key, or with the "---" of the next document.
_YAML_END = re.compile(rb"\n(?:[^ \n#-]|---)")
# Text that looks like an anchor: "&name" after ": " or "- ".
_YAML_ANCHOR = re.compile(rb"&(?<=[:-] &)[\w-]+\s")
# The List's own kind and apiVersion, which are not indented.
_YAML_KIND = re.compile(rb"^kind: (\w*List)$", re.MULTILINE)
_YAML_VERSION = re.compile(rb"^apiVersion: (\S+)$", re.MULTILINE)


def documents(content: bytes, source: str) -> Iterator[Any]:
    """Yield the documents of a file; a long List comes as several. Raises ValueError that names the file."""
    content = _as_utf8(content, source)
    is_json = content[:HEAD_BYTES].lstrip().startswith((b"{", b"["))
    if is_json:
        parts = _split(content, b"\n}\n{", offset=3)  # the closing brace of one document, and the opening brace of the next
    else:
        content = content.replace(b"***HIDDEN***", b"___HIDDEN___")  # unquoted, this mask of support bundles would be a YAML alias
        parts = _split(content, b"\n---\n", offset=1)
    batches = _json_batches if is_json else _yaml_batches
    lines_before = 0  # the lines of the earlier parts, for an error message
    for part in parts:
        rest = yield from batches(part)  # that generator yields the batches, and returns the rest
        try:
            yield from (check_nesting(each, source) for each in _parse_whole(rest, source))
        except ManifestError as error:
            problem = error.problems[0]
            line = lines_before + _line_in_part(problem.line, part, rest)
            where = f"line {line}: " if problem.line else ""
            what = "the JSON is truncated or malformed" if is_json else problem.message
            raise SnapshotError(f"{source}: {where}{what}") from None
        is_whole_file = part is content
        if not is_whole_file:  # counting the lines of a single huge document would only cost time
            lines_before += part.count(b"\n")


def _as_utf8(content: bytes, source: str) -> bytes:
    """Return a file as UTF-8 with LF line ends, and without the logs of containers."""
    # A log may have any bytes, so it is removed before decoding. In a file of UTF-16 it can be found only afterwards.
    stored = io.BytesIO(_without_logs(content))
    converted = io.BytesIO()
    for block in text_blocks(chunks(stored), source, JSON_CUT):  # the whole text would take up to four times the memory
        converted.write(block.encode())
    return _without_logs(converted.getvalue())


def _line_in_part(line: int, part: bytes, rest: bytes) -> int:
    """Convert a line number in ``rest`` to one in ``part``. The lines that follow the key "items" move down by those of the batches."""
    items_line = rest.count(b"\n", 0, rest.find(b"items")) + 1  # the batches were removed right after this line
    if line <= items_line:
        return line
    return line + part.count(b"\n") - rest.count(b"\n")


def check_nesting(document: Any, source: str, depth: int = 0) -> Any:
    """Return ``document`` unchanged, or raise SnapshotError if Lists nest too deeply in it. The depth within objects is checked later."""
    if depth > DEPTH_MAX:
        raise SnapshotError(f"{source}: lists are nested too deeply; expected at most {DEPTH_MAX} levels")
    items = document.get("items") if isinstance(document, dict) else document
    if isinstance(items, list):
        for item in items:
            check_nesting(item, source, depth + 1)
    return document


def _parse_whole(content: bytes, source: str) -> list[Any]:
    try:
        return [orjson.loads(content)]
    except orjson.JSONDecodeError:
        found = parse_documents(decode(content, source), source)
    if any(key == "items" for document in found for _, key in document.duplicates):  # as `cat` of two YAML dumps gives
        raise SnapshotError(f'{source}: several lists follow one another; expected a line "---" between them')
    return [document.value for document in found]


def _split(content: bytes, boundary: bytes, offset: int) -> Iterator[bytes]:
    """Split ``content`` at each ``boundary``. The first ``offset`` bytes of the boundary stay with the preceding part."""
    start = 0
    while (end := content.find(boundary, start)) >= 0:
        yield content[start : end + offset]
        start = end + offset
    yield content[start:]


def _without_logs(content: bytes) -> bytes:
    """Remove the container logs that ``kubectl cluster-info dump`` prints between its lists when it has no output folder."""
    kept = []
    position = 0
    while (start := content.find(b"\n" + LOG_START, position)) >= 0 and (end := content.find(LOG_END, start)) >= 0:
        kept.append(content[position:start])
        line_end = content.find(b"\n", end)
        position = line_end if line_end >= 0 else len(content)
    return b"".join([*kept, content[position:]])


def _json_batches(content: bytes) -> Generator[Any, None, bytes]:
    """Yield a JSON List's items as smaller Lists, and return the remaining bytes.

    The list is split wherever the opening text of its first item recurs. A split inside an item does not parse, and is skipped.
    """
    found = _JSON_ITEMS.search(content, 0, HEAD_BYTES)
    if found is None:
        return content
    before_items = content[: found.start(1)]
    header = _json_or_none(before_items + b"]}")  # the List's fields up to "items", parsed with no items
    if header is None:
        return content
    item_opening = found[1]  # the first item's brace and first key, with their indentation
    separator = re.compile(b", ?" + re.escape(item_opening))
    position = len(before_items)  # of the first item that has not been yielded
    search_from = position + BATCH_BYTES
    failed_splits = 0
    while failed_splits < FAILED_SPLITS_MAX and (cut := separator.search(content, search_from)):
        items = _json_or_none(b"[%b]" % content[position : cut.start()])
        if items is None:
            search_from = cut.end()
            failed_splits += 1
            continue
        if "kind" not in header and "kind" not in items[0]:
            break  # the kind comes only after the items, so a batch would not know it
        yield {"kind": "List", **header, "items": items}
        position = cut.start() + 1  # after the comma
        search_from = position + BATCH_BYTES
        failed_splits = 0
    return before_items + content[position:]


def _json_or_none(text: bytes | str) -> Any:
    try:
        return orjson.loads(text)
    except orjson.JSONDecodeError:
        return None


def _yaml_batches(content: bytes) -> Generator[Any, None, bytes]:
    """Yield a YAML List's items as smaller Lists, and return the remaining bytes. Each item starts with a dash in the same column."""
    found = _YAML_ITEMS.search(content, 0, HEAD_BYTES)
    if found is None or len(content) < BATCH_BYTES:
        return content
    position = found.end()  # of the first item that has not been yielded
    after = _YAML_END.search(content, position)
    end = len(content) if after is None else after.start()
    envelope = content[:position] + content[end : end + HEAD_BYTES]  # the List's own fields, before and after the items
    kind = _YAML_KIND.search(envelope)
    version = _YAML_VERSION.search(envelope)
    header = {"kind": kind[1].decode() if kind else "List", "apiVersion": version[1].decode() if version else "v1"}
    item_dash = found[1]  # with its indentation
    while (line_end := content.find(b"\n" + item_dash, position + BATCH_BYTES, end)) >= 0:
        next_item = line_end + 1
        items = _yaml_items(content[position:next_item])
        if not items:
            break
        yield {**header, "items": items}
        position = next_item
    return content[: found.end()] + content[position:]


def _yaml_items(batch: bytes) -> Any:
    """Parse a batch with rapidyaml, which is many times faster than the general loader.

    Return None if the batch has errors, or defines anchors that later batches may use.
    """
    import ryml  # type: ignore[import-untyped]

    try:
        tree = ryml.parse_in_arena(batch)
        if _YAML_ANCHOR.search(batch) and any(tree.has_anchor(node) for node in range(tree.size())):
            return None
        text = ryml.emit_json(tree)
        # Fall back to the general loader where rapidyaml's JSON is wrong: some scalars, inf, nan, unescaped control characters.
        is_faithful = not any(each.search(batch) for each in _MISREAD_VALUES) and '.inf"' not in text and '.nan"' not in text
        items = _json_or_none(text) if is_faithful else None
        return items or _parse_whole(batch, "")[0]
    except ryml.ExceptionBasic, ValueError:
        return None
