"""The interface between a controller and the controller manager.

A controller declares *mappers*, which turn informer events into work queue keys, and implements a level-triggered ``reconcile`` of one key.
``reconcile`` makes no API calls and keeps only state that it can rebuild. It reads the informer caches through a ``View`` and returns
*actions*: API requests to send, Events to record, and requeues. The controller manager executes the actions in order and handles the work
queue, conflicts, back-off, slow start, and expectations (waiting until the caches show the controller's own writes).
"""

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from typing import Any, NamedTuple, Protocol

from kubesim.api.errors import ApiError
from kubesim.api.meta import key_of
from kubesim.api.release import Release
from kubesim.api.selectors import Selector
from kubesim.apiserver.requests import Request
from kubesim.client.informer import IndexFunction, reads_fields
from kubesim.client.workqueue import RETRY_NS_MAX, RETRY_NS_MIN
from kubesim.types import Object

Mapper = Callable[["View", Object | None, Object | None], Iterable[str]]  # (view, old, new) -> keys to reconcile
Indexes = Mapping[str, IndexFunction]  # the indexes of one resource, by name


class RecordEvent(NamedTuple):
    """An action that records an Event about the object ``regarding``. Reasons and messages match upstream's."""

    regarding: Object
    type: str  # Normal or Warning
    reason: str
    message: str


class RequestBatch(NamedTuple):
    """An action that sends requests in slow-start batches (1, 2, 4, ...) and skips the remaining batches after a failure.

    It also skips them once a terminating namespace has refused a create, although that is no failure.
    Without ``slow_start``, all requests are sent at once, so none depends on another.

    ``event`` is recorded for each successful request, with the object's name appended to its message. The callbacks return follow-up
    actions: ``on_success(response)`` and ``on_failure(error)`` run per request, and ``after(first error or None)`` runs at the end.
    ``on_response(request, response or error)`` is for callers that must know which request was answered; responses arrive in any order.

    A failure drops the reconcile's remaining actions, except those from the callbacks, and requeues the key with back-off. An error whose
    reason is in ``expected`` does not count as a failure. ``on_failure`` gets both kinds, so it must look at the reason.
    """

    requests: Sequence[Request]
    on_success: Callable[[Object], Sequence["Action"]] | None = None
    on_failure: Callable[[ApiError], Sequence["Action"]] | None = None
    after: Callable[[ApiError | None], Sequence["Action"]] | None = None
    expected: tuple[str, ...] = ()
    event: RecordEvent | None = None
    slow_start: bool = True
    on_response: Callable[[Request, Object | ApiError], Sequence["Action"]] | None = None


class Attempt(NamedTuple):
    """An action that contains failures, like a ``try`` block: a failure among ``actions`` drops only the rest of them.

    The reconcile then goes on with ``after(first error or None)`` and its other actions. The key is still requeued with back-off, unless
    ``retries`` is false, which is for errors that upstream only logs.
    """

    actions: Sequence["Action"]
    after: Callable[[ApiError | None], Sequence["Action"]] | None = None
    retries: bool = True


class Requeue(NamedTuple):
    """An action that requeues the key after ``delay_ns``, or with back-off if that is None. The last one in a reconcile wins.

    With ``is_background``, the delay is a background timer: the simulated cluster counts as idle even while the timer is pending.
    """

    delay_ns: int | None = None
    is_background: bool = False


Action = Request | RecordEvent | RequestBatch | Attempt | Requeue


class Result(NamedTuple):
    """The actions of a reconcile and an optional requeue delay. ``is_background`` is as in ``Requeue``."""

    actions: Sequence[Action] = ()
    requeue_after_ns: int | None = None
    is_background: bool = False


DONE = Result()


class View(Protocol):
    """A controller's read-only access to the shared informer caches, like client-go's listers."""

    def get(self, resource: str, key: str) -> Object | None:
        """Return the object with the key ``namespace/name`` (or ``name``), or None."""

    def list(self, resource: str, namespace: str = "") -> Collection[Object]:
        """Return all objects of a resource, in one namespace if given, in the order they were first seen."""

    def selected(self, resource: str, namespace: str, selector: Selector) -> Mapping[str, Object]:
        """Return the objects of a namespace that match a selector, by key, without a full scan."""

    def orphans(self, resource: str, owner: Object) -> Mapping[str, Object]:
        """Return the objects without a controller that a workload selects, by key. See ``adoption.orphans_by_label``."""

    def indexed(self, resource: str, index: str, value: str) -> Mapping[str, Object]:
        """Return the objects that the named index files under ``value``, by key, in the order they were first seen."""

    def derived[Derived](self, build: Callable[[Any], Derived]) -> Derived:
        """Return the manager's single instance of ``build(caches)``.

        Such a *derived view* is an index over the caches that informer events keep up to date, such as ``owned_pods.OwnedPods``.
        """


class Controller(Protocol):
    """A controller. Its module exports a factory named ``CONTROLLER``."""

    name: str  # upstream's name: "replicaset-controller"
    service_account: str  # upstream's account in kube-system, which admission sees as the user; if empty, ``name`` is used
    acts_as: str  # the component whose user it has instead, if upstream gives it no account
    component: str  # the source of its Events; if empty, ``name`` is used
    resource: str  # the resource whose keys it reconciles: "replicasets.apps"
    watches: Mapping[str, Mapper]  # watched resource -> the mapper for its events
    indexes: Mapping[str, Indexes]  # resource -> name -> function, for view.indexed
    delete_only_watches: frozenset[str]  # watched resources whose mapper gets delete events only
    batched_watches: Mapping[str, Mapper]  # like ``watches``, but keys are batched and enqueued ``batch_period_ns`` later
    batch_period_ns: int
    rate_limited_resources: frozenset[str]  # resources whose updates by this controller are rate-limited
    defers_status: bool  # if true, a status update over the rate limit is dropped, and the key is requeued until the limit allows it
    back_off_ns: tuple[int, int]  # the delay before the first retry of a failed key, and the longest; it doubles in between
    runs_only_when_served: bool
    is_for_cloud: bool

    @property
    def derived_views(self) -> Sequence[Callable[[Any], Any]]:
        """The derived views (see ``View.derived``) that must see an event before the mappers do."""

    def custom_resource_mapper(self, resource: str) -> Mapper | None:
        """Return the mapper for a newly established custom resource, or None to not watch it."""

    def reconcile(self, key: str, view: View, now_ns: int) -> Result:
        """Drive the object at ``key`` one step towards its desired state."""


class ControllerBase:
    """Defaults for a controller: no watches, indexes, derived views or rate-limited writes."""

    runs_only_when_served = False  # if true, only external API clients read what it writes, so it runs only when the API is served
    is_for_cloud = False  # runs only with a cloud provider, as in cloud-controller-manager
    component = ""  # the source of its Events, where upstream's differs from the controller name
    service_account = ""
    acts_as = ""

    watches: Mapping[str, Mapper] = {}
    indexes: Mapping[str, Indexes] = {}
    derived_views: Sequence[Callable[[Any], Any]] = ()
    delete_only_watches: frozenset[str] = frozenset()
    batched_watches: Mapping[str, Mapper] = {}
    batch_period_ns: int = 0
    rate_limited_resources: frozenset[str] = frozenset()
    defers_status = False
    back_off_ns = (RETRY_NS_MIN, RETRY_NS_MAX)
    activated_by: tuple[str, ...] = ()  # if not empty, the controller gets no events until one of these resources has an object

    def use_queue(self, enqueue: Callable[[str], object]) -> None:
        """Take the function that adds a key to this controller's work queue, for a key that waits for another and for no event."""

    def configure(self, release: Release) -> None:
        """Adapt to the version of Kubernetes. The manager calls this once, before it reads the watches."""

    def custom_resource_mapper(self, resource: str) -> Mapper | None:
        """Return the mapper for a newly established custom resource, or None to not watch it."""
        return None


@reads_fields()  # declares that the mapper reads no fields, so that updates do not call it
def enqueue_nothing(view: View, old: Object | None, new: Object | None) -> Iterable[str]:
    """A mapper that enqueues nothing, for a resource that the controller only reads from the cache."""
    return ()


def enqueue_own_key(view: View, old: Object | None, new: Object | None) -> Iterable[str]:
    """A mapper that enqueues the changed object's own key."""
    return (key_of(new or old),)  # type: ignore[arg-type]
