"""``file``: the Events that a component elsewhere has filled into forms since it last sent anything, in one request.

Upstream's recorders send each Event by itself and write into their log what became of it. So nobody waits for the answer to a single
one, and those that are refused are nobody's business; only when etcd does not answer the whole request fails, and is sent again.
"""

from collections.abc import Generator
from typing import TYPE_CHECKING, Any

from kubesim._core.support.forms import Filled
from kubesim.api.errors import ApiError
from kubesim.apiserver.registry import Resource, no_such_method
from kubesim.apiserver.requests import NO_OPTIONS, Request
from kubesim.apiserver.subresources.binding import SUCCESS
from kubesim.apiserver.verbs.create import create
from kubesim.etcd.gathering import GATHERED_MAX

if TYPE_CHECKING:
    from kubesim.apiserver.server import ApiServer


def file(server: "ApiServer", resource: Resource, request: Request) -> Generator[Any, Any, Any]:
    """Store all ``sheets`` of an outbox, those that have to go the general way by their verb."""
    office, sheets, start = server.event_office, request.obj, 0
    if resource.name != office.resource:
        raise no_such_method()
    while start < len(sheets):
        writes = office.writes(sheets, start, GATHERED_MAX)
        if not writes:
            yield from _create(server, resource, sheets[start])
            start += 1
            continue
        answers = yield ("put_each", tuple(writes))
        for sheet, (key, event, _, _), answer in zip(sheets[start : start + len(writes)], writes, answers, strict=True):
            if isinstance(answer, Exception):  # its lease has ended meanwhile
                yield from _create(server, resource, sheet)
            elif answer:  # else it is there already: the request was sent twice
                office.written(key, event, answer)
        start += len(writes)
    return SUCCESS


def _create(server: "ApiServer", resource: Resource, sheet: Filled) -> Generator[Any, Any, None]:
    form = sheet.form
    request = Request("create", resource.name, form.namespace, sheet.name, sheet.whole(), "", NO_OPTIONS, form.user)
    try:
        yield from create(server, resource, request)
    except ApiError as error:
        if error.code >= 500:
            raise
