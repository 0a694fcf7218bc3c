"""Merge the OpenAPI documents of aggregated API servers into this server's.

OpenAPI v3 has one document per group version, which is listed here and served by the backend. OpenAPI v2 is a single document, so the
backends' paths and the definitions that they reference are merged into it. A conflicting definition name gets a numeric suffix.

Upstream: kube-aggregator/pkg/controllers/{openapi,openapiv3}/aggregator, kube-openapi/pkg/aggregator.
"""

import asyncio
import re
from collections.abc import Callable, Iterable, Mapping
from typing import NamedTuple

import orjson

from kubesim.apiserver.api_services import Backend
from kubesim.apiserver.outside import Outside, Reply
from kubesim.kernel.time import SECOND
from kubesim.types import Object

ASKER = {"username": "system:aggregator", "groups": ["system:authenticated"]}
TIMEOUT_NS = 5 * SECOND
DEFINITIONS = "#/definitions/"
_REFERENCE = re.compile(r'"\$ref":"#/definitions/([^"]+)"')


class Described(NamedTuple):
    """The backends' OpenAPI: the locations of v3 documents by path, and v2 documents reduced to the aggregated paths."""

    urls: Mapping[str, str]
    specs: tuple[Object, ...]


NOTHING = Described({}, ())


async def describe(backends: Mapping[tuple[str, str], Backend], outside: Outside) -> Described:
    """Fetch both OpenAPI versions from each available backend, skipping those that have none or do not respond."""
    places: dict[tuple[str, str, int], list[str]] = {}
    by_place: dict[tuple[str, str, int], Backend] = {}
    for (group, version), backend in sorted(backends.items()):
        if backend.is_available:
            places.setdefault(backend.place, []).append(f"apis/{group}/{version}")
            by_place[backend.place] = backend
    asked = [_document(by_place[place], outside, path) for place in places for path in ("/openapi/v3", "/openapi/v2")]
    answers = iter(await asyncio.gather(*asked))
    urls: dict[str, str] = {}
    specs = []
    for paths in places.values():
        index, spec = next(answers), next(answers)
        listed = index.get("paths") or {}
        urls |= {path: listed[path]["serverRelativeURL"] for path in paths if path in listed}
        if kept := {path: item for path, item in (spec.get("paths") or {}).items() if _is_below(path, paths)}:
            specs.append({"paths": kept, "definitions": spec.get("definitions") or {}})
    return Described(urls, tuple(specs))


def _is_below(path: str, prefixes: Iterable[str]) -> bool:
    return any(f"{path}/".startswith(f"/{prefix}/") for prefix in prefixes)


async def _document(backend: Backend, outside: Outside, path: str) -> Object:
    answered: asyncio.Future[Reply] = asyncio.get_running_loop().create_future()
    namespace, name, port = backend.place
    question = backend.question(f"https://{name}.{namespace}.svc:{port}{path}", ASKER, "GET", timeout_ns=TIMEOUT_NS)
    outside.ask_later(question, answered.set_result)
    reply = await answered
    try:
        found = orjson.loads(reply.body) if reply.status == 200 and not reply.failure else {}
    except orjson.JSONDecodeError:
        found = {}
    return found if isinstance(found, dict) else {}


def merged(own: Object, specs: Iterable[Object]) -> Object:
    """Merge the backends' paths into an OpenAPI v2 document."""
    paths, definitions = dict(own["paths"]), dict(own["definitions"])
    for spec in specs:
        used = _used(spec)
        names = {name: _free(name, definition, definitions) for name, definition in used.items()}
        rename = _renaming(names)
        definitions |= {names[name]: rename(definition) for name, definition in used.items()}
        paths = {**rename(spec["paths"]), **paths}
    return {**own, "paths": paths, "definitions": definitions}


def _used(spec: Object) -> Object:
    """The definitions that the paths refer to, directly or not."""
    found: Object = {}
    waiting = _REFERENCE.findall(orjson.dumps(spec["paths"]).decode())
    while waiting:
        name = waiting.pop()
        if name not in found and name in spec["definitions"]:
            found[name] = spec["definitions"][name]
            waiting += _REFERENCE.findall(orjson.dumps(found[name]).decode())
    return dict(sorted(found.items()))


def _free(name: str, definition: Object, taken: Object) -> str:
    """The first of ``name``, ``name_v2``, ``name_v3``, ... that is unused or already holds the same definition."""
    chosen, number = name, 1
    while taken.get(chosen, definition) != definition:
        number += 1
        chosen = f"{name}_v{number}"
    return chosen


def _renaming(names: Mapping[str, str]) -> Callable[[Object], Object]:
    if all(name == new for name, new in names.items()):
        return lambda document: document

    def replaced(match: re.Match[str]) -> str:
        return f'"$ref":"{DEFINITIONS}{names.get(match[1], match[1])}"'

    return lambda document: orjson.loads(_REFERENCE.sub(replaced, orjson.dumps(document).decode()))
