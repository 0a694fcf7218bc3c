"""What the exemptions of ``table.py`` know of a comparison."""

from collections.abc import Container, Sequence
from typing import NamedTuple, Protocol

from kubesim.testing.exploration.run import Run
from kubesim.testing.exploration.state import NO_MASK, Mask, State
from kubesim.testing.search.difference import Difference
from kubesim.types import Object


class Variations(Protocol):
    """Has learnt from the variations of a scenario which names and values are generated. ``Reference`` implements this."""

    def without_generated(self, expected: State, found: State) -> list[Difference]:
        """Return how two states differ, apart from generated names and values. The first call may make further runs."""


class Comparison(NamedTuple):
    """Two states, and the facts that the caller of ``compare`` gives. A comment names the rows that read a fact."""

    expected: State
    found: State
    variations: Variations | None  # "generated"
    mask: Mask = NO_MASK  # the fields whose values are not compared at all, since they are known to be generated
    subject: str = ""  # "subject": the name of the object that ``explore`` itself has edited or deleted
    run: Run | None = None  # the rows that are only for FAULT: the run with faults, whose state is ``found``
    records: Sequence[Difference] = ()  # "skipped-edit": what the scenario's edits leave as their record, compared with a new cluster
    usual_jobs: Container[str] = ()  # "skipped-edit": the names of the Jobs, and of their Pods, that a new cluster has too
    child_name: str = ""  # the rows for ACTOR: the name of the child that the actor has deleted
    first_child: Object | None = None  # "repair-trace": that child as it was first created
    remaining: Sequence[Difference] | None = None  # "late-update": what still differs after the wait for timers
    keeps_jobs: bool = False  # "old-job": whether the operator's Jobs only set something up, and so may stay as they are
    effects: Sequence[Difference] | None = None  # "edit-count", "upgrade-job": how the new clusters for the old and the new body differ
    new_body: Object | None = None  # "newly-generated": the sample's body after the edit
    new_variations: Variations | None = None  # "newly-generated": those of the new cluster, in which the sample has that body
    kept: Container[str] = ()  # "no-leak": the names of the objects that may outlive the deleted sample
