"""Notice when a controller undoes the work of a built-in controller: it creates an expired Job again, or resets autoscaled replicas.

Both are typical of a restart, after which a controller reconciles objects that have changed without an event for it. That looks like a
missing watch, but with a watch the controller would undo the work every time. So each case has its own remedy.
"""

from collections import Counter
from typing import NamedTuple

from kubesim.api import meta
from kubesim.controllers.horizontal_pod_autoscaler import HorizontalController
from kubesim.controllers.ttl_after_finished import TtlAfterFinishedController
from kubesim.testing.search.difference import OBJECT_COUNT, Difference
from kubesim.types import Object

REPEATED_JOB = "repeated-job"
RESET_REPLICAS = "reset-replicas"
_ADVICE = {
    REPEATED_JOB: (
        "the controller creates {} again after its ttlSecondsAfterFinished, so the Job runs twice; "
        "record in a status that it has run, or do not let it expire"
    ),
    RESET_REPLICAS: "the controller resets the replicas of {}, which a HorizontalPodAutoscaler has set; set them only when creating it",
}


class Undoing(NamedTuple):
    """One way in which a controller has undone work on one object. ``name`` is ``Kind namespace/name``, with ``*`` for a generated part."""

    problem: str
    kind: str
    name: str

    @property
    def advice(self) -> str:
        """What has happened, and the remedy."""
        return _ADVICE[self.problem].format(self.name)

    def explains(self, difference: Difference) -> bool:
        """Whether it can be the cause of a difference between two states."""
        path = OBJECT_COUNT if self.problem == REPEATED_JOB else "spec.replicas"
        return difference.kind == self.kind and path in difference.paths


class UndoneWork:
    """Follows the writes of one run. ``counts`` has how often each ``Undoing`` has happened."""

    def __init__(self) -> None:
        self.counts: Counter[Undoing] = Counter()
        self._expired_jobs: set[str] = set()  # by name
        self._autoscaled_replicas: dict[str, int] = {}  # by uid, while the autoscaler's value is the latest

    def on_write(self, user: str, obj: Object, is_by_controller: bool, is_creation: bool) -> None:
        """Observe a committed write. ``is_by_controller`` says whether a controller under test has made it."""
        uid = meta.uid_of(obj)
        if user == TtlAfterFinishedController.name:
            self._expired_jobs.add(_name_of(obj))
        elif user == HorizontalController.name and _replicas_of(obj) is not None:
            self._autoscaled_replicas[uid] = obj["spec"]["replicas"]
        elif uid in self._autoscaled_replicas and self._autoscaled_replicas[uid] != _replicas_of(obj):
            # Someone else has overwritten the autoscaler's value.
            del self._autoscaled_replicas[uid]
            if is_by_controller:
                self.counts[Undoing(RESET_REPLICAS, obj["kind"], _name_of(obj))] += 1
        elif is_creation and is_by_controller and _name_of(obj) in self._expired_jobs:
            self._expired_jobs.remove(_name_of(obj))
            self.counts[Undoing(REPEATED_JOB, obj["kind"], _name_of(obj))] += 1


def _name_of(obj: Object) -> str:
    prefix = obj["metadata"].get("generateName")
    name = f"{prefix}*" if prefix else meta.name_of(obj)
    return f"{obj.get('kind')} {meta.key(meta.namespace_of(obj), name)}"


def _replicas_of(obj: Object) -> object:
    return (obj.get("spec") or {}).get("replicas")
