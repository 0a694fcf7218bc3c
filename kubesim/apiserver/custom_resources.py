"""The apiserver's controllers for CustomResourceDefinitions.

They accept a CRD's names or report a conflict, serve the kind once it is Established, and delete its custom resources before the CRD itself
is removed.

Upstream: apiextensions-apiserver/pkg/controller (status/naming_controller.go, establish, finalizer/crd_finalizer.go) and
pkg/apiserver/customresource_handler.go.
"""

from collections.abc import Callable, Generator, Sequence
from typing import Any

from kubesim.api import conditions
from kubesim.api.crd import conversion
from kubesim.api.crd.definitions import FINALIZER
from kubesim.api.errors import ApiError, WebhookFailed
from kubesim.apiserver.codec import CustomCodec
from kubesim.apiserver.dynamic.webhooks import CallFailed, document_of, webhook_request
from kubesim.apiserver.outbound import OutboundRequest, Reply, is_skipped
from kubesim.apiserver.reflector import Loopback, Reflector
from kubesim.apiserver.requests import Request
from kubesim.kernel.loop import PRIORITY_BACKGROUND, PRIORITY_NORMAL
from kubesim.kernel.time import SECOND
from kubesim.types import Object

RESOURCE = "customresourcedefinitions.apiextensions.k8s.io"
USER = "system:apiserver"
RETRY_NS = SECOND  # after a request has failed
# The fields of a CRD's ``spec.names``, each with the word that starts the reason of a conflict.
_NAMES = (("plural", "Plural"), ("singular", "Singular"), ("shortNames", "ShortNames"), ("kind", "Kind"), ("listKind", "ListKind"))


class CustomResources:
    """The CRDs of one apiserver. ``server`` is that apiserver's loopback interface, through which the controllers read and write.

    Attributes:
        known: All CRDs, by name.
        served: The established CRDs, by name.
        observers: Called when the served kinds change. The HTTP server updates its routes then.
        waiters: Called once, at the next such change.
    """

    def __init__(self, server: Loopback) -> None:
        self._server = server
        self._uids = server.kernel.rng(f"{server.storage.name}/conversion-review")
        self._definitions = Reflector(server, RESOURCE, self._on_definition, self._on_definition_deleted)
        self.known = self._definitions.objects
        self.served: dict[str, Object] = {}
        self.observers: list[Callable[[], object]] = []
        self.waiters: list[Callable[[], object]] = []
        self._codecs: dict[str, CustomCodec] = {}  # those of the established CRDs, by name
        self._ended_at: dict[str, int] = {}  # by name: the revision at which the watches of a CRD's previous spec have ended
        self._inherited_revision = server.storage.store.revision
        self._terminating: dict[str, str] = {}  # resource -> the name of its CRD, while its objects are being deleted

    def start(self) -> None:
        """List and watch the CRDs, if this server has that kind."""
        self._definitions.start()

    def _on_write(self, time_ns: int, request: Request, obj: Object, revision: int) -> None:
        """After a write to an object of a terminating CRD, check whether any objects remain."""
        if request.resource in self._terminating:
            self._server.kernel.soon(self._finalize_again, request.resource)

    def _finalize_again(self, resource: str) -> None:
        definition = self.known.get(self._terminating.get(resource, ""))
        if definition is not None:
            self._finalize(definition)

    # -- serving --

    def _on_definition(self, definition: Object) -> None:
        """Handle an added or updated CRD: update its status, serve it once it is Established, and finalize it if it is deleted."""
        status = self._status_with_names(definition)
        if status != definition.get("status"):
            self._write(definition, {**definition, "status": status}, "status")
            return  # the watch will deliver the updated CRD
        if conditions.is_true(definition, "Established"):
            self._serve(definition)
        if FINALIZER in (definition["metadata"].get("finalizers") or ()) and "deletionTimestamp" in definition["metadata"]:
            self._finalize(definition)

    def _serve(self, definition: Object) -> None:
        """Serve a CRD. As upstream, its watches go on unless its spec or accepted names have changed."""
        server, name = self._server, definition["metadata"]["name"]
        if name not in self.served or _serving_info(self.served[name]) != _serving_info(definition):
            self._stop_serving(name)
            codec = self._codecs[name] = CustomCodec(definition, self._call_webhook, self._ask)
            codec.oldest_revision = self._ended_at.pop(name, 0)
            codec.inherited_revision = self._inherited_revision
            server.storage.registry.define(codec.stored, codec.versions)
        self._codecs[name].is_terminating = "deletionTimestamp" in definition["metadata"]
        self.served[name] = definition
        self._notify()

    def _stop_serving(self, name: str) -> None:
        """Remove a resource from the registry, and end its watches once they have delivered the changes so far."""
        if (codec := self._codecs.pop(name, None)) is not None:
            self._server.watch_cache.drain()
            self._server.storage.registry.forget(codec.stored)
            self._ended_at[name] = self._server.watch_cache.revision
            for end in list(codec.on_end):
                end()

    def _on_definition_deleted(self, definition: Object) -> None:
        if self.served.pop(definition["metadata"]["name"], None) is not None:
            self._stop_serving(definition["metadata"]["name"])
            self._notify()
        for other in list(self.known.values()):
            if not conditions.is_true(other, "NamesAccepted"):  # the name that it waits for may be free now
                self._on_definition(other)

    def _call_webhook(self, definition: Object, objects: Sequence[Object], api_version: str) -> Generator[Any, Any, list[Object]]:
        """Convert objects to another version through the CRD's webhook. Raises ApiError 500.

        This is a generator: it yields ``("ask", HTTP request)`` and is resumed with the reply.
        """
        client = conversion.webhook_client_config(definition)
        assert client is not None, "versions that differ in their names only need no webhook"
        kind = f"{objects[0]['apiVersion']}, Kind={definition['spec']['names']['kind']}" if objects else ""
        review = conversion.review_of(definition, objects, api_version, self._uids.uuid())
        call = webhook_request(client, review, conversion.TIMEOUT_SECONDS)
        # If only simulated Pods back the webhook's Service, nothing can respond, so only the apiVersion is replaced.
        if is_skipped(self._server.outbound_client, self._server.storage, call):
            return [{**obj, "apiVersion": api_version} for obj in objects]
        reply = yield ("ask", call)
        try:
            return conversion.converted(review, document_of(call, reply))
        except (conversion.ConversionFailed, CallFailed) as failure:
            raise WebhookFailed(500, "", f"conversion webhook for {kind} failed: {failure}") from None

    def _ask(self, call: OutboundRequest) -> Reply | None:
        return self._server.outbound_client.ask(call)  # a server may be given another client at any time

    def _notify(self) -> None:
        waiters, self.waiters = self.waiters, []
        for observer in (*self.observers, *waiters):
            observer()

    # -- names --

    def _status_with_names(self, definition: Object) -> Object:
        """The CRD's status with ``acceptedNames``, and the conditions NamesAccepted and Established."""
        status, now = definition.get("status") or {}, self._server.storage.now_text()
        requested, accepted = definition["spec"]["names"], dict(status.get("acceptedNames") or {})
        problem: tuple[str, str] | None = None  # the reason and message of the last conflict
        resource_names, kinds = self._names_in_use(definition)
        for field, reason_prefix in _NAMES:
            names_in_use = kinds if reason_prefix.endswith("Kind") else resource_names
            values = requested.get(field) or ([] if field == "shortNames" else "")
            conflicting = [each for each in (values if isinstance(values, list) else [values]) if each and each in names_in_use]
            if conflicting:
                problem = (f"{reason_prefix}Conflict", ", ".join(f'"{each}" is already in use' for each in conflicting))
            elif values:
                accepted[field] = values
            elif field in accepted and field not in ("plural", "kind"):
                del accepted[field]
        if requested.get("categories"):
            accepted["categories"] = requested["categories"]
        if problem is None:
            names_accepted = {"type": "NamesAccepted", "status": "True", "reason": "NoConflicts", "message": "no conflicts found"}
        else:
            names_accepted = {"type": "NamesAccepted", "status": "False", "reason": problem[0], "message": problem[1]}
        new_conditions = conditions.set_condition(status.get("conditions"), names_accepted, now)
        established = {"type": "Established", "status": "False", "reason": "NotAccepted", "message": "not all names are accepted"}
        if problem is None:
            message = "the initial names have been accepted"
            established = {"type": "Established", "status": "True", "reason": "InitialNamesAccepted", "message": message}
        if not conditions.is_true(definition, "Established"):
            new_conditions = conditions.set_condition(new_conditions, established, now)
        return {**status, "conditions": new_conditions, "acceptedNames": accepted}

    def _names_in_use(self, definition: Object) -> tuple[set[str], set[str]]:
        """The resource names and the kinds that were accepted for the other CRDs of the group."""
        resource_names: set[str] = set()
        kinds: set[str] = set()
        for name, other in self.known.items():
            if name != definition["metadata"]["name"] and other["spec"]["group"] == definition["spec"]["group"]:
                accepted = (other.get("status") or {}).get("acceptedNames") or {}
                names = (accepted.get("plural"), accepted.get("singular"), *(accepted.get("shortNames") or ()))
                resource_names |= {each for each in names if each}
                kinds |= {each for each in (accepted.get("kind"), accepted.get("listKind")) if each}
        return resource_names, kinds

    # -- deletion --

    def _finalize(self, definition: Object) -> None:
        """Delete the objects of a terminating CRD, and remove its finalizer once none remains."""
        server, resource = self._server, _resource_of(definition)
        status = definition.get("status") or {}
        remaining = server.storage.peek_all(resource) if definition["metadata"]["name"] in self.served else []
        if remaining and resource not in self._terminating:
            if not self._terminating:
                # ``server.audit`` lists the callbacks that run after every write. This one costs time, so it is removed afterwards.
                server.audit.append(self._on_write)
            self._terminating[resource] = definition["metadata"]["name"]
            message = "CustomResource deletion is in progress"
            self._set_terminating_condition(definition, status, "True", "InstanceDeletionInProgress", message)
            for obj in remaining:
                if "deletionTimestamp" not in obj["metadata"]:
                    metadata = obj["metadata"]
                    options = {"skipsWebhooks": True, "preconditions": {"uid": metadata["uid"]}}  # upstream deletes from the storage
                    self._send(Request("delete", resource, metadata.get("namespace", ""), metadata["name"], options=options, user=USER))
            return
        if remaining:
            return
        if self._terminating.pop(resource, None) is not None and not self._terminating:
            server.audit.remove(self._on_write)
        metadata = {**definition["metadata"], "finalizers": [each for each in definition["metadata"]["finalizers"] if each != FINALIZER]}
        self._write(definition, {**definition, "metadata": metadata}, subresource="")

    def _set_terminating_condition(self, definition: Object, status: Object, value: str, reason: str, message: str) -> None:
        condition = {"type": "Terminating", "status": value, "reason": reason, "message": message}
        new_conditions = conditions.set_condition(status.get("conditions"), condition, self._server.storage.now_text())
        self._write(definition, {**definition, "status": {**status, "conditions": new_conditions}}, "status")

    def _write(self, old: Object, new: Object, subresource: str) -> None:
        self._send(Request("update", RESOURCE, "", old["metadata"]["name"], obj=new, subresource=subresource, user=USER))

    def _send(self, request: Request) -> None:
        """Send a request, and retry it if it fails. A 404 or 409 is ignored, because the watch will deliver the newer state."""

        def done(outcome: Any) -> None:
            if isinstance(outcome, ApiError) and outcome.code not in (404, 409):
                # A webhook may refuse for ever, which must not keep the cluster from being idle.
                priority = PRIORITY_NORMAL if outcome.code == 504 else PRIORITY_BACKGROUND
                self._server.kernel.after(RETRY_NS, self._send, request, priority=priority)

        self._server.submit(request, done)


def _serving_info(definition: Object) -> tuple[str, Object, Object]:
    return definition["metadata"]["uid"], definition["spec"], definition["status"]["acceptedNames"]


def _resource_of(definition: Object) -> str:
    return f"{definition['spec']['names']['plural']}.{definition['spec']['group']}"
