"""A flag of the whole run, or a fact about the whole trace, may select a shortcut of a batch queue, but never a result.

python -m tools.tiny_search --cautious-flags --cases 10000
"""

import pytest

from kubesim.studies.replay.batch import assembly
from tests.property.queues.cautious_flags import FLAGS, FlagCase, check_case, draw_case, replaced
from tests.property.queues.scenes import Difference
from tests.property.seeded import for_seeds


@for_seeds(25)
def test_no_flag_changes_a_run(seed):
    check_case(draw_case(seed))


@pytest.mark.slow
def test_a_flag_with_an_effect_is_found(monkeypatch):
    """Without its simplifications the queue never counts slots."""
    monkeypatch.setitem(FLAGS, "planted", lambda: replaced(assembly, "_does_model_matter", lambda *_: False))
    cases = (FlagCase(draw_case(seed).scene, ("planted",)) for seed in range(500))
    with pytest.raises(Difference, match="planted"):
        list(map(check_case, cases))


def test_conservative_with_a_latency_equals_the_plain_search():
    check_case(draw_case(350362593086))
