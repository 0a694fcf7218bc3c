"""What the page shows, as JSON values. Nothing here sends a request or changes the cluster."""

from collections import Counter, defaultdict
from collections.abc import Sequence
from dataclasses import replace
from itertools import islice
from typing import NamedTuple

from kubesim.api.conditions import conditions_of
from kubesim.api.meta import controller_of, is_terminating, key_of, labels_of, name_of
from kubesim.api.resources import CPU, MEMORY, PODS, node_amounts, pod_requests
from kubesim.cluster.cluster import Cluster
from kubesim.cluster.plane.assemble import LocalControlPlane
from kubesim.cluster.plane.control_plane import ControlPlane
from kubesim.cluster.plane.ha import HAControlPlane
from kubesim.cluster.reports.inspection import explanation_of
from kubesim.controllers.common.node_zones import UNHEALTHY_PERCENT, Zones
from kubesim.faults.node_sets import named_nodes
from kubesim.observe.flow import Step
from kubesim.observe.summary import condition_is_true
from kubesim.observe.waits import Wait, failure_causes, pod_waits_for
from kubesim.scheduler import Explanation
from kubesim.scheduler.pending import PendingCause, describe_with_advice
from kubesim.types import Object

NODES_PER_PAGE = 12
ROWS_MAX = 50  # of the workloads, of what waits, and of the pending Pods
NODE_PODS_MAX = 110
SCORED_NODES_MAX, REJECTED_NODES_MAX = 8, 5
WORKLOADS = ("deployments.apps", "statefulsets.apps", "daemonsets.apps", "cronjobs.batch", "jobs.batch")
BARE_WORKLOADS = ("replicasets.apps", "replicationcontrollers", "pods")  # these are listed only if they have no owner
STOPPED = "Until that ends, nothing is stored, so no Pod is scheduled, replaced or deleted. The running containers go on."
EVICTION = "A node becomes NotReady within a minute. By default, its Pods are evicted 5 min later."
ALL_NODES_DOWN = "All nodes are down. Kubernetes then suspects the control plane's network, and evicts no Pod until a node is back."
MOST_NODES_DOWN = f"At least {UNHEALTHY_PERCENT} % of this zone's nodes are down. Kubernetes then evicts no Pod from further nodes there."


class Census(NamedTuple):
    """The part of the page that takes a pass over all objects, and so is computed only after they have changed."""

    nodes: list[Object]
    pods: dict[str, list[Object]]  # by node, without those that have ended
    ended: dict[str, list[Object]]  # by node
    without_node: list[Object]  # the Pods that are pending, or bound to a node that does not exist
    workloads: list[Object]
    summary: Object

    def shown_on(self, node: Object) -> list[Object]:
        """Return the Pods of a node, with those that have ended last."""
        return [*self.pods.get(name_of(node), ()), *self.ended.get(name_of(node), ())]


def take_census(cluster: Cluster) -> Census:
    """Group the Pods by node, and list the workloads and what waits. O(objects)."""
    nodes = list(cluster.objects("nodes"))
    pods: dict[str, list[Object]] = defaultdict(list)
    ended: dict[str, list[Object]] = defaultdict(list)
    for pod in cluster.objects("pods"):
        (ended if pod["status"].get("phase") in ("Succeeded", "Failed") else pods)[pod["spec"].get("nodeName", "")].append(pod)
    pending = pods.pop("", [])
    node_names = set(map(name_of, nodes))
    strays = [pod for by_node in (pods, ended) for node, group in by_node.items() if node not in node_names for pod in group]
    workloads = [obj for resource in WORKLOADS for obj in cluster.objects(resource)]
    workloads += [obj for resource in BARE_WORKLOADS for obj in cluster.objects(resource) if controller_of(obj) is None]
    waits = sorted(cluster.waits(), key=lambda wait: not wait.causes)  # a pending Pod is often why its claims and Services wait
    is_ready = [condition_is_true(node, "Ready") for node in nodes]
    summary = {
        "counts": {
            "nodes": len(nodes), "ready": sum(is_ready), "bound": sum(map(len, pods.values())), "pending": len(pending),
            "ended": sum(map(len, ended.values())), "waits": len(waits),
        },
        "map": [_fullness(node, pods.get(name_of(node), [])) if ready else -1 for node, ready in zip(nodes, is_ready)],
        "pending": [_pod(pod) for pod in pending[:ROWS_MAX]],
        "waits": [_wait_text(wait) for wait in waits[:ROWS_MAX]],
    }  # fmt: skip
    return Census(nodes, dict(pods), dict(ended), pending + strays, workloads, summary)


def _wait_text(wait: Wait) -> str:
    """Return what waits, with its diagnosis in place of the scheduler's message. The Pod's own panel has that message."""
    if not wait.causes:
        return str(wait)
    kind, _, _ = wait.object.partition(" ")
    return f"{replace(wait, waits_for='a node')}. {_diagnosis(wait.causes, 'The Pod', kind)}"


def _diagnosis(causes: Sequence[PendingCause], subject: str, kind: str) -> str:
    """Describe the causes, and how to follow the advice. ``kind`` is that of the object in whose manifest the Pod is."""
    text = describe_with_advice(causes, subject)
    if kind in ("Pod", "Job") and any(each.blocks and each.hint for each in causes):  # most of a Pod's spec is immutable in these
        return f"{text} To change this {kind}, delete it first, and then apply it again."
    return text


def _allocation(node: Object, pods: list[Object]) -> dict[str, tuple[int, int]]:
    """Return the requested and the allocatable amount of CPU, memory and each extended resource."""
    requested: Counter[str] = Counter()
    for pod in pods:
        requested.update(pod_requests(pod["spec"]))
    amounts = node_amounts(node.get("status", {}).get("allocatable"))
    return {name: (requested[name], total) for name, total in amounts.items() if total and (name in (CPU, MEMORY) or "/" in name)}


def _fullness(node: Object, pods: list[Object]) -> int:
    """Return the percentage that is requested of a node's scarcest resource; at least 1 if it has a Pod."""
    if not pods:
        return 0
    shares = [used / total for used, total in _allocation(node, pods).values()]
    shares.append(len(pods) / (node_amounts(node.get("status", {}).get("allocatable")).get(PODS) or len(pods)))
    return max(1, min(100, round(100 * max(shares))))


def workload_page(census: Census, start: int) -> Object:
    """Return the workloads of the page that has the position ``start``."""
    start = _page_start(start, len(census.workloads), ROWS_MAX)
    items = [_workload(obj) for obj in census.workloads[start : start + ROWS_MAX]]
    return {"workloads": items, "workload_page": {"start": start, "found": len(census.workloads), "size": ROWS_MAX}}


def _page_start(position: int, count: int, size: int) -> int:
    return max(0, min(position, count - 1)) // size * size


def _workload(obj: Object) -> Object:
    identity = {"apiVersion": obj["apiVersion"], "kind": obj["kind"], "namespace": obj["metadata"]["namespace"], "name": name_of(obj)}
    replicas = None if is_terminating(obj) else obj["spec"].get("replicas")  # None if it cannot be scaled
    return {**identity, "state": _workload_state(obj), "replicas": replicas}


def _workload_state(obj: Object) -> str:
    spec = obj["spec"]
    status = obj.get("status") or {}
    if is_terminating(obj):
        return "terminating"
    match obj["kind"]:
        case "Pod":
            return _pod(obj)["state"].replace("NotReady", "not ready").lower()
        case "Job":
            return _job_state(obj)
        case "CronJob":
            schedule = "suspended" if spec.get("suspend") else spec["schedule"]
            return f"{schedule}, {len(status.get('active', ())):,} active"
        case "DaemonSet":
            return f"{status.get('numberReady', 0):,} of {status.get('desiredNumberScheduled', 0):,} ready"
    return f"{status.get('readyReplicas', 0):,} of {spec['replicas']:,} ready"


def _job_state(job: Object) -> str:
    """Return a text such as "failed (BackoffLimitExceeded): 0 of 1 done, 7 failed"."""
    status = job.get("status") or {}
    completions = job["spec"].get("completions")  # without it, the Pods work off a queue, and any number of them may succeed
    goal = "" if completions is None else f" of {completions:,}"
    others = [f"{status[name]:,} {name}" for name in ("active", "failed") if status.get(name)]
    counts = ", ".join([f"{status.get('succeeded', 0):,}{goal} done", *others])
    for condition in conditions_of(job):
        if condition["status"] == "True" and condition["type"] in ("Complete", "Failed", "Suspended"):
            reason = f" ({condition.get('reason')})" if condition["type"] == "Failed" else ""
            return f"{condition['type'].lower()}{reason}: {counts}"
    return counts


def _pod(pod: Object) -> Object:
    if is_terminating(pod):
        state = "Terminating"
    elif pod["status"].get("phase") == "Running":
        state = "Running" if condition_is_true(pod, "Ready") else "NotReady"
    else:
        state = pod["status"].get("phase", "Pending")
    return {"namespace": pod["metadata"]["namespace"], "name": name_of(pod), "short_name": _short_name(pod), "state": state}


def _short_name(obj: Object) -> str:
    """Return an object's name without the hash of a Deployment's template."""
    template_hash = labels_of(obj).get("pod-template-hash")
    return name_of(obj).replace(f"-{template_hash}-", "-") if template_hash else name_of(obj)


def _matches(obj: Object, search: str) -> bool:
    """Whether a text is part of an object's name in any form that the page shows, whatever the letter case."""
    return search.lower() in key_of(obj) or search.lower() in _short_name(obj)


def found_without_node(census: Census, search: str) -> list[Object]:
    """Return the first Pods without a node that a search finds."""
    found = (pod for pod in census.without_node if _matches(pod, search)) if search else iter(())
    return [_pod(pod) for pod in islice(found, ROWS_MAX)]


def node_page(census: Census, search: str, start: int) -> Object:
    """Return some nodes from position ``start``, among those whose name, or the name of one of whose Pods, contains ``search``."""
    found = census.nodes
    if search:
        found = [node for node in found if any(_matches(each, search) for each in (node, *census.shown_on(node)))]
    start = _page_start(start, len(found), NODES_PER_PAGE)
    items = [_node(node, census, search) for node in found[start : start + NODES_PER_PAGE]]
    return {"items": items, "start": start, "found": len(found), "size": NODES_PER_PAGE}


def _node(node: Object, census: Census, search: str) -> Object:
    """Return a node with its Pods. If a search has found the node only by some of its Pods, the others are just counted."""
    pods = census.shown_on(node)
    found = pods if _matches(node, search) else [pod for pod in pods if _matches(pod, search)]
    return {
        "name": name_of(node),
        "ready": condition_is_true(node, "Ready"),
        "zone": node["metadata"].get("labels", {}).get("topology.kubernetes.io/zone", ""),
        "taints": _taints(node),
        "allocation": _allocation(node, census.pods.get(name_of(node), [])),
        "pods": [_pod(pod) for pod in found[:NODE_PODS_MAX]],
        "pod_count": len(pods),
    }


def _taints(node: Object) -> list[str]:
    taints = (node.get("spec") or {}).get("taints", ())
    return [f"{taint['key'].removeprefix('node.kubernetes.io/')}:{taint['effect']}" for taint in taints]


def active_faults(cluster: Cluster, census: Census) -> list[Object]:
    """Return the faults that can be ended, with what each has hit, and what follows from the failure of a node."""
    faults: list[Object] = []
    for number, fault in cluster.faults.active().items():
        given = fault.parameters
        nodes = named_nodes(given) if given.keys() >= {"node", "nodes"} else []
        names = {name: given.get(name) or "" for name in ("host", "process", "component")}
        faults.append({"number": number, "kind": fault.kind.name, "nodes": nodes, **names})
    if failures := [each for each in faults if each["kind"] == "fail-node"]:
        hints = _eviction_hints(census.nodes, {name for each in failures for name in each["nodes"]})
        for each in failures:
            each["hint"] = next((hints[name] for name in each["nodes"] if name in hints), EVICTION)
    return faults


def _eviction_hints(nodes: list[Object], failed: set[str]) -> dict[str, str]:
    """Return why the node lifecycle controller will evict nothing, for those of the ``failed`` nodes to which that applies."""
    zones = Zones()
    for node in nodes:
        zones.update_node(name_of(node), node, ready=condition_is_true(node, "Ready") and name_of(node) not in failed)
    if zones.has_lost_all():
        return dict.fromkeys(failed, ALL_NODES_DOWN)
    # The Pods of a node that has its taint already are still evicted.
    untainted = (name_of(node) for node in nodes if not any(each.endswith(":NoExecute") for each in _taints(node)))
    return {name: MOST_NODES_DOWN for name in untainted if name in failed and zones.is_halted(name)}


def outage_of(plane: ControlPlane) -> str:
    """Say why the control plane takes no writes, and what that stops. Return "" if it takes them, or only has to elect a leader."""
    if isinstance(plane, LocalControlPlane):
        return f"The apiserver or etcd is down. {STOPPED}" if plane.has_outage else ""
    assert isinstance(plane, HAControlPlane)
    if not plane.has_quorum:
        count = len(plane.etcd_cluster.machines)
        return f"etcd has lost its quorum: fewer than {count // 2 + 1} of its {count} members work together. {STOPPED}"
    return "" if plane.has_running_apiserver else f"No apiserver runs. {STOPPED}"


def control_plane(cluster: Cluster) -> Object:
    """Return etcd's leader, term and revision, and the processes of each host. A control plane in one process has no hosts."""
    plane = cluster.parts
    if not isinstance(plane, HAControlPlane):
        return {"revision": plane.store.revision, "hosts": []}
    leader = plane.etcd_cluster.leader
    members = [machine.member for machine in plane.etcd_cluster.machines.values()]
    return {
        "revision": plane.store.revision,
        "leader": leader.name.removesuffix("/etcd") if leader else "",
        "term": leader.node.raft.term if leader else max(member.node.raft.term for member in members),
        "serving": plane.is_serving,
        "hosts": [_host(plane, name) for name, host in plane.hosts.items() if "haproxy" not in host.processes],
    }


def _host(plane: HAControlPlane, name: str) -> Object:
    processes = []
    if "etcd" in plane.hosts[name].processes:
        member = plane.etcd_cluster.member(f"{name}/etcd")
        state = "leader" if member.is_leader else "follower" if member.is_running else "down"
        detail = f"term {member.node.raft.term}, revision {member.state.store.revision:,}" if member.is_running else ""
        processes.append({"name": "etcd", "state": state, "detail": detail})
    if process := plane.apiservers.get(name):
        state = "unready" if plane.etcd_cluster.leader is None else "serving"
        processes.append({"name": "kube-apiserver", "state": state if process.server else "starting" if process.is_running else "down"})
    for each in plane.candidates:
        if each.host_name == name:
            processes.append({"name": each.name, "state": "leader" if each.is_leader else "standby" if each.link else "down"})
    return {"name": name, "up": plane.hosts[name].is_up, "processes": processes}


def pod_details(cluster: Cluster, pod: Object, steps: list[Step], node: str) -> Object:
    """Return a Pod's state, the plugins' results for it, and its steps. ``node`` is one more node to show the results of."""
    owner = controller_of(pod)
    engine = cluster.parts.scheduler.engine
    schedulers = [profile.scheduler_name for profile in engine.config.profiles]
    kubelets = cluster.parts.kubelets
    details = {
        **_pod(pod),
        "node": pod["spec"].get("nodeName", ""),
        "owner": f"{owner['kind']} {owner['name']}" if owner else "",
        "waits_for": pod_waits_for(pod, cluster.objects, kubelets.config.volume_plugins, schedulers, kubelets.waiting()),
        "failure": "; ".join(failure_causes(pod["status"])) if pod["status"].get("phase") == "Failed" else "",
        "steps": [step.as_dict() for step in steps],
    }
    if (scheduler := pod["spec"]["schedulerName"]) not in schedulers:
        return details | {"error": f'There are no results, since the Pod names the scheduler "{scheduler}".'}
    try:
        explanation = explanation_of(cluster.parts, pod)
    except ValueError as error:  # the scheduler cannot read the Pod
        return details | {"error": str(error)}
    if explanation.note and not explanation.feasible_count and not explanation.message:  # no node has a result
        return details | {"error": explanation.note}
    causes = [] if details["node"] else explanation.causes()
    advice = _diagnosis(causes, "It", owner["kind"] if owner else "Pod")
    if diagnosis := "" if details["node"] else f"{explanation.note} {advice}".strip():
        details["diagnosis"] = diagnosis
    filters = engine.filters.names(scheduler)
    return details | {"filters": filters, **_plugin_results(explanation, node)}


def _chosen_earlier(explanation: Explanation, rows: list[Object]) -> str:
    """Explain why today's results differ from the choice of a Pod's node. Return "" if that node would still win."""
    totals = {row["node"]: row["total"] for row in rows if "total" in row}
    node = explanation.bound_to
    if not node or explanation.as_of == "decision" or (node in totals and totals[node] == max(totals.values())):
        return ""
    today = f"{max(totals, key=totals.__getitem__)} would win" if totals else "no node would take it"
    return (
        f"Its node, {node}, was chosen earlier, when the nodes and their Pods were different. "
        f"The table has today's results, in which {today}. The scheduler never moves a Pod that has a node."
    )


def _plugin_results(explanation: Explanation, node: str) -> Object:
    names = [node, explanation.bound_to, *(name for name, _, _ in explanation.top(SCORED_NODES_MAX))]
    names += (name for name, _, _ in islice(explanation.rejected(), REJECTED_NODES_MAX))
    rows, unknown = [], ""
    for name in filter(None, dict.fromkeys(names)):
        try:
            first, second = explanation.node(name)
        except ValueError:
            unknown = name
            continue
        if isinstance(second, dict):
            rows.append({"node": name, "total": first, "scores": second})
        else:
            rows.append({"node": name, "plugin": first, "reason": ", ".join(second.reasons)})
    is_other_node = node not in ("", unknown, explanation.bound_to)
    comparison = explanation.comparison(versus=node if is_other_node else None)
    return {
        "plugins": explanation.plugins,
        "feasible": explanation.feasible_count,
        "node_count": explanation.node_count,
        "summary": " ".join(filter(None, [explanation.summary(), explanation.bound_to and explanation.note])),
        "why": ". ".join(dict.fromkeys(filter(None, [explanation.preemption(), comparison]))),
        "chosen_earlier": _chosen_earlier(explanation, rows),
        "rows": rows,
        "unknown_node": unknown,
        "rejections": [(count, name, ", ".join(each.reasons)) for name, each, count in explanation.rejections()],
    }
