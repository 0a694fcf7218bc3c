"""Build the discovery documents under /api and /apis from the routing table, which lists every served resource.

Legacy discovery has one document per group and version. Aggregated discovery returns all groups and resources in one response.

A ``Route`` describes one resource in one version. Its ``row`` is a dict of the discovery data, such as the verbs and short names.

Upstream: apiserver/pkg/endpoints/discovery (and its aggregated package).
"""

from kubesim.server.apiserver.discovery.routes import Route, Routes
from kubesim.types import Object

DISCOVERY_VERSION = "apidiscovery.k8s.io/v2"


def api_versions(server_address: str) -> Object:
    addresses = [{"clientCIDR": "0.0.0.0/0", "serverAddress": server_address}]
    return {"kind": "APIVersions", "versions": ["v1"], "serverAddressByClientCIDRs": addresses}


def group_list(routes: Routes) -> Object:
    """The document at /apis."""
    return {"kind": "APIGroupList", "apiVersion": "v1", "groups": routes.groups}


def group(routes: Routes, name: str) -> Object | None:
    """The document at /apis/GROUP, or None if the group is not served."""
    for found in routes.groups:
        if found["name"] == name:
            return {"kind": "APIGroup", "apiVersion": "v1", **found}
    return None


def resource_list(routes: Routes, group_name: str, version: str) -> Object | None:
    """The document that lists the resources and subresources of a group version, or None if that is not served."""
    found = routes.of_version(group_name, version)
    if not found and not _is_listed(routes, group_name, version):
        return None
    entries = [entry for route in found for entry in _legacy_entries(route)]
    group_version = f"{group_name}/{version}" if group_name else version
    document: Object = {"kind": "APIResourceList"}
    if group_name:
        document["apiVersion"] = "v1"
    return {**document, "groupVersion": group_version, "resources": entries}


def _is_listed(routes: Routes, group_name: str, version: str) -> bool:
    """Whether the document at /apis lists a group version."""
    groups = (api_group for api_group in routes.groups if api_group["name"] == group_name)
    return any(each["version"] == version for api_group in groups for each in api_group["versions"])


def _legacy_entries(route: Route) -> list[Object]:
    row = route.row
    entry: Object = {
        "name": route.plural,
        "singularName": row["singular"],
        "namespaced": route.namespaced,
        "kind": route.kind,
        "verbs": row["verbs"],
    }
    for key in ("shortNames", "categories", "storageVersionHash"):
        if row.get(key):
            entry[key] = row[key]
    entries = [entry]
    for name, subresource_entry in route.subresources.items():
        group_and_version = {key: subresource_entry[key] for key in ("group", "version") if subresource_entry.get(key)}
        entries.append(
            {
                "name": f"{route.plural}/{name}",
                "singularName": "",
                "namespaced": route.namespaced,
                **group_and_version,
                "kind": subresource_entry["kind"],
                "verbs": subresource_entry["verbs"],
            }
        )
    return entries


def aggregated(routes: Routes, is_core: bool) -> Object:
    """The aggregated discovery document at /api (with ``is_core``) or at /apis."""
    items: list[Object] = []
    if is_core:
        items.append({"metadata": {}, "versions": [_aggregated_version(routes, "", "v1")]})
    else:
        for api_group in routes.groups:
            versions = [_aggregated_version(routes, api_group["name"], each["version"]) for each in api_group["versions"]]
            items.append({"metadata": {"name": api_group["name"]}, "versions": versions})
    return {"kind": "APIGroupDiscoveryList", "apiVersion": DISCOVERY_VERSION, "metadata": {}, "items": items}


def _aggregated_version(routes: Routes, group_name: str, version: str) -> Object:
    backend = routes.backends.get((group_name, version))
    if backend is not None:  # an aggregated API server serves this version
        found = _backend_resources(backend.resources) if backend.is_available else []
        return {"version": version, **({"resources": found} if found else {}), "freshness": "Current" if found else "Stale"}
    resources = [_aggregated_resource(route) for route in routes.of_version(group_name, version)]
    return {"version": version, "resources": resources, "freshness": "Current"}


def _aggregated_resource(route: Route) -> Object:
    row = route.row
    entry: Object = {
        "resource": route.plural,
        "responseKind": _response_kind(row["kind"], row.get("responseGroup", ""), row.get("responseVersion", "")),
        "scope": "Namespaced" if route.namespaced else "Cluster",
        "singularResource": row["singular"],
        "verbs": row["verbs"],
    }
    for key in ("shortNames", "categories"):
        if row.get(key):
            entry[key] = row[key]
    if route.subresources:
        default_group, default_version = (route.group, route.version) if route.is_custom else ("", "")
        entry["subresources"] = [
            {
                "subresource": name,
                "responseKind": _response_kind(
                    subresource_entry["kind"],
                    subresource_entry.get("group", default_group),
                    subresource_entry.get("version", default_version),
                ),
                "verbs": subresource_entry["verbs"],
            }
            for name, subresource_entry in route.subresources.items()
        ]
    return entry


def _backend_resources(entries: list[Object] | None) -> list[Object]:
    """Convert a backend's APIResourceList to aggregated discovery entries, nesting subresources under their resource."""
    found: dict[str, Object] = {}
    for entry in sorted(entries or (), key=lambda entry: "/" in entry["name"]):  # resources before subresources
        plural, _, subresource = entry["name"].partition("/")
        kind = _response_kind(entry.get("kind", ""), entry.get("group", ""), entry.get("version", ""))
        scope = "Namespaced" if entry.get("namespaced") else "Cluster"
        if not subresource:
            found[plural] = {"resource": plural, "responseKind": kind, "scope": scope, "singularResource": entry.get("singularName", ""),
                             "verbs": entry.get("verbs") or []}  # fmt: skip
            found[plural] |= {key: entry[key] for key in ("shortNames", "categories") if entry.get(key)}
            continue
        # A subresource without a parent gets an empty one, because clients require it.
        parent = found.setdefault(plural, {"resource": plural, "responseKind": _response_kind("", "", ""), "scope": scope,
                                           "singularResource": "", "verbs": []})  # fmt: skip
        child = {"subresource": subresource, "responseKind": kind, "verbs": entry.get("verbs") or []}
        parent.setdefault("subresources", []).append(child)
    return list(found.values())


def _response_kind(kind: str, group_name: str, version: str) -> Object:
    return {"group": group_name, "version": version, "kind": kind}


def root_paths(routes: Routes, health_checks: dict[str, tuple[str, ...]]) -> list[str]:
    """Return the sorted paths for the index at /. ``health_checks`` maps each health endpoint to the names of its checks."""
    paths = {
        "/.well-known/openid-configuration", "/api", "/api/v1", "/apis", "/apis/", "/flagz", "/healthz", "/livez", "/metrics",
        "/metrics/slis", "/openapi/v2", "/openapi/v3", "/openapi/v3/", "/openid/v1/jwks", "/readyz", "/statusz", "/version",
    }  # fmt: skip
    for api_group in routes.groups:
        paths.add(f"/apis/{api_group['name']}")
        paths |= {f"/apis/{each['groupVersion']}" for each in api_group["versions"]}
    for prefix, checks in health_checks.items():
        paths |= {f"/{prefix}/{check}" for check in checks}
    return sorted(paths)
