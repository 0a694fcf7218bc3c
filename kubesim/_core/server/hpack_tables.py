"""The constants of HPACK (RFC 7541). The Huffman code is canonical, so the codes are derived from their lengths."""

HEADER_BYTES_MAX = 64 << 10  # the default limit of the decoded headers of a block
TABLE_BYTES_MAX = 4096
ENTRY_BYTES = 32  # overhead per table entry

# The static table (RFC 7541, appendix A). Entries are separated by "|" or a newline, and a name from its value by a space.
STATIC = """
:authority|:method GET|:method POST|:path /|:path /index.html|:scheme http|:scheme https|:status 200|:status 204|:status 206|:status 304
:status 400|:status 404|:status 500|accept-charset|accept-encoding gzip, deflate|accept-language|accept-ranges|accept
access-control-allow-origin|age|allow|authorization|cache-control|content-disposition|content-encoding|content-language|content-length
content-location|content-range|content-type|cookie|date|etag|expect|expires|from|host|if-match|if-modified-since|if-none-match|if-range
if-unmodified-since|last-modified|link|location|max-forwards|proxy-authenticate|proxy-authorization|range|referer|refresh|retry-after
server|set-cookie|strict-transport-security|transfer-encoding|user-agent|vary|via|www-authenticate
"""
STATIC_TABLE: list[tuple[str, str]] = []
for _text in STATIC.strip().replace("\n", "|").split("|"):
    _name, _, _value = _text.partition(" ")
    STATIC_TABLE.append((_name, _value))
STATIC_INDEX = {name: i + 1 for i, (name, _) in reversed(list(enumerate(STATIC_TABLE)))}

# Code lengths in bits for each byte and for EOS, run-length encoded as LENGTHxCOUNT.
_LENGTHS = """
13 23 28x7 24 30 28x2 30 28x8 30 28x9 6 10x2 12 13 6 8 11 10x2 8 11 8 6x3 5x3 6x7 7 8 15 6 12 10 13 6 7x22 8 7 8 13 19 13 14 6 15 5 6 5 6
5 6x3 5 7x2 6x3 5 6 7 6 5x2 6 7x5 15 11 14 13 28 20 22 20x2 22x3 23 22 23x5 24 23 24x2 22 23 24 23x4 21 22 23 22 23x2 24 22 21 20 22x2
23x2 21 23 22x2 24 21 22 23x2 21x2 22 21 23 22 23x2 20 22x3 23 22x2 23 26x2 20 19 22 23 22 25 26x3 27x2 26 24 25 19 21 26 27x2 26 27 24
21x2 26x2 28 27x3 20 24 20 21 22 21x2 23 22x2 25x2 24x2 26 23 26 27 26x2 27x5 28 27x5 26 30
"""
EOS = 256  # the end-of-string symbol


def _code_lengths() -> list[int]:
    lengths: list[int] = []
    for run in _LENGTHS.split():
        length, _, count = run.partition("x")
        lengths += [int(length)] * int(count or 1)
    return lengths


def _codes() -> dict[tuple[int, int], int]:
    """Build the Huffman decoding table, which maps (length in bits, code) to the symbol."""
    codes, code, previous_length = {}, 0, 0
    for length, symbol in sorted((length, symbol) for symbol, length in enumerate(_code_lengths())):
        code <<= length - previous_length
        codes[length, code] = symbol
        code += 1
        previous_length = length
    return codes


CODES = _codes()
