"""The API server's routing table: each served resource by group and version, with its verbs and subresources.

The built-in routes come from upstream's discovery data, and ``custom_routes.py`` adds those of CRDs. Most routes name a stored resource.
Some serve a stored resource in another API version (see ``kubesim.api.views``), and some, such as TokenReview, store nothing.

A ``Target`` is the parsed URL of a request: its group, version, resource, namespace, name and verb.
"""

from collections.abc import Iterable, Mapping
from typing import Any, NamedTuple

from kubesim.api.errors import bad_request, method_not_supported, not_found
from kubesim.api.kinds.registry import served_resources
from kubesim.api.release import DEFAULT_RELEASE, Release
from kubesim.apiserver.api_services import Backend
from kubesim.apiserver.registry import no_such_method, no_such_resource
from kubesim.server.apiserver.discovery.priorities import built_in, sorted_groups
from kubesim.server.apiserver.target import Target

DiscoveryEntry = dict[str, Any]  # a resource's entry in the discovery data: its names, verbs, subresources and so on
# The API verb for each HTTP method, on the URL of one object and on the URL of a collection.
ITEM_VERBS = {"GET": "get", "PUT": "update", "PATCH": "patch", "DELETE": "delete"}
SUBRESOURCE_VERBS = {**ITEM_VERBS, "POST": "create"}
COLLECTION_VERBS = {"GET": "list", "POST": "create", "DELETE": "deletecollection"}


class Route(NamedTuple):
    """One resource of one version. ``resource`` is its name as RBAC and the registry know it: ``plural`` or ``plural.group``."""

    group: str
    version: str
    plural: str
    kind: str
    namespaced: bool
    verbs: frozenset[str]
    subresources: Mapping[str, Mapping[str, Any]]
    resource: str
    row: DiscoveryEntry

    @property
    def is_custom(self) -> bool:
        """Whether this is the route of a custom resource. Its ``row`` then has the name of the CRD as ``definition``."""
        return "definition" in self.row

    @property
    def api_version(self) -> str:
        """``group/version``, or ``version`` for the core group."""
        return f"{self.group}/{self.version}" if self.group else self.version


def route_of(row: DiscoveryEntry) -> Route:
    """Build a route from a resource's discovery entry."""
    group, plural = row["group"], row["plural"]
    resource = f"{plural}.{group}" if group else plural
    verbs = frozenset(row["verbs"])
    return Route(group, row["version"], plural, row["kind"], row["namespaced"], verbs, row.get("subresources") or {}, resource, row)


class Routes:
    """All routes. ``groups`` are the API groups in discovery order; ``backends`` are the aggregated API servers."""

    def __init__(self, release: Release = DEFAULT_RELEASE) -> None:
        self.release = release
        self.groups = sorted_groups(built_in(release))
        self.backends: Mapping[tuple[str, str], Backend] = {}
        self._routes: dict[tuple[str, str, str], Route] = {}
        for route in map(route_of, served_resources(release)):
            self._routes[route.group, route.version, route.plural] = route
        self.generation = 0  # changes with any route, to invalidate derived caches

    def add(self, route: Route) -> None:
        """Add a route, replacing any other for the same group, version and plural."""
        self._routes[route.group, route.version, route.plural] = route
        self.generation += 1

    def remove(self, group: str, version: str, plural: str) -> None:
        """Stop serving a route."""
        del self._routes[group, version, plural]
        self.generation += 1

    def find(self, group: str, version: str, plural: str) -> Route | None:
        """Return the route of a resource, or None if it is not served."""
        return self._routes.get((group, version, plural))

    def has_group(self, group: str) -> bool:
        """Whether a group is served in any version."""
        return not group or any(api_group["name"] == group for api_group in self.groups)

    def is_plain_404(self, target: Target) -> bool:
        """Whether a path gets a plain-text 404: its group has custom resources, but not this version, resource or scope."""
        route = self._routes.get((target.group, target.version, target.resource))
        if route is not None and _fits_scope(target, route):
            return False
        return any(each.group == target.group and each.is_custom for each in self._routes.values())

    def of_version(self, group: str, version: str) -> list[Route]:
        """The routes of a group's version, in the table's order."""
        return [route for route in self._routes.values() if route.group == group and route.version == version]

    def all(self) -> Iterable[Route]:
        return self._routes.values()

    def resolve(self, target: Target, method: str) -> Route:
        """Return the route for a request. Raises ApiError 404 for an unknown path, or 405 for an unsupported method."""
        route = self._routes.get((target.group, target.version, target.resource))
        if route is None or (target.prefix == "api") != (not target.group):  # /api is for the core group only, and /apis for all others
            raise no_such_resource()
        if route.is_custom:
            return _resolve_custom(route, target)
        parts = target.parts  # the resource, then the name and the subresource if there are any
        # The deprecated form of a watch has "watch" after the version: /api/v1/watch/... or /apis/GROUP/VERSION/watch/...
        if target.verb == "watch" and "watch" in target.path.split("/")[2:5] and "watch" not in route.verbs:
            raise no_such_resource()
        if not route.namespaced and target.namespace and route.plural != "namespaces":
            raise no_such_resource()
        if route.namespaced and len(parts) > 1 and not target.namespace:
            raise no_such_resource()
        if len(parts) > 2:
            return self._resolve_subresource(route, target, method)
        allowed = ITEM_VERBS if len(parts) == 2 else COLLECTION_VERBS
        if not any(verb in route.verbs for verb in allowed.values()):
            raise no_such_resource()
        verb = allowed.get(method)
        if verb == "list" and target.verb == "watch":
            verb = "watch" if "list" in route.verbs else None
        if verb is None or verb not in route.verbs:
            raise no_such_method()
        if route.namespaced and not target.namespace and verb not in ("list", "watch"):
            raise no_such_method()
        return route

    @staticmethod
    def _resolve_subresource(route: Route, target: Target, method: str) -> Route:
        subresource = route.subresources.get(target.subresource)
        is_proxy = target.subresource == "proxy"
        if subresource is None or (len(target.parts) > 3 and not is_proxy):
            raise no_such_resource()
        verb = SUBRESOURCE_VERBS.get(method)
        if verb not in subresource["verbs"]:
            raise no_such_method()
        return route


def _fits_scope(target: Target, route: Route) -> bool:
    if route.namespaced:
        return bool(target.namespace) or target.verb in ("list", "watch")
    return not target.namespace


def _resolve_custom(route: Route, target: Target) -> Route:
    """Resolve a custom resource's route. Upstream's CRD handler dispatches on the verb alone. Raises ApiError 400, 404 or 405."""
    subresource = route.subresources.get(target.subresource)
    if target.subresource and subresource is None:
        raise not_found(route.resource, target.name)
    if target.verb not in (subresource["verbs"] if subresource else route.verbs):
        raise method_not_supported(route.resource, target.verb)
    if target.verb in ("update", "patch") and not target.name:
        raise bad_request("name must be provided")
    return route
