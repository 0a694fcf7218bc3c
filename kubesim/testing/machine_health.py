"""The health check of one example of a ``ClusterMachine``.

``explore`` has a run without faults, in which every error counts. The machine injects faults and deletes objects at any moment, so this
check leaves out the errors that a correct controller gets from that.

The base class ``ControllerHealth`` collects failed handlers, refused writes and logged errors, and asks the methods here which of them
count. For example, a 404 is excused after a deletion, and a timeout after a fault. A *crash*, such as a ``KeyError``, never is. A
*subject* is the "namespace/name" of the object of a kopf handler.
"""

import re
from collections.abc import Container

from kubesim._core.observe.tally import WriteObserver
from kubesim.api import meta
from kubesim.api.errors import ApiError
from kubesim.apiserver.requests import Request
from kubesim.cluster.cluster import Cluster
from kubesim.cluster.programs.progress import NOISY_RESOURCES
from kubesim.faults.interceptor import RequestInfo
from kubesim.hosting.contract import THREAD_POOL
from kubesim.hosting.failures import KOPF_OUTCOME, error_summary
from kubesim.testing.collected_children import CollectedChildren
from kubesim.testing.exploration.frameworks import without_bookkeeping
from kubesim.testing.health import ControllerHealth
from kubesim.testing.unresolved_owners import UnresolvedOwners
from kubesim.types import Object

_CRASH = re.compile(r"\b(?:Key|Type|Attribute|Index|Name|UnboundLocal|ZeroDivision)Error\b")
# The errors that an injected fault can cause.
_API_ERROR = re.compile(r"Api\w*(?:Error|Exception)|ServerError|Timeout|Connect|Disconnect|\b(?:409|410|429|50\d)\b", re.IGNORECASE)
# The errors that a deletion can cause while a controller is at work.
_RACE = re.compile(r"\b40[49]\b|not ?found|already ?exists|has been modified|being terminated|temporarily", re.IGNORECASE)


class Changes(WriteObserver):
    """Follows the writes of a cluster, as far as they are more than kopf's record of its progress.

    Attributes:
        last_ns: The time of the last one.
        has_controller_written: Whether one was made by a controller under test.
        deleted_keys: The namespace and name of each object that was deleted.
    """

    def __init__(self, controllers: Container[str]) -> None:
        self.last_ns = 0
        self.has_controller_written = False
        self.deleted_keys: set[str] = set()
        self.unresolved = UnresolvedOwners(controllers)
        self.collected = CollectedChildren(controllers, self.unresolved.is_given)
        self._controllers = controllers  # their names, which are also their API users; this grows as controllers are added
        self._objects: dict[str, Object] = {}  # by uid, the last version of each

    def on_write(self, time_ns: int, request: Request, obj: Object, revision: int) -> None:
        """Observe one write."""
        if request.resource in NOISY_RESOURCES:  # Events and Leases
            return
        self.unresolved.on_write(request, obj)
        if not self._controllers:
            return
        uid = meta.uid_of(obj)
        before = self._objects.get(uid)
        self._objects[uid] = obj
        self.collected.on_write(request, uid, obj)
        if request.verb.startswith("delete"):
            self.deleted_keys.add(meta.key_of(obj))
        if request.user in self._controllers:
            if request.verb == "patch" and before is not None and without_bookkeeping(before) == without_bookkeeping(obj):
                return
            self.has_controller_written = True
        self.last_ns = time_ns


class MachineHealth(ControllerHealth):
    """Create it before ``setup``, and ask for its ``failures`` and ``messages`` once the cluster has recovered."""

    def __init__(self, cluster: Cluster) -> None:
        super().__init__(cluster)
        self.changes = Changes(cluster.supervisor.controllers)
        self._handler_errors: dict[tuple[str, str], str] = {}  # by handler and object, the last error, with its exception's type
        cluster.apiserver.audit.append(self.changes)

    @property
    def has_worked(self) -> bool:
        """Whether a controller has changed an object or run a command."""
        # The base class collects both: the controllers with a successful write from their own code, and the commands run in containers.
        return self.changes.has_controller_written or bool(self._writers or self._commands)

    def failures(self) -> list[str]:
        """Return the work that keeps failing, and the wrong ownerReferences.

        Unlike in ``explore``, a brief failure does not count if nothing has succeeded: an example may have no valid object at all.
        """
        serious = [finding.without_count for finding, is_serious in self.findings(must_last=True) if is_serious]
        return [*serious, *self._wrong_owners()]

    def _wrong_owners(self) -> list[str]:
        return [*self.changes.collected.invalid_owners.values(), *self.changes.unresolved.messages(self._cluster).values()]

    def messages(self) -> list[str]:
        """Return what else has gone wrong. The messages have no counts, so that pytest shows those of many examples as one."""
        messages = [finding.without_count for finding, is_serious in self.findings(must_last=True) if not is_serious]
        for finding in self.swallowed_errors():
            is_logged = finding.oracle == "logged-error"
            messages.append(f"{finding.symptom} logs an error: {finding.summary}" if is_logged else finding.summary)
        return [*messages, *self.forbidden_writes()]

    def doubts(self) -> list[str]:
        """Return what has caused no error here, and is likely to do harm in a real cluster."""
        problems = (each for controller in self._cluster.supervisor.controllers.values() for each in controller.problems())
        return [each.message for each in problems if each.code == THREAD_POOL]

    def last_trouble(self) -> dict[str, str]:
        """Also explain the children that have vanished or stay, since the failure of a machine has no timeline."""
        explanations = [*self._wrong_owners(), self.changes.collected.last]
        return super().last_trouble() | {each: each for each in explanations if each}

    def handler_error(self, handler: str, subject: str) -> str:
        """Return the last error of a kopf handler for an object, or ""."""
        return self._handler_errors.get((handler, subject), "")

    def _is_expected_error(self, request: RequestInfo, error: ApiError) -> bool:
        """A rule may also have deleted the namespace of a create, and a fault may have taken a webhook down."""
        lacks_namespace = error.code == 404 and request.verb == "create" and request.namespace in self.changes.deleted_keys
        lacks_webhook = self._has_had_fault and "failed calling webhook" in str(error)
        return lacks_namespace or lacks_webhook or super()._is_expected_error(request, error)

    def _on_logged_error(self, controller: str, text: str) -> None:
        super()._on_logged_error(controller, text)
        if found := KOPF_OUTCOME.search(text):
            self._handler_errors[found["name"], found["object"]] = error_summary(text)

    def _is_worth_a_warning(self, logged_error: str) -> bool:
        """Whether to warn of a logged error: not if a fault or a deletion may explain it."""
        may_be_race = bool(self.changes.deleted_keys and _RACE.search(logged_error))
        is_explained = (self._has_had_fault or may_be_race) and not is_crash(logged_error)
        return not is_explained and super()._is_worth_a_warning(logged_error)

    def _is_excused(self, handler: str, subject: str, message: str, follows_fault: bool) -> bool:
        """Whether a fault or a deletion explains the last failure of a kopf handler, or the last of a series of logged errors."""
        error = self.handler_error(handler, subject) or message
        is_deliberate = "failed temporarily" in error  # kopf's words for a ``TemporaryError``, whose message may quote an exception
        if is_crash(error) and not is_deliberate:
            return False
        # Each client library has its own words for a broken watch, so the time decides. A program that really keeps failing logs its
        # error again while the cluster converges, when there are no more faults.
        if follows_fault:
            return True
        # A deletion ends the retries before one of them can succeed.
        if subject in self.changes.deleted_keys:
            return self._has_had_fault or bool(_RACE.search(error))
        return self._has_had_fault and bool(_API_ERROR.search(error))


def is_crash(error: str) -> bool:
    """Whether the text of an error names an exception that code does not raise on purpose."""
    return _CRASH.search(error) is not None
