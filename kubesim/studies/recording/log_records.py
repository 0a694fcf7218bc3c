"""Split a log into its JSON values, a block of text at a time.

The values may be one per line, be indented over many lines, follow a timestamp, or be the items of one long list, as in
``{"events": [A, B], "nextToken": "x"}``. Such a list may not fit into memory, so it is not parsed as a whole. Its opening is skipped, its
items are read as separate values, and its commas, brackets and other fields count as separators between them.
"""

import json
import re
from collections.abc import Iterable, Iterator

from kubesim.api.reading.json_reader import JsonReader
from kubesim.studies.recording.exports import LIST_FIELDS

VALUE_CHARACTERS_MAX = 32 << 20  # of an indented value; etcd stores no object above 1.5 MiB
# What CloudWatch puts before an event: its time, and optionally the name of its log stream, as in "2026-01-01T10:00:00Z audit-1 ".
_LINE_PREFIX = r"\d{4}-\d\d-\d\dT\S+ (?:[\w.-]+ )?"
# Another field of the object around a list, such as `"nextToken": "x"`. Its value is a string, a word or {}, or a further list begins.
_OTHER_FIELD = r'"\w+"\s*:\s*(?:"[^"\n]*"|\w+|\{\}|(?=\[))'
# Whatever may stand between two values: white space, commas, brackets, closing braces, and the two patterns above.
_SEPARATORS = re.compile(rf"(?:[\s,\[\]}}]+|{_LINE_PREFIX}|{_OTHER_FIELD})*")
# The start of an object up to the bracket of its list, as in `{"kind": "EventList", "metadata": {}, "items": [`.
_LIST_OPENING = re.compile(rf'\{{(?:[^{{}}]|\{{\}}){{0,4096}}?"(?:{"|".join(LIST_FIELDS)})"\s*:\s*\[')
# Text that is not JSON, up to the next line that begins a value, or up to the next audit Event in the same line. An apiserver that
# restarts appends its next event to the line that was cut.
_MALFORMED = re.compile(rf'(?s).+?(?=\n *(?:{_LINE_PREFIX})?\{{|\{{"kind":"Event"|\Z)')


def _number(text: str) -> float:
    """Cloud Logging's exports write 3 as 3.0."""
    number = float(text)
    return int(number) if number.is_integer() else number


_DECODER = json.JSONDecoder(parse_float=_number)


def json_values(blocks: Iterable[str]) -> Iterator[tuple[int, object]]:
    """Yield each value in blocks of text, after its line number. Text that is cut off or is not JSON gives None."""
    reader = JsonReader(iter(blocks), _SEPARATORS, _DECODER)
    while reader.peek():
        line = reader.line
        try:
            value = reader.value(characters_max=0)  # within the text that has been read
        except ValueError, RecursionError:
            if reader.skip(_LIST_OPENING):  # read its items one by one
                continue
            value = _long_value(reader)
        yield line, value


def _long_value(reader: JsonReader) -> object:
    """Return the next value, which may continue in later blocks. If it is malformed, skip it and return None."""
    try:
        return reader.value(VALUE_CHARACTERS_MAX)
    except ValueError, RecursionError:
        reader.skip(_MALFORMED)
        return None
