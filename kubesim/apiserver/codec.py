"""The storage boundary of a custom resource: what happens to an object between etcd and the API version of a request.

An object stays in etcd in the version that was the storage version at its last write. A read prunes and defaults it by that version's
current schema, converts it to the version of the request, and prunes it again. A write converts it to the storage version and prunes it.
Everything in between, such as selection, admission and validation, sees only the version of the request.

The generators here yield ``("ask", HTTP request)`` to call the CRD's conversion webhook, and are resumed with the reply.

Upstream: apiextensions-apiserver/pkg/apiserver (customresource_handler.go, conversion/converter.go).
"""

from collections.abc import Callable, Generator, Mapping, Sequence
from contextlib import suppress
from typing import Any

from kubesim.api import schema
from kubesim.api.crd import conversion, defaults
from kubesim.api.crd.custom_kind import kind_of, schema_of, storage_version
from kubesim.api.errors import ApiError
from kubesim.api.memo import IdentityMemo
from kubesim.api.meta import without_keys
from kubesim.apiserver.registry import Resource, custom_prefix, no_such_resource
from kubesim.apiserver.requests import NO_OPTIONS
from kubesim.types import Object

Objects = Generator[Any, Any, list[Object]]
CallWebhook = Callable[[Object, Sequence[Object], str], Objects]  # takes a CRD, objects and the wanted apiVersion
DECODED_CACHE_SIZE = 1024


class CustomCodec:
    """Reads and writes the objects of one CRD, until the CRD's spec or accepted names change. A version is named by its ``apiVersion``.

    ``ask`` sends an HTTP request of ``call_webhook`` and returns the reply, or None if that takes time.

    Attributes:
        spec_id: The CRD's uid and generation, which are equal in all apiservers that serve the same spec.
        versions: The CRD's versions, whether served or not.
        stored: The resource in the storage version.
        is_plain: Whether every object is read exactly as it is stored, because there has only ever been one schema.
        is_terminating: Whether the CRD is being deleted, so that no object may be created.
        oldest_revision: A watch cannot start before this revision, because its client has seen objects of an earlier definition.
        inherited_revision: The store's revision when this server started. An earlier release may have written the objects up to it.
        on_end: The functions that end the open watches, as an ordered set.
    """

    def __init__(self, definition: Object, call_webhook: CallWebhook, ask: Callable[[Any], Any]) -> None:
        spec, version = definition["spec"], storage_version(definition)
        self._definition = definition
        self._call_webhook = call_webhook
        self._ask = ask
        self._has_webhook = conversion.webhook_client_config(definition) is not None
        self._decoded = IdentityMemo(self._decode, DECODED_CACHE_SIZE)  # all readers of an object share the work and the result
        self._resources: dict[str, Resource] = {}
        self.spec_id = (definition["metadata"].get("uid"), definition["metadata"].get("generation"))
        self.versions = {f"{spec['group']}/{each['name']}": each for each in spec["versions"]}
        has_default_status = "status" in defaults.default({}, schema_of(version))
        self.is_plain = len(self.versions) == 1 and definition["metadata"].get("generation", 1) == 1 and not has_default_status
        self.stored = self.resource(f"{spec['group']}/{version['name']}")
        self.is_terminating = False
        self.oldest_revision = 0
        self.inherited_revision = 0
        self.on_end: dict[Callable[[], object], None] = {}

    def resource(self, api_version: str) -> Resource:
        """Return the resource in a version. Raises ApiError 404 if the CRD does not list it."""
        if api_version not in self._resources:
            if api_version not in self.versions:
                raise no_such_resource()
            kind = kind_of(self._definition, self.versions[api_version])
            resource = self._resources[api_version] = Resource(kind, custom_prefix(kind), self)
            resource.list_kind = self._definition["status"]["acceptedNames"].get("listKind") or resource.list_kind
        return self._resources[api_version]

    def read(self, stored: Sequence[Object], api_version: str, options: Mapping[str, Any] = NO_OPTIONS) -> Objects:
        """Return stored objects in a version. ``options`` are those of the request. Raises ApiError 500."""
        if self.inherited_revision and not self.is_plain:
            stored = [self._with_fitting_version(obj, api_version) for obj in stored]
        return self._convert_and_prune(self._decode_all(stored), api_version, options)

    def _with_fitting_version(self, stored: Object, api_version: str) -> Object:
        """Give an inherited object another version if its own is gone, or would prune fields that ``api_version`` may have.

        Up to 0.5.0, an object kept the version of its creation, and the fields of every version that it was written in.
        """
        if int(stored["metadata"].get("resourceVersion") or 0) > self.inherited_revision:
            return stored
        is_dropped = stored["apiVersion"] not in self.versions
        if self._has_webhook:  # only the webhook knows how the fields of two versions correspond
            return {**stored, "apiVersion": self.stored.api_version} if is_dropped else stored
        if is_dropped or self.pruned(stored) is not stored:
            return {**stored, "apiVersion": api_version}
        return stored

    def read_now(self, stored: Sequence[Object], api_version: str) -> list[Object]:
        """``read`` for a caller that cannot wait. If the webhook takes time, each object keeps its own version. Raises ApiError 500."""
        reading = self.read(stored, api_version)
        try:
            _, call = next(reading)
            if (reply := self._ask(call)) is not None:
                reading.send(reply)
        except StopIteration as stop:
            objects: list[Object] = stop.value
            return objects
        return self._decode_all(stored)

    def peek(self, stored: Sequence[Object]) -> list[Object]:
        """Return stored objects in the storage version. If that fails or needs the webhook, each keeps its own version."""
        if not (self.is_plain or self._has_webhook):
            with suppress(ApiError):
                return self.read_now(stored, self.stored.api_version)
        return self._decode_all(stored)

    def write(self, obj: Object, options: Mapping[str, Any]) -> Generator[Any, Any, Object]:
        """Return an object as it is to be stored. Raises ApiError 500."""
        (stored,) = yield from self._convert_and_prune([obj], self.stored.api_version, options)
        return stored

    def convert(self, objects: list[Object], api_version: str, options: Mapping[str, Any]) -> Objects:
        """Convert objects to a version, with at most one call of the webhook. Raises ApiError 500."""
        others = [obj for obj in objects if obj["apiVersion"] != api_version]
        if not others:
            return objects
        for obj in others:
            if obj["apiVersion"] not in self.versions:
                raise ApiError(500, "", f"request to convert CR from an invalid group/version: {obj['apiVersion']}")
        if not self._has_webhook or "skipsConversion" in options:
            return [obj if obj["apiVersion"] == api_version else {**obj, "apiVersion": api_version} for obj in objects]
        converted = iter((yield from self._call_webhook(self._definition, others, api_version)))
        return [obj if obj["apiVersion"] == api_version else next(converted) for obj in objects]

    def _convert_and_prune(self, objects: list[Object], api_version: str, options: Mapping[str, Any]) -> Objects:
        converted = yield from self.convert(objects, api_version, options)
        return [new if new is old else self.pruned(new) for new, old in zip(converted, objects)]

    def _decode_all(self, stored: Sequence[Object]) -> list[Object]:
        return list(stored if self.is_plain else map(self._decoded, stored))

    def _decode(self, stored: Object) -> Object:
        """Return a stored object with the fields and defaults that its version has now."""
        if stored["apiVersion"] not in self.versions:
            return stored
        return self.resource(stored["apiVersion"]).kind.default(self.pruned(stored))

    def pruned(self, obj: Object) -> Object:
        """Return an object without the fields that its version does not declare."""
        content = without_keys(obj, "metadata")
        pruned = schema.clean(content, self.resource(obj["apiVersion"]).kind.schema)
        return obj if pruned is content else {**pruned, "metadata": obj["metadata"]}
