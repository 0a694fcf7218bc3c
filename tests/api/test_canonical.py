"""Skipping the canonical parts of a manifest changes no result of decoding."""

import random

import pytest

from kubesim.api import schema
from kubesim.api.kinds import KINDS

VALID = {"s": "a", "i": 1, "l": 2, "b": True, "x": "5%", "q": "500m", "t": "2026-01-01T01:00:00+01:00", "y": "YQ=="}
ODD = (None, "", 0, False, True, [], {}, [None], {"unknown": "a"}, "a", "0.5", " 1", "1024Mi", 1, -1, 1.5, 2**31, 2**63)


def drawn(rng, at, depth=0):
    if rng.random() < 0.06 or depth > 9:
        return rng.choice(ODD)
    if at.code in "am":
        items = [drawn(rng, at.item, depth + 1) for _ in range(rng.randint(1, 2))]
        return items if at.code == "a" else dict(zip("ab", items))
    known = schema.definition(at.ref)
    if known is None or not known.fields:
        return VALID.get(at.code)
    names = [name for name in known.required if rng.random() < 0.9] + rng.choices(list(known.fields), k=2)
    return {name: drawn(rng, known.fields[name], depth + 1) for name in names}


def decoded(obj, name):
    if problems := schema.check(obj, name):
        return problems
    cleaned = schema.clean(obj, name)
    return repr(cleaned), cleaned is obj


@pytest.mark.slow
def test_decoding_gives_the_same_with_and_without_skipping(monkeypatch):
    rng = random.Random(0)
    names = [kind.schema for kind in KINDS] + ["io.k8s.api.core.v1.Container", "io.k8s.api.core.v1.ResourceRequirements"] * 10
    cases = [(drawn(rng, schema.Field("@", ref=name)) or {}, name) for name in names * 60]
    skipped = sum(schema._is_canonical(obj, schema.Field("@", ref=name)) for obj, name in cases)
    assert len(cases) / 10 < skipped < len(cases) * 9 / 10
    results = [decoded(*case) for case in cases]
    monkeypatch.setattr(schema, "_is_canonical", lambda value, at: False)
    for case, result in zip(cases, results):
        assert decoded(*case) == result, case
