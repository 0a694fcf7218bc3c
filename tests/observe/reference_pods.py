"""What ``Recorder`` and ``Replicas`` keep about Pods, derived from all that has happened."""

from collections import Counter


def is_ready(pod):
    return pod["status"]["phase"] == "Running" and {"type": "Ready", "status": "True"} in pod["status"].get("conditions", ())


def has_ended(pod, is_removed):
    return is_removed or pod["status"]["phase"] in ("Succeeded", "Failed")


def history(writes):
    """(created, bound, ready, ended) of one Pod, from its writes: (time, Pod, whether it was removed)."""
    end = next((index for index, (_, pod, is_removed) in enumerate(writes) if has_ended(pod, is_removed)), len(writes))
    bound = next((time for time, pod, _ in writes[: end + 1] if "nodeName" in pod["spec"]), None)
    ready = next((time for time, pod, _ in writes[:end] if is_ready(pod)), None)
    return writes[0][0], bound, ready, writes[end][0] if end < len(writes) else None


class Serving:
    """The state of a namespace. ``counts`` rescans it, and must be called after each change."""

    def __init__(self):
        self.pods, self.services = {}, {}  # by uid; and by name, the value of the label "app" that each selects
        self.endpoints, self.unreachable, self.unready, self.routed = set(), set(), set(), set()

    def counts(self):
        """The numbers of replicas and of serving Pods, by (kind, name)."""
        replicas, ready, was_routed, self.routed = Counter(), Counter(), self.routed, set()
        for uid, pod in self.pods.items():
            metadata = pod["metadata"]
            if "nodeName" not in pod["spec"] or has_ended(pod, False):
                continue
            services = [("Service", name) for name, app in self.services.items() if app == metadata["labels"]["app"]]
            owners = [owner["kind"] for owner in metadata["ownerReferences"]]
            groups = services + [{"ReplicaSet": ("Deployment", "web"), "StatefulSet": ("StatefulSet", "web-1")}[kind] for kind in owners]
            replicas.update(groups)
            if is_ready(pod) and "deletionTimestamp" not in metadata and (uid in was_routed | self.endpoints or not services):
                self.routed.add(uid)
                if pod["spec"]["nodeName"] not in self.unreachable and uid not in self.unready:
                    ready.update(groups)
        return replicas, ready
