"""Keep the values of Secrets out of messages and reports, which end up in the logs of CI. Their keys and metadata may be shown."""

import re
from base64 import b64decode
from collections.abc import Iterable, Mapping
from typing import Any

from kubesim.types import Object

REDACTED = "<secret contents redacted>"  # as kube-apiserver's validation has it
VALUE_CHARS_MIN = 4  # a shorter value, such as 1 or yes, is no password, and occurs in any text
# kubectl and kopf keep a copy of the whole object in an annotation.
_COPY_ANNOTATION = re.compile(r"last-(applied|handled)-configuration")


def is_secret(obj: Mapping[str, Any]) -> bool:
    return obj.get("kind") == "Secret"


def has_values(path: str) -> bool:
    """Whether a Secret's field at a path, such as ``data.password``, may hold a secret value. An unknown field may."""
    return not path.startswith(("apiVersion", "kind", "metadata", "type", "immutable")) or bool(_COPY_ANNOTATION.search(path))


def redacted(obj: Object) -> Object:
    """Return a Secret with ``REDACTED`` for its values, and any other object as it is."""
    if not is_secret(obj):
        return obj
    result = obj | {field: dict.fromkeys(obj[field], REDACTED) for field in ("data", "stringData") if obj.get(field)}
    if annotations := obj["metadata"].get("annotations"):
        copies = dict.fromkeys(filter(_COPY_ANNOTATION.search, annotations), REDACTED)
        result["metadata"] = obj["metadata"] | {"annotations": annotations | copies}
    return result


def without_values(text: str, secrets: Iterable[Object]) -> str:
    """Return a text, such as a command line, with ``<secret>`` for each word that is a value in the ``data`` of ``secrets``."""
    encoded = (value for each in secrets for value in (each.get("data") or {}).values())
    values = {b64decode(value or "").decode(errors="replace").strip() for value in encoded}
    for value in sorted(values, key=lambda value: (-len(value), value)):  # the longest first, since one may contain another
        if len(value) >= VALUE_CHARS_MIN:
            text = re.sub(rf"(?<!\w){re.escape(value)}(?!\w)", "<secret>", text)
    return text
