"""The routes of custom resources: each served version of each CRD, which also appears in discovery and OpenAPI.

A non-storage version is a view of the stored object. With conversion strategy None only ``apiVersion`` differs; otherwise the CRD's webhook
converts it.
"""

from base64 import b64encode
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from hashlib import sha256

from kubesim.api.crd.conversion import client_of
from kubesim.api.crd.custom_kind import kind_of, schema_of, served_versions, storage_version, version_rank
from kubesim.api.kinds.contract import Kind
from kubesim.api.views import View
from kubesim.apiserver.custom_resources import CustomResources
from kubesim.apiserver.server import ApiServer
from kubesim.server.apiserver.call import Call
from kubesim.server.apiserver.discovery.routes import Routes, route_of
from kubesim.types import Object

VERBS = ["delete", "deletecollection", "get", "list", "patch", "create", "update", "watch"]
SUBRESOURCE_VERBS = ["get", "patch", "update"]


class CustomRoutes:
    """Keeps the custom resource routes in sync with the CRDs that the apiserver serves."""

    def __init__(self, routes: Routes, resources: CustomResources) -> None:
        self._routes = routes
        self._resources = resources
        self._added: dict[tuple[str, str, str], tuple[Object, Object]] = {}  # the row of each route, and its definition's spec
        resources.observers.append(self.refresh)
        self.refresh()

    def refresh(self) -> None:
        """Add and remove routes and groups. O(definitions)."""
        wanted: dict[tuple[str, str, str], tuple[Object, Object]] = {}
        for definition in self._resources.served.values():
            for version in served_versions(definition):
                row = row_of(definition, version)
                wanted[row["group"], row["version"], row["plural"]] = row, definition["spec"]
        for key, source in self._added.items():
            if wanted.get(key) != source:
                self._routes.remove(*key)
        for key, (row, spec) in wanted.items():
            if self._added.get(key) != (row, spec):
                self._routes.add(route_of(row)._replace(view=_view_of(self._resources, row)))
        self._added = wanted


def row_of(definition: Object, version: Object) -> Object:
    """The discovery entry of one version."""
    spec = definition["spec"]
    names = (definition.get("status") or {}).get("acceptedNames") or spec["names"]
    given = version.get("subresources") or {}
    subresources: Object = {}
    if given.get("status") is not None:
        subresources["status"] = {"kind": names["kind"], "verbs": SUBRESOURCE_VERBS}
    if given.get("scale") is not None:
        subresources["scale"] = {"group": "autoscaling", "version": "v1", "kind": "Scale", "verbs": SUBRESOURCE_VERBS}
    stored = storage_version(definition)["name"]
    digest = sha256(f"{spec['group']}/{stored}/{names['kind']}".encode()).digest()[:8]
    row: Object = {
        "group": spec["group"], "version": version["name"], "kind": names["kind"], "plural": names["plural"],
        "singular": names.get("singular") or "", "namespaced": spec["scope"] == "Namespaced", "verbs": VERBS, "subresources": subresources,
        "listKind": names["listKind"], "responseGroup": spec["group"], "responseVersion": version["name"],
        "shortNames": names.get("shortNames") or [], "categories": names.get("categories") or [],
        "storageVersionHash": b64encode(digest).decode(), "schema": schema_of(version), "definition": definition["metadata"]["name"],
    }  # fmt: skip
    if version.get("deprecated"):
        row["deprecation"] = version.get("deprecationWarning") or _deprecation(definition, version["name"])
    return row


def _deprecation(definition: Object, name: str) -> str:
    """The default deprecation warning. It recommends the preferred non-deprecated version, if that ranks higher."""
    group, kind = definition["spec"]["group"], definition["spec"]["names"]["kind"]
    better = [each["name"] for each in served_versions(definition) if not each.get("deprecated")]
    use = f"; use {group}/{better[0]} {kind}" if better and version_rank(better[0]) < version_rank(name) else ""
    return f"{group}/{name} {kind} is deprecated{use}"


def _view_of(resources: CustomResources, row: Object) -> View | None:
    """The view that serves a non-storage version."""
    definition = resources.served[row["definition"]]
    if storage_version(definition)["name"] == row["version"]:
        return None
    version = next(each for each in definition["spec"]["versions"] if each["name"] == row["version"])
    kind = kind_of(definition, version)
    stored = kind_of(definition)
    paths = [each["jsonPath"].removeprefix(".") for each in version.get("selectableFields") or ()]
    names = {name: name for name in ("metadata.name", "metadata.namespace", *paths)}
    if client_of(definition) is not None:
        return Converted(kind, kind.resource, _as(kind), _as(stored), names, resources=resources, definition=definition)
    return View(kind, kind.resource, _as(kind), _as(stored), names, is_renamed=True)


@dataclass(frozen=True, kw_only=True)
class Converted(View):
    """A view that converts through a webhook. It is bound to a call, which waits for the webhook's response.

    An unbound view knows only the version's name, which is enough for bookmarks. Watch events go through ``converting``.
    """

    resources: CustomResources
    definition: Object
    _many: Callable[[Sequence[Object], str], list[Object]] | None = None

    def bound(self, server: ApiServer, call: Call) -> "Converted":
        """The view of one call."""

        def many(objects: Sequence[Object], api_version: str) -> list[Object]:
            if not objects:
                return []
            found: list[Object] = call.once(server.go_on, self.resources.convert(self.definition, objects, api_version), None)
            return found

        stored = kind_of(self.definition).api_version
        return replace(self, _many=many, shown=lambda obj: many([obj], self.kind.api_version)[0], stored=lambda obj: many([obj], stored)[0])

    def shown_list(self, answer: Object) -> Object:
        """Convert a list of stored objects in one webhook request."""
        assert self._many is not None
        return {**answer, "apiVersion": self.kind.api_version, "items": self._many(answer["items"], self.kind.api_version)}


def _as(kind: Kind) -> Callable[[Object], Object]:
    return lambda obj: {**obj, "apiVersion": kind.api_version}
