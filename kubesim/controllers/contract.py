"""What a controller is: the kinds it watches, each mapped to keys, and one level-based function of a key.

``reconcile`` reads the view and returns intents; it writes nothing and keeps nothing but what it can derive again. The runner
applies the intents in order, owns the work queue, conflicts, expectations, back-off and slow start, and calls again.
"""

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from typing import Any, NamedTuple, Protocol, TypeVar

from kubesim.api.errors import ApiError
from kubesim.api.meta import key_of
from kubesim.api.selectors import Selector
from kubesim.apiserver.requests import Request
from kubesim.client.informer import IndexFunction, looks_at
from kubesim.types import Object

Derived = TypeVar("Derived")

Mapper = Callable[["View", Object | None, Object | None], Iterable[str]]  # (view, old, new) -> keys to reconcile


class EventIntent(NamedTuple):
    """Record an event about ``regarding`` (an object), as upstream's recorder does: reason and message are upstream's."""

    regarding: Object
    type: str  # Normal or Warning
    reason: str
    message: str


class Burst(NamedTuple):
    """Requests sent in slow start (1, 2, 4, ... at a time; the rest is dropped at the first failure) under expectations.

    ``event`` is recorded for each request that succeeds, the name of its object after the message. For all else about an answer
    ``on_success(outcome)`` and ``on_failure(error)`` give intents.
    ``after(error)`` gives what is to be done when all answers are there, whether the burst failed (its first ApiError) or not
    (None). A failure ends the reconcile: only what the hooks give is still done, then the key is tried again, rate-limited.
    Errors with a reason in ``expected`` are answers like others: they go to ``on_failure`` and fail nothing.
    """

    requests: Sequence[Request]
    on_success: Callable[[Object], Sequence["Intent"]] | None = None
    on_failure: Callable[[ApiError], Sequence["Intent"]] | None = None
    after: Callable[[ApiError | None], Sequence["Intent"]] | None = None
    expected: tuple[str, ...] = ()
    event: EventIntent | None = None


class Again(NamedTuple):
    """Look at the key again: after ``delay_ns``, or as after a failure (None). The last one of a reconcile counts.

    ``is_standing``: nobody needs to wait for it, the cluster is at rest all the same.
    """

    delay_ns: int | None = None
    is_standing: bool = False


Intent = Request | EventIntent | Burst | Again


class Result(NamedTuple):
    """What to do about a key, and when to look at it again if nothing happens (``requeue_after_ns``); see ``Again``."""

    intents: Sequence[Intent] = ()
    requeue_after_ns: int | None = None
    is_standing: bool = False


DONE = Result()


class View(Protocol):
    """A controller's read-only picture of the cluster: the shared informers' caches."""

    def get(self, resource: str, key: str) -> Object | None:
        """The object at ``namespace/name`` (or ``name``), or None."""

    def list(self, resource: str, namespace: str = "") -> Collection[Object]:
        """All objects of a resource, in one namespace if given, in the order they were first seen."""

    def selected(self, resource: str, namespace: str, selector: Selector) -> Mapping[str, Object]:
        """The objects of a namespace whose labels match, by key, without a look at all others."""

    def indexed(self, resource: str, index: str, value: str) -> Mapping[str, Object]:
        """The objects whose index function gave ``value``, by key, in the order they were first seen."""

    def derived(self, build: Callable[[Any], Derived]) -> Derived:
        """What ``build`` derives from the caches and keeps up to date by difference; one per manager (``owned_pods.OwnedPods``)."""


class Controller(Protocol):
    """One controller: a file in this folder exports a factory ``CONTROLLER``."""

    name: str  # upstream's name: "replicaset-controller"
    component: str  # the source of its events, empty for its name
    resource: str  # the kind whose keys it reconciles: "replicasets.apps"
    watches: Mapping[str, Mapper]
    indexes: Mapping[str, Mapping[str, IndexFunction]]  # resource -> name -> function, for view.indexed
    derives: Sequence[Callable[[Any], Any]]  # derived views that must see an event before the mappers do
    only_deleted: frozenset[str]  # watched resources of which the mapper wants to know deletions only
    late_watches: Mapping[str, Mapper]  # like ``watches``: keys are taken in ``late_ns`` later, together with what else comes until then
    late_ns: int
    rationed: frozenset[str]  # resources whose updates by this controller are rationed (``runner``): reports, not actions
    defers_status: bool  # a status update beyond the rate limit is not sent; the key is reconciled again when its turn comes

    def custom(self, resource: str) -> Mapper | None:
        """The mapper of a custom resource's changes, as its definition comes; None when the controller is not about every kind."""

    def reconcile(self, key: str, view: View, now_ns: int) -> Result:
        """Drive the object at ``key`` one step towards its desired state."""


class ControllerBase:
    """A controller without indexes, derived views and rationed writes, whose events come from its name."""

    is_for_clients = False  # what it writes is for clients outside to see; nobody in process looks at it
    is_for_cloud = False  # upstream it runs beside kube-controller-manager, if there is a cloud
    component = ""  # who its events are from, if not its name: upstream is not consistent

    indexes: Mapping[str, Mapping[str, IndexFunction]] = {}
    derives: Sequence[Callable[[Any], Any]] = ()
    only_deleted: frozenset[str] = frozenset()
    late_watches: Mapping[str, Mapper] = {}
    late_ns: int = 0
    rationed: frozenset[str] = frozenset()
    defers_status = False
    dormant_without: tuple[str, ...] = ()  # it has no work, and gets no events, until one of these resources has an object

    def custom(self, resource: str) -> Mapper | None:
        """The mapper of a custom resource's changes, as its definition comes; None when the controller is not about every kind."""
        return None


@looks_at()
def nobody(view: View, old: Object | None, new: Object | None) -> Iterable[str]:
    """The mapper of a kind that is read but whose changes wake nobody, as upstream."""
    return ()


def own_key(view: View, old: Object | None, new: Object | None) -> Iterable[str]:
    """The mapper of a controller's own resource: the object's key, on every change."""
    return (key_of(new if new is not None else old),)  # type: ignore[arg-type]
