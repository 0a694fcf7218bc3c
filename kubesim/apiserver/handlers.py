"""The table of request handlers by verb and subresource."""

from collections.abc import Callable
from functools import partial

from kubesim._core.support.events import ServerSink
from kubesim.apiserver.driver import Handler
from kubesim.apiserver.pipeline import Pipeline, Strategy
from kubesim.apiserver.registry import Resource
from kubesim.apiserver.requests import Request
from kubesim.apiserver.subresources import approval, binding, eviction, finalize, pods, scale, status
from kubesim.apiserver.verbs import create, delete, patch, read, update

STRATEGIES = {  # by subresource
    "": Strategy(update.whole_update, is_whole=True),
    "status": Strategy(status.status_update),
    "approval": Strategy(approval.approved),
    "ephemeralcontainers": Strategy(pods.with_ephemeral_containers),
    "resize": Strategy(pods.resized),
}


def handlers(api: Pipeline, sink: ServerSink) -> dict[tuple[str, str], Callable[[Resource, Request], Handler]]:
    """The handlers of one server."""
    table: dict[tuple[str, str], Callable[..., Handler]] = {
        ("list", ""): read.list_,
        ("create", ""): create.create,
        ("createbatch", ""): partial(create.create_batch, sink),
        ("delete", ""): delete.delete,
        ("deletecollection", ""): delete.delete_collection,
        ("get", "scale"): scale.get_scale,
        ("update", "scale"): scale.update_scale,
        ("patch", "scale"): scale.patch_scale,
        ("create", "binding"): partial(binding.bind, binding.Binder(api.storage)),
        ("create", "eviction"): eviction.evict,
        ("update", "finalize"): partial(update.update, Strategy(finalize.finalized)),
    }
    for subresource, strategy in STRATEGIES.items():
        table["get", subresource] = read.get
        table["update", subresource] = partial(update.update, strategy)
        table["patch", subresource] = partial(patch.patch, strategy)
    return {route: partial(handler, api) for route, handler in table.items()}
