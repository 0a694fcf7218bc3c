"""A cache of decoded specs by their content, so that ten thousand Pods of one template are checked once, whatever their metadata.

Objects with equal specs then share one dict, so the later caches that are keyed by identity (``api/memo.py``) hit too.
"""

import orjson

from kubesim.api import schema
from kubesim.api.kinds.contract import Kind
from kubesim.api.memo import evict_if_full, module_cache
from kubesim.types import Object

ENTRIES_MAX = 512
SPEC_BYTES_MAX = 32 << 10

_specs: dict[tuple[str, bytes], Object] = module_cache()  # (the kind's schema, a spec as it was sent) -> that spec, cleaned


def decoded_spec(kind: Kind, spec: object) -> Object | None:
    """Return a spec as ``schema.clean`` leaves it. Return None if it has a problem, or is not one to cache. O(size)."""
    if not isinstance(spec, dict) or kind.is_custom or kind.verbatim_fields:
        return None
    try:
        text = orjson.dumps(spec)
    except orjson.JSONEncodeError:
        return None
    key = (kind.schema, text)
    if key not in _specs:
        if len(text) > SPEC_BYTES_MAX or schema.check({"spec": spec}, kind.schema):
            return None
        evict_if_full(_specs, ENTRIES_MAX)
        _specs[key] = schema.clean({"spec": spec}, kind.schema)["spec"]
    return _specs.get(key)
