"""The controller that runs kwok's Stage objects.

kwok (Kubernetes WithOut Kubelet) fakes the lifecycle of Pods and Nodes. A Stage is its custom resource for one transition: a selector, a
delay, and steps such as a status patch. For each watched object, this controller chooses a matching Stage, waits, and applies its steps.

While any Stage applies to Pods, the simulated kubelets ignore new Pods and leave them to this controller. Nodes without a kubelet get a
Lease, as in kwok. A Stage that repeats itself, such as a heartbeat, uses a background timer, so that the cluster can still count as idle.

Upstream: kwok's pkg/kwok/controllers (stage_controller.go, pod_controller.go, node_controller.go, node_lease_controller.go).
"""

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any

from kubesim.api.errors import ApiError
from kubesim.api.go_template import TemplateError
from kubesim.api.kinds import KINDS
from kubesim.api.reading.documents import TextError, read_documents
from kubesim.apiserver.requests import Request, delete
from kubesim.client.contract import LazyLeaseHandle
from kubesim.client.events import EventRecorder
from kubesim.kernel.loop import PRIORITY_BACKGROUND, PRIORITY_NORMAL
from kubesim.kernel.time import format_time
from kubesim.kubelet.interfaces.cni import CniPlugin, node_address, pod_cidr
from kubesim.kubelet.registration import address_of, lease_of
from kubesim.kubelet.stages.definition import RESOURCE
from kubesim.kubelet.stages.functions import FUNCTIONS
from kubesim.kubelet.stages.stage import Patch, Stage, Step, choose, read_stage
from kubesim.types import Object

if TYPE_CHECKING:
    from kubesim.kubelet.kubelets import Kubelets

USER = "kwok"
Key = tuple[str, str]  # resource and namespace/name


class Stages:
    """The Stages of a cluster, and the next step that is scheduled for each object."""

    def __init__(self, kubelets: "Kubelets") -> None:
        self._kubelets = kubelets
        self._kernel = kubelets.kernel
        self._link = kubelets.link  # the API client
        self._random = kubelets.kernel.rng("stages")
        self._recorder = EventRecorder(kubelets.link, "kwok_controller")
        self._stages: dict[str, Stage] = {}
        self._by_resource: dict[str, list[Stage]] = {}
        self._scheduled: dict[Key, tuple[int, str]] = {}  # the timer of the next Stage, and the resourceVersion for which it was chosen
        self._last_applied: dict[Key, str] = {}  # the name of the Stage that was last applied
        self._ip_allocators: dict[str, CniPlugin] = {}  # the Pod IP allocators of nodes without a kubelet, by node name
        self._leases: dict[str, LazyLeaseHandle] = {}  # by the name of a node without a kubelet; each renews that node's Lease
        self._rendered_object: Object = {}  # the object for which a template is being rendered
        started = format_time(self._kernel.now_ns)
        # The functions that a Stage's Go templates can call.
        self._functions: dict[str, Callable[..., Any]] = {
            **FUNCTIONS,
            "Now": lambda: format_time(self._kernel.now_ns),
            "StartTime": lambda: started,
            "NodeName": lambda: self._rendered_object["metadata"]["name"],
            "NodeIP": lambda: self._node_ip(self._rendered_object["metadata"]["name"]),
            "NodeIPWith": self._node_ip,
            "PodIP": lambda: self._pod_ip(
                self._rendered_object["spec"]["nodeName"], host_network=False, uid=self._rendered_object["metadata"]["uid"]
            ),
            "PodIPWith": self._pod_ip,
            "NodeIPsWith": lambda name: [self._node_ip(name)],
            "PodIPsWith": lambda *arguments: [self._pod_ip(*arguments)],
            "NodeIPs": lambda: [self._functions["NodeIP"]()],
            "PodIPs": lambda: [self._functions["PodIP"]()],
        }

    def start(self) -> None:
        """Watch the Stages."""
        self._watch(RESOURCE, self._on_stage)

    @property
    def applies_to_pods(self) -> bool:
        return bool(self._by_resource.get("pods"))

    @property
    def applies_to_nodes(self) -> bool:
        return bool(self._by_resource.get("nodes"))

    def _watch(self, resource: str, handler: Callable[[Object | None, Object | None], None]) -> None:
        informer = self._kubelets.factory.informer(resource)
        informer.start()
        informer.add_handler(handler)

    # -- stages --

    def _on_stage(self, old: Object | None, new: Object | None) -> None:
        """Handle an added, changed or deleted Stage: parse it, rebuild the Stages by resource, and choose Stages for their objects."""
        obj = new or old
        assert obj is not None
        name = obj["metadata"]["name"]
        self._stages.pop(name, None)
        if new is not None:
            stage, problems = read_stage(new, self._functions)
            for path, message in problems:
                self._recorder.event(new, "Warning", "InvalidStage", f"{path}: {message}")
            if stage is not None:
                self._stages[name] = stage
        previous = self._by_resource
        self._by_resource = {}
        for each in sorted(self._stages):
            resource = self._resource_of(self._stages[each])
            if resource:
                self._by_resource.setdefault(resource, []).append(self._stages[each])
        for resource in self._by_resource:
            if resource not in previous:
                self._watch(resource, partial(self._on_object, resource))
            else:
                for subject in list(self._kubelets.factory.informer(resource).objects.values()):
                    self._schedule_stage(resource, subject)

    def _resource_of(self, stage: Stage) -> str:
        """The resource that a Stage applies to; "" if its kind is not served."""
        kind = KINDS.find_gvk(stage.api_version, stage.kind)
        if kind is not None:
            return kind.resource
        group = stage.api_version.partition("/")[0]
        definitions = self._kubelets.factory.informer("customresourcedefinitions.apiextensions.k8s.io").objects
        specs = (definition["spec"] for definition in definitions.values())
        for spec in specs:
            if (spec["group"], spec["names"]["kind"]) == (group, stage.kind):
                return f"{spec['names']['plural']}.{group}"
        return ""

    # -- objects --

    def _on_object(self, resource: str, old: Object | None, new: Object | None) -> None:
        if new is not None:
            if resource == "nodes":
                self._ensure_lease(new)
            self._schedule_stage(resource, new)
            return
        assert old is not None
        key = _key(resource, old)
        self._cancel(key)
        self._last_applied.pop(key, None)
        if resource == "pods":
            self._ip_allocator(old["spec"].get("nodeName", "")).delete(old["metadata"]["uid"])
        elif resource == "nodes" and old["metadata"]["name"] in self._leases:
            self._leases.pop(old["metadata"]["name"]).cancel()

    def _cancel(self, key: Key) -> None:
        scheduled = self._scheduled.pop(key, None)
        if scheduled is not None:
            timer, _ = scheduled
            self._kernel.cancel(timer)

    def _is_managed(self, resource: str, obj: Object) -> bool:
        """Whether Stages apply to an object. A Pod must be bound to a node, and not be run by a kubelet."""
        if resource != "pods":
            return True
        node_name = obj["spec"].get("nodeName")
        kubelet = self._kubelets.nodes.get(node_name or "")
        return bool(node_name) and (kubelet is None or obj["metadata"]["uid"] not in kubelet.workers)  # one worker per Pod that it runs

    def _schedule_stage(self, resource: str, obj: Object) -> None:
        """Schedule the next Stage for an object, replacing one that was chosen for an older version."""
        key, version = _key(resource, obj), obj["metadata"]["resourceVersion"]
        scheduled = self._scheduled.get(key)
        is_up_to_date = scheduled is not None and scheduled[1] == version
        if is_up_to_date or not self._is_managed(resource, obj):
            return
        self._cancel(key)
        stage = choose(self._by_resource.get(resource, ()), obj, self._random)
        if stage is not None:
            delay_ns = stage.delay_ns(obj, self._kernel.now_ns, self._random)
            is_repeat = self._last_applied.get(key) == stage.name
            priority = PRIORITY_BACKGROUND if is_repeat else PRIORITY_NORMAL
            timer = self._kernel.after(delay_ns, self._apply_stage, resource, key, obj, stage, priority=priority)
            self._scheduled[key] = (timer, version)

    def _apply_stage(self, resource: str, key: Key, obj: Object, stage: Stage) -> None:
        del self._scheduled[key]
        self._last_applied[key] = stage.name
        result = obj
        for step in stage.steps:
            try:
                result = self._apply_step(resource, result, step)
            except (TemplateError, TextError) as error:
                self._recorder.event(obj, "Warning", "StageFailed", f"{stage.name}: {error}")
                return
        if stage.is_immediate and result is not obj:  # with ``immediateNextStage``, do not wait for the watch event of the patch
            self._schedule_stage(resource, result)

    def _apply_step(self, resource: str, obj: Object, step: Step) -> Object:
        """Apply one step. Returns the updated object if the response is synchronous, and otherwise the given one."""
        metadata = obj["metadata"]
        if step.event is not None:
            type_, reason, message = step.event
            self._recorder.event(obj, type_, reason, self._render(message, obj))
        if step.finalizers is not None:
            operations = _finalizer_operations(metadata.get("finalizers") or [], step.finalizers)
            if operations:
                obj = self._send_patch(resource, obj, operations, "json", subresource="", user="")
        if step.deletes:
            request = delete(resource, metadata.get("namespace", ""), metadata["name"], gracePeriodSeconds=0)
            request.user = USER
            self._link.send(request)
        elif step.patch is not None:
            patch = step.patch
            obj = self._send_patch(resource, obj, self._patch_body(patch, obj), patch.type, patch.subresource, patch.user)
        return obj

    def _render(self, template: Any, obj: Object) -> str:
        self._rendered_object = obj
        return template.render(obj)

    def _patch_body(self, patch: Patch, obj: Object) -> Any:
        """Render a patch for an object, nested under the patch's ``root``."""
        documents = [document.value for document in read_documents(self._render(patch.template, obj))]
        value = documents[0] if documents else None
        if not patch.root:
            return value
        if patch.type == "json":
            return [{**operation, "path": f"/{patch.root}{operation['path']}"} for operation in value or ()]
        return {patch.root: value}

    def _send_patch(self, resource: str, obj: Object, body: Any, type_: str, subresource: str, user: str) -> Object:
        """Send a patch. Return the patched object, or ``obj`` if the patch fails or its response is not synchronous."""
        metadata = obj["metadata"]
        responses: list[Any] = []
        options = {"patchType": type_}
        request = Request("patch", resource, metadata.get("namespace", ""), metadata["name"], body, subresource, options, user or USER)
        self._link.send(request, responses.append)
        if not responses or isinstance(responses[0], ApiError):
            if responses and responses[0].reason != "NotFound":
                self._recorder.event(obj, "Warning", "StageFailed", responses[0].message)
            return obj
        return responses[0]

    # -- nodes --

    def _ensure_lease(self, node: Object) -> None:
        name = node["metadata"]["name"]
        if name in self._kubelets.nodes or name in self._leases:
            return
        config = self._kubelets.config
        lease = lease_of(node, config.lease_duration_seconds, self._kernel.now_ns)
        request = Request("create", "leases.coordination.k8s.io", "kube-node-lease", name, lease)
        self._leases[name] = self._link.start_lazy_lease(request, config.lease_renew_ns)

    def _node_ip(self, name: str) -> str:
        kubelet = self._kubelets.nodes.get(name)
        if kubelet is not None:
            return kubelet.host.ip
        node = self._kubelets.factory.informer("nodes").objects.get(name)
        if node is not None and (node.get("status") or {}).get("addresses"):
            return address_of(node)
        return node_address(self._kubelets.next_index())  # reserves a new node number, from which the address is derived

    def _ip_allocator(self, name: str) -> CniPlugin:
        """Return the Pod IP allocator of the node ``name``. For a node without a kubelet, it is created on first use."""
        kubelet = self._kubelets.nodes.get(name)
        if kubelet is not None:
            return kubelet.network
        network = self._ip_allocators.get(name)
        if network is None:
            node = self._kubelets.factory.informer("nodes").objects.get(name) or {}
            cidr = (node.get("spec") or {}).get("podCIDR") or pod_cidr(self._kubelets.next_index())
            network = self._ip_allocators[name] = CniPlugin(cidr)
        return network

    def _pod_ip(self, node_name: str, host_network: bool, uid: str, *_: str) -> str:
        """A Pod's IP, which is allocated at the first call."""
        if host_network:
            return self._node_ip(node_name)
        address, _error = self._ip_allocator(node_name).add(uid)
        return address


def _key(resource: str, obj: Object) -> Key:
    metadata = obj["metadata"]
    return resource, f"{metadata.get('namespace', '')}/{metadata['name']}"


def _finalizer_operations(present: list[str], change: Object) -> list[Object]:
    """The JSON patch that adds and removes finalizers; ``empty`` removes all. Upstream: kwok's finalizers.go."""
    removed = {each.get("value") for each in change.get("remove") or ()}
    kept = [] if change.get("empty") else [each for each in present if each not in removed]
    wanted = [*kept, *(each["value"] for each in change.get("add") or () if each.get("value") and each["value"] not in kept)]
    if wanted == present:
        return []
    if not wanted:
        return [{"op": "remove", "path": "/metadata/finalizers"}]
    return [{"op": "add", "path": "/metadata/finalizers", "value": wanted}]
