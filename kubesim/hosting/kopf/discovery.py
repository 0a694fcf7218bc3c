"""Shortens kopf's discovery of the API, which would take a quarter of a short run.

Only the list of groups is fetched over HTTP. That request lets the cluster establish the CRDs that a startup handler has just applied.
"""

from functools import cache
from importlib import import_module
from typing import Any

from kubesim.api import data
from kubesim.hosting.threads.patches.redirect import Function, Replacement
from kubesim.hosting.threads.thread import ProcessThread
from kubesim.server.apiserver.discovery import documents
from kubesim.server.apiserver.discovery.routes import Routes
from kubesim.types import Object

_resources: dict[tuple[str, str], Any] = {}  # kopf's own objects, by API group and version


def replacements() -> list[Replacement]:
    """Return the patches of kopf."""
    return [
        (import_module("kopf._cogs.clients.api"), "get", _get),
        (import_module("kopf._cogs.clients.scanning"), "_read_version", _read_version),
    ]


async def _get(thread: ProcessThread, real: Function, url: str, **options: Any) -> Any:
    return _document(thread.runtime.routes, url) or await real(url, **options)


def _document(routes: Routes, url: str) -> Object | None:
    """Return the discovery document that the apiserver has at ``url``. None for any other URL, and for that of an aggregated API."""
    match url.split("/"):
        case ["", "api"]:
            return documents.api_versions("")
        case ["", "api", version]:
            return documents.resource_list(routes, "", version)
        case ["", "apis", group, version] if (group, version) not in routes.backends:
            return documents.resource_list(routes, group, version)
    return None


async def _read_version(thread: ProcessThread, real: Function, **options: Any) -> Any:
    """Read each group that is the same in every cluster only once."""
    key = options["group"], options["version"]
    if key not in _constant_groups():
        return await real(**options)
    if key not in _resources:
        _resources[key] = await real(**options)
    return _resources[key]


@cache
def _constant_groups() -> set[tuple[str, str]]:
    """Return the built-in API groups, with their versions, that do not depend on the release."""
    rows = data.load("resources")
    varying = {(row["group"], row["version"]) for row in rows if "needs" in row}
    return {(row["group"], row["version"]) for row in rows} - varying
