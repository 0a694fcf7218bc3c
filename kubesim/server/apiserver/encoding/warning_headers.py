"""Build the Warning headers of an API response. As in upstream, warnings with control characters are dropped and long ones truncated.

Upstream: apiserver/pkg/endpoints/filters/warning.go, NewWarningHeader of apimachinery/pkg/util/net.
"""

import re
from collections.abc import Sequence

TOTAL_CHARACTERS_MAX = 4096  # if all warnings together are longer, each is truncated to TEXT_CHARACTERS_MAX
TEXT_CHARACTERS_MAX = 256
_UNSENDABLE = re.compile("[\x00-\x1f\x7f-\x9f\ud800-\udfff]")  # control characters and lone surrogates


def warning_headers(texts: Sequence[str]) -> list[tuple[str, str]]:
    """A header for each valid warning."""
    sent = [text for text in texts if not _UNSENDABLE.search(text)]
    if sum(map(len, sent)) > TOTAL_CHARACTERS_MAX:
        sent = [text[:TEXT_CHARACTERS_MAX] for text in sent]
        while sum(map(len, sent[:-1])) >= TOTAL_CHARACTERS_MAX:
            sent.pop()
    return [("Warning", f'299 - "{_escaped(text)}"') for text in sent]


def _escaped(text: str) -> str:
    return text.replace("\\", "\\\\").replace('"', '\\"')
