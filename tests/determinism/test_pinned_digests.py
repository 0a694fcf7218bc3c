"""A restructuring leaves every write, its time and the final state as they were."""

import json

import pytest

from tests.determinism.pinned import PINS, SCENARIOS


@pytest.mark.parametrize("name", SCENARIOS)
def test_the_digest_is_the_pinned_one(name):
    hint = "the simulated behaviour changed; if that is intended, pin it again with: python -m tests.determinism.pinned"
    assert SCENARIOS[name]().digest == json.loads(PINS.read_text())[name], hint
