"""The methods of ``Cluster`` that create, read, change and delete objects, as kubectl does.

Arguments and results are copies. ``@recorded`` marks a method that changes the simulation, so that ``Cluster.fork`` can repeat the call.
"""

import builtins
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any, Unpack

from kubesim._base.long_call import long_call
from kubesim.api.plain import Interner, ListRecycler, copy
from kubesim.api.resource_metrics import metrics_resource
from kubesim.api.selectors import SelectorSource, as_text
from kubesim.apiserver.registry import Resource
from kubesim.apiserver.requests import Request
from kubesim.cluster.applying.apply import USER, Applier
from kubesim.cluster.applying.stored_hooks import delete_last_runs
from kubesim.cluster.journal import recorded
from kubesim.cluster.names import check_namespace, find_resource, resource_of
from kubesim.cluster.options import DeleteOptions, delete_fields
from kubesim.cluster.plane.bundled_crds import DEFINITIONS
from kubesim.cluster.plane.control_plane import ControlPlane
from kubesim.cluster.plane.metrics_api import MetricsApi
from kubesim.cluster.programs import spawned
from kubesim.cluster.programs.supervisor import Supervisor
from kubesim.cluster.selecting import stored_object, stored_objects
from kubesim.cluster.waiting.catch_up import CatchUp
from kubesim.drive import virtual
from kubesim.types import Object
from kubesim.workload.manifests import Manifest, Problem, from_objects
from kubesim.workload.render import render
from kubesim.workload.sources import load, missing_release_namespaces

Source = str | Path | Mapping[str, Any] | Manifest | Iterable[Any]


class ObjectsMixin:
    """Adds ``apply``, ``get``, ``list``, ``delete``, ``scale`` and ``patch`` to ``Cluster``."""

    # ``Cluster`` provides these attributes.
    parts: ControlPlane  # the components: apiserver, kubelets and so on
    supervisor: Supervisor  # runs the user's controllers and spawned functions
    warnings: builtins.list[Problem]
    _applier: Applier
    _catch_up: CatchUp
    _intern: Interner  # copies the user's values before they are stored
    _kubesim_recycler: ListRecycler  # copies the lists that the user reads

    @long_call
    def apply(self, *sources: Source, recursive: bool = False) -> builtins.list[Object]:
        """Create or update objects as ``kubectl apply`` does, and return copies of them as stored.

        All sources are checked before anything is written. Definitions, namespaces, classes and policies are applied before the
        objects that need them. A new Node gets a kubelet. Whatever is skipped or has no effect is added to ``warnings``.

        Args:
            sources: Files, folders, kustomizations, charts, YAML or JSON strings, dicts, client models, or iterables of these.
            recursive: Also read the subfolders of a folder.

        Raises:
            ManifestError: With every problem found.
        """
        existing = self.parts.apiserver.peek_all
        manifest = load(*sources, render=self._render, recursive=recursive, intern=self._intern, existing=existing)
        if manifest.releases:
            self._prepare_releases(manifest)
        return copy(self._apply(manifest))

    def _prepare_releases(self, manifest: Manifest) -> None:
        """Create the namespaces of the charts, and delete the last runs of their hooks, as Helm does."""
        apiserver = self.parts.apiserver
        if namespaces := missing_release_namespaces(manifest, apiserver.peek_all("namespaces")):
            self._apply(from_objects(namespaces))
        upgraded = {release.source for release in manifest.releases if release.is_upgrade}
        delete_last_runs(self, (item for item in manifest.items if item.source in upgraded))

    def _render(self, command: Sequence[str], source: str, namespace: str | None = None) -> str:
        """Render a kustomization, or a chart for this cluster's version and kinds."""
        apiserver = self.parts.apiserver
        return render(command, source, apiserver.release, apiserver.peek_all(DEFINITIONS), namespace)

    @recorded
    def _apply(self, manifest: Manifest) -> builtins.list[Object]:
        try:
            with virtual.session(self.parts.kernel):  # on several hosts, requests take virtual time
                return self._applier.apply(manifest, self.warnings)
        finally:
            self._catch_up.note_write()  # a manifest that fails may be applied in part

    def get(self, kind: str, name: str, namespace: str = "default") -> Object:
        """Return a copy of an object. Raises ApiError 404."""
        resource = self.__served_resource(kind)
        if resource is None:
            return self.__read_metrics(kind, namespace, name, label_selector="")
        if self._can_read_store(resource.name):
            return copy(stored_object(self.parts.apiserver, resource, *self._intern([namespace, name])))
        return self._call("get", kind, namespace, name)

    def list(self, kind: str, namespace: str = "", selector: SelectorSource = "") -> builtins.list[Object]:
        """Copies of the objects of a kind, in all namespaces when ``namespace`` is empty, by namespace and then by name.

        ``selector`` is a label selector such as ``"app=web"``, or a dict of labels.

        ``objects`` reads without copying. To create many Pods, ``apply`` them as one list, which is cheaper than a call for each.
        """
        check_namespace(namespace)
        label_selector = as_text(selector)
        resource = self.__served_resource(kind)
        if resource is None:
            return self.__read_metrics(kind, namespace, "", label_selector)["items"]
        if self._can_read_store(resource.name):
            objects = stored_objects(self.parts.apiserver, resource, *self._intern([namespace, label_selector]))
            return self._kubesim_recycler.copies(objects, resource.name, namespace, label_selector)
        options = {"labelSelector": label_selector} if label_selector else {}
        return self._call("list", kind, namespace, options=options)["items"]

    def __served_resource(self, kind: str) -> Resource | None:
        """Return the resource of a kind, or None for NodeMetrics and PodMetrics without a metrics server. Raises ValueError."""
        resource = find_resource(self.parts.apiserver, kind)
        if resource is not None or metrics_resource(kind):
            return resource
        return resource_of(self.parts.apiserver, kind)  # raises the error that suggests other kinds

    def __read_metrics(self, kind: str, namespace: str, name: str, label_selector: str) -> Object:
        """Get or list NodeMetrics or PodMetrics in place of a metrics server."""
        namespace, name, label_selector = self._intern([namespace, name, label_selector])
        return MetricsApi(self.parts.apiserver, self.parts.usage).read(kind, namespace, name, label_selector)

    def _can_read_store(self, resource: str) -> bool:
        """Return whether a read may bypass the apiserver and go directly to the store.

        A real request is needed for an aggregated API, during an outage, and in a function started with ``spawn``.
        """
        is_spawned = spawned.calling_process(self.supervisor) is not None
        return resource in self.parts.apiserver.registry.by_name and self.parts.is_serving and not is_spawned

    def delete(self, kind: str, name: str, namespace: str = "default", **options: Unpack[DeleteOptions]) -> None:
        """Delete an object as kubectl does: in the background, with its own grace period. Raises ApiError 404.

        ``options`` are fields of DeleteOptions, such as ``gracePeriodSeconds=0`` or ``propagationPolicy="Foreground"``. Any other
        raises TypeError.
        """
        self._call("delete", kind, namespace, name, options=delete_fields(options))

    def scale(self, kind: str, name: str, replicas: int, namespace: str = "default") -> Object:
        """Set the number of replicas through the scale subresource; returns the Scale. Raises ApiError 404 or 422."""
        return self._call(
            "patch", kind, namespace, name, obj={"spec": {"replicas": replicas}}, subresource="scale", options={"patchType": "merge"}
        )

    def patch(
        self, kind: str, name: str, body: Any, namespace: str = "default", patch_type: str = "strategic", *, subresource: str = ""
    ) -> Object:
        """Patch an object: ``strategic`` as kubectl does, ``merge`` or ``json``; returns it as stored. Raises ApiError 404, 409 or 422.

        Where the status is a subresource, only a patch with ``subresource="status"`` changes it.
        """
        return self._call("patch", kind, namespace, name, obj=body, subresource=subresource, options={"patchType": patch_type})

    @recorded
    def _call(self, verb: str, kind: str, namespace: str, name: str = "", **request_fields: Any) -> Any:
        resource = resource_of(self.parts.apiserver, kind)
        namespace, name, request_fields = self._intern([namespace if resource.namespaced else "", name, request_fields])
        request = Request(verb, resource.name, namespace, name, user=USER, **request_fields)
        if verb == "patch":
            request.options = {**request.options, "warnings": [], "warnsOfGates": True}
        try:
            result = spawned.send(self.supervisor, request)  # as the calling spawned function if there is one, else as the administrator
        finally:
            if verb not in ("get", "list"):  # a write that times out may have been stored
                self._catch_up.note_write()
        self.warnings += (Problem(f"{kind} {name}", text) for text in request.options.get("warnings", ()))
        if verb == "list" and resource.name in self.parts.apiserver.registry.by_name:  # an aggregated API may answer with any JSON
            selector = request.options.get("labelSelector", "")
            return {"items": self._kubesim_recycler.copies(result["items"], resource.name, namespace, selector)}
        return copy(result)
