"""Two Pods compete for the room on one node. Single steps seldom set that up, yet most wake-ups matter only then.

The *holder* gets the room in one of several ways. The *rival* comes later, and must wait. Then something ends the holder's claim.
"""

from kubesim.api.meta import name_of, uid_of
from kubesim.apiserver import requests
from kubesim.kernel import MILLISECOND, SECOND
from tests.property.scheduler.machine_inputs import NodeShape
from tests.property.scheduler.scheduler_rules import SchedulerRules, change
from tests.scheduler.builders import pod
from tests.scheduler.random_clusters import HOST

NODE, OTHER_NODE = "n3", "n0"
# How the holder gets the room, and the endings that apply to that.
CONTESTS = {
    "running": ("deleted", "succeeded", "shrunk", "node grows", "node returns", "preempted"),
    "slow bindings": ("deleted", "binding fails", "bound elsewhere", "node returns", "preempted"),
    "refused bindings": ("time passes",),
    "preempting": ("deleted", "victim ends", "nomination cleared", "bound elsewhere", "node returns", "preempted"),
    "refused evictions": ("time passes",),
    "nominated": ("deleted", "shrunk", "nomination cleared", "nomination moved"),
}
ENDINGS = tuple(dict.fromkeys(ending for endings in CONTESTS.values() for ending in endings))


class ContestRules(SchedulerRules):
    @change(3, holding=tuple(CONTESTS), rival_priority=(5, 0))
    def begin_contest(self, holding, rival_priority):
        self.clear_node()
        if holding in ("preempting", "refused evictions"):
            self.create("pods", pod("victim", "1500m", on=NODE, labels={"app": "a"}, priority=0))
        if holding in self.scheduler.link.TROUBLES:
            self.scheduler.link.set_trouble(holding)

        gates = [{"name": "quota"}] if holding == "nominated" else []
        self.create_contestant("holder", "3", priority=5, schedulingGates=gates)
        if gates:
            self.patch_pod(self.holder(), {"status": {"nominatedNodeName": NODE}}, "status")
        self.run(100 * MILLISECOND)
        if holding == "running" and "nodeName" in self.holder()["spec"]:
            self.report_as_running(self.holder())
        if holding != "refused bindings":  # a rival's attempts would set the timer that the holder's failure must set
            self.create_contestant("rival", "2", rival_priority)

    @change(6, ending=ENDINGS)
    def end_contest(self, ending):
        holder = self.holder()
        if holder is None or holder["status"]["phase"] == "Succeeded" or NODE not in self.shapes:
            return
        is_bound = "nodeName" in holder["spec"]
        match ending:
            case "deleted":
                self.delete_pod(holder, grace_seconds=0)
            case "succeeded" if is_bound:
                self.patch_pod(holder, {"status": {"phase": "Succeeded"}}, "status")
            case "shrunk":
                self.resize(holder, "100m")
                if is_bound:
                    self.report_as_running(self.holder())
            case "nomination cleared" | "nomination moved" if not is_bound:
                self.patch_pod(holder, {"status": {"nominatedNodeName": OTHER_NODE if ending == "nomination moved" else None}}, "status")
            case "bound elsewhere" if not is_bound and not holder["spec"].get("schedulingGates"):
                self.note_change_of_unbound(holder)
                self.server.call(requests.bind("default", "holder", uid_of(holder), OTHER_NODE))
            case "binding fails":
                self.scheduler.link.set_trouble("refused bindings")
            case "victim ends" if victim := self.server.peek("pods", "default", "victim"):
                self.delete_pod(victim, grace_seconds=0)
            case "node grows":
                self.shapes[NODE] = self.shapes[NODE]._replace(cpu="6")
                self.replace("nodes", self.shapes[NODE].node(NODE))
            case "node returns":
                self.server.call(requests.delete("nodes", "", NODE))
                self.run(self.pause_ms * MILLISECOND)
                self.create("nodes", self.shapes[NODE].node(NODE))
            case "preempted" if not self.server.peek("pods", "default", "stronger"):
                self.create_contestant("stronger", "3", priority=9)
            case "time passes":
                reaches_longest_backoff = self.scheduler.link.trouble == "refused bindings"
                self.run((40 if reaches_longest_backoff else 3) * SECOND)

    def holder(self):
        return self.server.peek("pods", "default", "holder")

    def create_contestant(self, name, cpu, priority, **fields):
        self.create("pods", pod(name, cpu, labels={"app": "b"}, priority=priority, nodeSelector={HOST: NODE}, **fields))

    def clear_node(self):
        """Delete the Pods of the last contest and those on the node, and make the node an ordinary one."""
        for each in self.server.peek_all("pods"):
            if each["spec"].get("nodeName") == NODE or name_of(each) in ("victim", "holder", "rival", "stronger"):
                self.delete_pod(each, grace_seconds=0)
        self.scheduler.link.set_trouble("")
        store = self.replace if NODE in self.shapes else self.create
        self.shapes[NODE] = NodeShape()
        store("nodes", self.shapes[NODE].node(NODE))
