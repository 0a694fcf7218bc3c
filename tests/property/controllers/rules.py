"""Rules of controllers that hold at every instant, whatever goes wrong, checked at every write and before every reconcile.

E6: no two processes of one identity of a StatefulSet. E9: a CronJob that forbids concurrency has one Job under way at most. E12: a
controller looks at a key again only when its cache shows the Pods that it made and deleted for it. N8: nobody but the Pod GC takes a Pod
without its grace period.
"""

from typing import Any

from kubesim.apiserver.requests import Request
from kubesim.kubelet.pod_state import RUNNING
from kubesim.selftest.lab import Lab
from kubesim.types import Object

MAY_FORCE = ("pod-garbage-collector-controller", "user")
READS_OWN_PODS = {"ReplicaSet": "replicaset-controller", "StatefulSet": "statefulset-controller", "DaemonSet": "daemonset-controller"}


def owner_of(obj: Object, kind: str = "") -> Object | None:
    """The controller of an object, if it is of this kind."""
    found = [each for each in obj["metadata"].get("ownerReferences") or () if each.get("controller") and kind in ("", each["kind"])]
    return found[0] if found else None


class Rules:
    """Watches a lab from now on, through restarts of its controllers (``follow``)."""

    def __init__(self, lab: Lab) -> None:
        self.lab = lab
        self.own_pods: dict[tuple[str, str], int] = {}  # (controller, key) -> revision of its last write of a Pod for that key
        self.may_lose_responses = False  # a controller learns the revision of its write only from the response
        lab.server.audit.append(self.on_write)
        self.follow()

    def follow(self) -> None:
        """A controller manager has started: it has no writes of its own."""
        self.own_pods.clear()
        self.lab.manager.observers.append(self.on_reconcile)

    def on_write(self, now_ns: int, request: Request, obj: Object, revision: int) -> None:
        """After one write."""
        if request.resource == "jobs.batch" and request.verb == "create":
            self.one_job_at_a_time(obj)
        if request.resource != "pods":
            return
        is_forced = request.verb == "delete" and request.options.get("gracePeriodSeconds") == 0
        is_free = request.user in MAY_FORCE or request.user.startswith("system:node:") or not obj["spec"].get("nodeName")
        assert not is_forced or is_free, f"N8: {request!r} takes a Pod that may run"
        owner = owner_of(obj)
        is_own_pod = owner is not None and READS_OWN_PODS.get(owner["kind"]) == request.user
        if is_own_pod and request.verb in ("create", "delete") and not self.may_lose_responses:
            self.own_pods[request.user, f"{obj['metadata']['namespace']}/{owner['name']}"] = revision
        if owner is not None and owner["kind"] == "StatefulSet":
            self.one_process_of_an_identity(obj["metadata"]["name"])

    def on_reconcile(self, now_ns: int, controller: str, resource: str, key: str) -> None:
        """Before one reconcile."""
        written = self.own_pods.get((controller, key), 0)
        seen = self.lab.manager.caches.informer("pods").revision
        assert seen >= written, f"E12: {controller} looks at {key} at revision {seen}, and wrote a Pod for it at {written}"

    def one_process_of_an_identity(self, name: str) -> None:
        """E6."""
        places = [
            agent.name
            for agent in self.lab.kubelets.nodes.values()
            for worker in agent.workers.values()
            if agent.alive and worker.name == name and any(container.status == RUNNING for container in worker.state.containers)
        ]
        assert len(places) <= 1, f"E6: {name} runs on {places}"

    def one_job_at_a_time(self, job: Object) -> None:
        """E9."""
        cron = owner_of(job, "CronJob")
        owner: Any = None if cron is None else self.lab.server.peek("cronjobs.batch", "default", cron["name"])
        if owner is None or owner["spec"].get("concurrencyPolicy") != "Forbid":
            return
        jobs = [each for each in self.lab.server.peek_all("jobs.batch") if (owner_of(each) or {}).get("uid") == owner["metadata"]["uid"]]
        under_way = [
            each["metadata"]["name"]
            for each in jobs
            if not {"Complete", "Failed"} & {c["type"] for c in each["status"].get("conditions") or ()}
        ]
        assert len(under_way) <= 1, f"E9: {under_way} at once"
