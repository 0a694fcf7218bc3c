"""Copy the nodes, Pods and objects of one scheduling engine into a new one."""

from typing import TYPE_CHECKING

from kubesim.scheduler.runtime.undo import reserve_again
from kubesim.scheduler.state.objects import RESOURCES
from kubesim.scheduler.state.pod_facts import PodInfo
from kubesim.scheduler.state.waiting_pods import WaitingPod

if TYPE_CHECKING:
    from kubesim.scheduler.engine import SchedulingEngine


def copy_contents(source: "SchedulingEngine", target: "SchedulingEngine") -> None:
    """Fill the empty engine ``target``. API objects are shared, since neither engine modifies them."""
    for resource in RESOURCES:
        for obj in source.objects.all(resource):
            target.objects.set(resource, obj)
    target.table.copy_nodes(source.table)
    for pods in source.table.pods:
        for pod in pods.values():
            _add_pod(target, pod, source.cache.is_assumed(pod.uid))
    for node_name in source.nominator.nodes():
        for pod in source.nominator.on(node_name):
            target.nominator.add(_parsed_again(target, pod), node_name)
    target.gangs.copy_from(source.gangs)
    for waiting in source.waiting:
        target.waiting.add(WaitingPod(target.cache.pods[waiting.info.uid], waiting.row, waiting.plugins))


def _add_pod(target: "SchedulingEngine", original: PodInfo, is_assumed: bool) -> None:
    pod = _parsed_again(target, original)
    if is_assumed:
        target.cache.assume(pod, original.node_name)
        framework = target.frameworks[pod.facts.scheduler_name]
        if framework.acts_after(pod):
            reserve_again(framework, pod, original.gpus)
    else:
        pod.node_name = original.node_name
        pod.gpus = original.gpus
        target.cache.add(pod)


def _parsed_again(target: "SchedulingEngine", pod: PodInfo) -> PodInfo:
    """Parsed specs hold column numbers of their node table, so engines cannot share them."""
    return PodInfo(pod.obj, target.memo.facts(pod.facts.spec))
