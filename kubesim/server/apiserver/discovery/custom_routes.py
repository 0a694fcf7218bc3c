"""Add a route to the API server's routing table for each served version of each CRD. Discovery and OpenAPI are built from the routes.

A route's discovery entry is a dict with the resource's group, version, names, verbs and schema.

Objects are stored in one version. A route for another version has a ``View``, which converts a stored object to the requested version and
back. With conversion strategy None, only ``apiVersion`` changes; otherwise the CRD's webhook converts the objects.
"""

from base64 import b64encode
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from hashlib import sha256

from kubesim.api.crd.conversion import webhook_client_config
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
        self._added: dict[tuple[str, str, str], tuple[Object, Object]] = {}  # (group, version, plural) -> (discovery entry, CRD spec)
        resources.observers.append(self.refresh)
        self.refresh()

    def refresh(self) -> None:
        """Add, replace and remove routes to match the served CRDs. O(CRDs)."""
        wanted: dict[tuple[str, str, str], tuple[Object, Object]] = {}
        for definition in self._resources.served.values():
            for version in served_versions(definition):
                entry = discovery_entry(definition, version)
                wanted[entry["group"], entry["version"], entry["plural"]] = entry, definition["spec"]
        for key, entry_and_spec in self._added.items():
            if wanted.get(key) != entry_and_spec:
                self._routes.remove(*key)
        for key, (entry, spec) in wanted.items():
            if self._added.get(key) != (entry, spec):
                self._routes.add(route_of(entry)._replace(view=_view_of(self._resources, entry)))
        self._added = wanted


def discovery_entry(definition: Object, version: Object) -> Object:
    """Build the discovery entry for one version of a CRD."""
    spec = definition["spec"]
    names = (definition.get("status") or {}).get("acceptedNames") or spec["names"]
    declared = version.get("subresources") or {}
    subresources: Object = {}
    if declared.get("status") is not None:
        subresources["status"] = {"kind": names["kind"], "verbs": SUBRESOURCE_VERBS}
    if declared.get("scale") is not None:
        subresources["scale"] = {"group": "autoscaling", "version": "v1", "kind": "Scale", "verbs": SUBRESOURCE_VERBS}
    stored_version = storage_version(definition)["name"]
    digest = sha256(f"{spec['group']}/{stored_version}/{names['kind']}".encode()).digest()[:8]
    entry: Object = {
        "group": spec["group"], "version": version["name"], "kind": names["kind"], "plural": names["plural"],
        "singular": names.get("singular") or "", "namespaced": spec["scope"] == "Namespaced", "verbs": VERBS, "subresources": subresources,
        "listKind": names["listKind"], "responseGroup": spec["group"], "responseVersion": version["name"],
        "shortNames": names.get("shortNames") or [], "categories": names.get("categories") or [],
        "storageVersionHash": b64encode(digest).decode(), "schema": schema_of(version), "definition": definition["metadata"]["name"],
    }  # fmt: skip
    if version.get("deprecated"):
        entry["deprecation"] = version.get("deprecationWarning") or _deprecation_warning(definition, version["name"])
    return entry


def _deprecation_warning(definition: Object, name: str) -> str:
    """The default deprecation warning. It recommends the best non-deprecated version, if that is preferred to version ``name``."""
    group, kind = definition["spec"]["group"], definition["spec"]["names"]["kind"]
    current_versions = [each["name"] for each in served_versions(definition) if not each.get("deprecated")]
    advice = ""
    # ``version_rank`` is a sort key, so the preferred version has the smaller value.
    if current_versions and version_rank(current_versions[0]) < version_rank(name):
        advice = f"; use {group}/{current_versions[0]} {kind}"
    return f"{group}/{name} {kind} is deprecated{advice}"


def _view_of(resources: CustomResources, entry: Object) -> View | None:
    """Return the view for the version of a discovery entry, or None if that is the storage version."""
    definition = resources.served[entry["definition"]]
    if storage_version(definition)["name"] == entry["version"]:
        return None
    version = next(each for each in definition["spec"]["versions"] if each["name"] == entry["version"])
    kind = kind_of(definition, version)
    stored_kind = kind_of(definition)
    paths = [each["jsonPath"].removeprefix(".") for each in version.get("selectableFields") or ()]
    field_names = {name: name for name in ("metadata.name", "metadata.namespace", *paths)}
    to_served, to_storage = _api_version_setter(kind), _api_version_setter(stored_kind)
    if webhook_client_config(definition) is not None:  # the CRD has a conversion webhook
        return WebhookView(kind, kind.resource, to_served, to_storage, field_names, resources=resources, definition=definition)
    return View(kind, kind.resource, to_served, to_storage, field_names, differs_only_in_api_version=True)


@dataclass(frozen=True, kw_only=True)
class WebhookView(View):
    """A view that converts objects through the CRD's conversion webhook.

    Only the copy that ``for_request`` returns calls the webhook, because a request has to wait for the response. The original just replaces
    ``apiVersion``, which is enough for bookmarks. Watch events are converted by ``outbound/converting.py``.
    """

    resources: CustomResources
    definition: Object
    _convert_many: Callable[[Sequence[Object], str], list[Object]] | None = None

    def for_request(self, server: ApiServer, call: Call) -> "WebhookView":
        """Return a copy that calls the webhook on behalf of the HTTP request ``call``.

        A conversion raises Suspended to wait for the webhook. Once the webhook responds, the request's handler runs again from the
        start, and ``call.run_once`` returns the recorded result instead of converting again.
        """

        def convert_many(objects: Sequence[Object], api_version: str) -> list[Object]:
            if not objects:
                return []
            conversion = self.resources.convert(self.definition, objects, api_version)  # a generator, which ``run_handler`` drives
            converted: list[Object] = call.run_once(server.run_handler, conversion, None)  # sending None starts the generator
            return converted

        storage_api_version = kind_of(self.definition).api_version
        return replace(
            self,
            _convert_many=convert_many,
            to_served=lambda obj: convert_many([obj], self.kind.api_version)[0],
            stored=lambda obj: convert_many([obj], storage_api_version)[0],  # the inverse of ``to_served``
        )

    def list_to_served(self, stored_list: Object) -> Object:
        """Convert a list of stored objects in one webhook request."""
        assert self._convert_many is not None
        return {
            **stored_list,
            "apiVersion": self.kind.api_version,
            "items": self._convert_many(stored_list["items"], self.kind.api_version),
        }


def _api_version_setter(kind: Kind) -> Callable[[Object], Object]:
    return lambda obj: {**obj, "apiVersion": kind.api_version}
