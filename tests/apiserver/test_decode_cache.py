"""A body decodes alike whether or not its spec is cached, and whether or not its text is searched for duplicate keys."""

import random
from collections import Counter

import orjson

from kubesim.api.errors import ApiError
from kubesim.api.kinds import KINDS
from kubesim.apiserver import decode_cache, decoding

POD = KINDS.by_gvk("v1", "Pod")
METADATA = ['"name":"a"', '"name": "a:b"', r'"uid":"\u003a"', '"labels":{"a":"1"}', '"labels":{}', '"other":1', '"generation":"1"']
SPEC = ['"containers":[{"name":"c","env":[]}]', '"priority":1', '"priority":true', '"overhead":{"cpu":"0.5"}', '"other":1', '"os":null']


def outcome(raw, validation):
    warnings, originals = [], []
    try:
        obj = decoding.decode_object(POD, raw, decoding.JSON, validation, warnings.append, originals.append)
    except ApiError as error:
        return "refused", error.message
    return "warned" if warnings else "accepted", orjson.dumps(obj), warnings, originals


def random_body(rng):
    metadata = ",".join(rng.choices(METADATA, k=rng.randrange(4)))
    spec = ",".join(rng.choices(SPEC, k=rng.randrange(3)))
    return f'{{"spec":{{{spec}}},"metadata":{{{metadata}}}}}'.encode()


def test_the_short_cuts_change_no_outcome(monkeypatch):
    rng = random.Random(1)
    cases = [(random_body(rng), rng.choice(["", "Strict", "Ignore"])) for _ in range(1000)]
    outcomes = [outcome(*case) for case in cases]
    monkeypatch.setattr(decoding, "decoded_spec", lambda kind, spec: None)
    monkeypatch.setattr(decoding, "may_repeat_keys", lambda raw, value: True)
    assert outcomes == [outcome(*case) for case in cases]
    verdicts = Counter(each[0] for each in outcomes)
    assert min(verdicts["refused"], verdicts["warned"], verdicts["accepted"]) > 50


def test_pods_with_distinct_labels_share_their_spec():
    body = b'{"metadata":{"labels":{"iteration":"%d"}},"spec":{"containers":[{"name":"c","env":null}]}}'
    first, second = decoding.decode_object(POD, body % 1), decoding.decode_object(POD, body % 2)
    assert first["spec"] is second["spec"] and first["metadata"] != second["metadata"]


def test_the_oldest_spec_is_forgotten():
    first = decode_cache.decoded_spec(POD, {"hostname": "first"})
    for number in range(decode_cache.ENTRIES_MAX):
        decode_cache.decoded_spec(POD, {"hostname": f"later-{number}"})
    assert decode_cache.decoded_spec(POD, {"hostname": "first"}) is not first
