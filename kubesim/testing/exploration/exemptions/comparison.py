"""What the exemptions of ``table.py`` know of a comparison."""

from collections.abc import Container, Sequence
from typing import NamedTuple, Protocol

from kubesim.testing.exploration.run import Run
from kubesim.testing.exploration.state import NO_MASK, Mask, State
from kubesim.testing.search.difference import Difference
from kubesim.types import Object


class Variations(Protocol):
    """Knows the generated names and values of a scenario, as a ``Reference`` does."""

    def without_generated(self, expected: State, found: State) -> list[Difference]:
        """Return how two states differ in all else. The first call may make further runs."""


class Comparison(NamedTuple):
    """Two states, and the facts that the caller of ``compare`` gives. An exemption whose fact is not given exempts nothing."""

    expected: State
    found: State
    variations: Variations | None
    mask: Mask = NO_MASK  # the fields that are known to be generated
    subject: str = ""  # the name of the object that ``explore`` itself has edited or deleted
    run: Run | None = None  # the run with faults, whose state is ``found``
    child_name: str = ""  # the child that another actor has deleted
    first_child: Object | None = None  # that child as it was first created
    remaining: Sequence[Difference] | None = None  # what still differs once timers have had their time
    keeps_jobs: bool = False  # whether the operator's Jobs only set something up
    new_body: Object | None = None  # the sample's body after an edit
    new_variations: Variations | None = None  # those of a cluster in which the sample is created with that body
    kept: Container[str] = ()  # the names of the objects that may outlive a deleted sample
