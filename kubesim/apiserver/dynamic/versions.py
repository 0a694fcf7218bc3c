"""Converts the objects of a request under admission to the API version that a webhook or policy matches, and mutations back.

The write pipeline works on the stored version. A custom resource is converted by its CRD's conversion webhook, or else only gets another
``apiVersion``. Events and HorizontalPodAutoscalers are converted by ``kubesim.api.views``. A version is named by its ``apiVersion``.
The conversions are generators that yield the HTTP request to a conversion webhook and are resumed with the reply.

An ``Operation`` is the request under admission. Its ``body_kind`` is None unless the body is not the object itself, as with an Eviction;
such a body is never converted. A *view* is the second served version of a built-in resource, with functions that convert to and from it.

Upstream: apiserver/pkg/admission/conversion.go, apimachinery/pkg/runtime/mapper.go (equivalent resources).
"""

from collections.abc import Callable, Generator, Mapping, Sequence
from typing import Any

from kubesim.api import schema
from kubesim.api.always import complete
from kubesim.api.crd.conversion import webhook_client_config
from kubesim.api.crd.custom_kind import kind_of
from kubesim.api.errors import ApiError, WebhookFailed
from kubesim.api.kinds.contract import Kind
from kubesim.api.views import view_of_stored
from kubesim.apiserver.dynamic.operation import Operation
from kubesim.types import Object

Convert = Callable[[Object, Sequence[Object], str], Generator[Any, Any, list[Object]]]  # takes a CRD, objects and the wanted apiVersion


class ConversionError(WebhookFailed):
    """A conversion webhook has failed during admission. ``cause`` is the message without upstream's prefix for internal errors."""

    def __init__(self, cause: str) -> None:
        super().__init__(500, "InternalError", f"Internal error occurred: {cause}", {"causes": [{"message": cause}]})
        self.cause = cause


class VersionConverter:
    """Converts between the versions of a resource. ``definitions`` are the served CRDs by name, and ``convert`` calls a CRD's webhook."""

    def __init__(self, definitions: Mapping[str, Object], convert: Convert) -> None:
        self._definitions = definitions
        self._convert = convert
        self._kinds: dict[tuple[str, str], tuple[Object, Kind]] = {}  # (resource, apiVersion) -> (the CRD, the Kind built from it)

    def versions_of(self, operation: Operation) -> Sequence[str]:
        """Return the versions of the resource: that of the request, and then the equivalent ones in the order of their declaration."""
        kind, requested = operation.resource.kind, operation.request_version
        definition = self._definitions.get(kind.resource)
        if kind.is_custom and definition is not None:
            versions = [f"{kind.group}/{each['name']}" for each in definition["spec"]["versions"]]
        else:
            view = view_of_stored(operation.resource.name)
            versions = [] if view is None else [operation.resource.api_version, view.kind.api_version]
        return (requested, *(each for each in versions if each != requested))

    def prepare(self, operation: Operation, version: str) -> Generator[Any, Any, None]:
        """Convert the new and the old object, so that ``Operation.external_form`` can return them. Raises ConversionError."""
        if not operation.needs_conversion(version):
            return
        for obj in (operation.obj, operation.old):
            if obj is None or (id(obj), version) in operation.converted:
                continue
            view = view_of_stored(operation.resource.name)
            if view is None:
                converted = yield from self._convert_custom(operation, obj, version)
            else:
                converted = complete(view.to_served(obj), view.kind.schema)  # adds the empty fields that Go always serializes
            operation.converted[id(obj), version] = (obj, converted)  # keeps ``obj`` alive, so that its id is not reused

    def to_stored(self, operation: Operation, mutated: Object, version: str) -> Generator[Any, Any, Object]:
        """Decode and default an object that was mutated in ``version``, and return it in the stored version. Raises ConversionError."""
        kind, body_kind = operation.resource.kind, operation.body_kind
        if body_kind is not None:
            return schema.clean(mutated, body_kind.schema) if body_kind.schema else mutated
        mutated = {**mutated, "apiVersion": version}
        if operation.needs_conversion(version):
            view = view_of_stored(operation.resource.name)
            if view is None:
                defaulted = self._kind_in(operation, version).default(mutated)
                mutated = yield from self._convert_custom(operation, defaulted, operation.resource.api_version)
            else:
                mutated = view.stored(schema.clean(mutated, view.kind.schema))
        return kind.default(schema.clean(mutated, kind.schema))

    def schema_in(self, operation: Operation, version: str) -> str:
        """Return the name of the schema of the request's body in a version, or "" if there is none."""
        return self._kind_in(operation, version).schema if operation.body_kind is None else operation.body_kind.schema

    def _kind_in(self, operation: Operation, version: str) -> Kind:
        resource = operation.resource
        if not operation.needs_conversion(version):
            return resource.kind
        view = view_of_stored(resource.name)
        if view is not None:
            return view.kind
        definition = self._definition(operation)
        built_from, kind = self._kinds.get((resource.name, version), (None, resource.kind))
        if built_from is not definition:
            name = version.rpartition("/")[2]
            kind = kind_of(definition, next((each for each in definition["spec"]["versions"] if each["name"] == name), None))
            self._kinds[resource.name, version] = (definition, kind)
        return kind

    def _definition(self, operation: Operation) -> Object:
        """Return the resource's CRD. Raises ConversionError if it was deleted while the request waited for a webhook."""
        definition = self._definitions.get(operation.resource.name)
        if definition is None:
            raise ConversionError(f"the CustomResourceDefinition {operation.resource.name} is no longer served")
        return definition

    def _convert_custom(self, operation: Operation, obj: Object, version: str) -> Generator[Any, Any, Object]:
        definition = self._definition(operation)
        # With kubesim's internal request option "skipsConversion", admission does not call the webhook even if there is one.
        if webhook_client_config(definition) is None or "skipsConversion" in operation.request.options:
            return {**obj, "apiVersion": version}
        try:
            (converted,) = yield from self._convert(definition, [obj], version)
        except ApiError as error:
            raise ConversionError(error.message) from None
        return converted
