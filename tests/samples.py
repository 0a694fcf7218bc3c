"""The mark ``sampled(share)``: the short suite runs only that share of a test's examples, and the long suite runs them all."""

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from math import ceil
from unittest.mock import patch

from hypothesis.internal.conjecture.engine import ConjectureRunner

_share = ContextVar("share", default=1.0)


def sample_size(count: int) -> int:
    """Return how many of ``count`` examples the running test should try. A test that loops over its own examples calls this."""
    return ceil(count * _share.get())


@contextmanager
def first_examples(share: float) -> Iterator[None]:
    """Make Hypothesis stop generating examples after this share of ``max_examples``. Explicit examples all run.

    A lower ``max_examples`` would draw other examples, which the long suite would then never see.
    """
    should_generate_more = ConjectureRunner.should_generate_more

    def is_within_sample(runner: ConjectureRunner) -> bool:
        return runner.valid_test_cases < sample_size(runner.settings.max_examples) and should_generate_more(runner)

    with _share.set(share), patch.object(ConjectureRunner, "should_generate_more", is_within_sample):
        yield


def share_of(test: object) -> float:
    """Return the share of examples that the short suite runs for a test function, or for a state machine's test class."""
    shares = [mark.args[0] for mark in getattr(test, "pytestmark", ()) if mark.name == "sampled"]
    return shares[0] if shares else 1.0
