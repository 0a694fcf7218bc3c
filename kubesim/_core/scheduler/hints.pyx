"""Use the plugins' queueing hints to find the unschedulable Pods that a cluster event may make schedulable.

An *event record* is a tuple (event, old object, new object). For a Pod in the queue, ``queued.plugins`` has the names of the plugins that
rejected it, and ``queued.info.facts`` is its parsed spec. The reference implementation is in tests/property/test_scheduler_queue.py.
Upstream: pkg/scheduler/backend/queue (isPodWorthRequeuing).
"""

from kubesim._core.scheduler.pods cimport PodInfo
from kubesim._core.scheduler.waiting cimport QueuedPod


cdef class HintGroups:
    """The unschedulable Pods, grouped by spec, namespace, labels and rejecting plugins, so that a hint treats a whole group alike.

    For each event, a hint is called once per group, and only for the groups that its plugin rejected. The hints in ``claim_hints`` select
    only the groups that use the changed PersistentVolumeClaim.

    Args:
        hints: The (plugin, hint) pairs by scheduler name and event, or a function that returns them and is called on first use.
        claim_hints: The hints that concern only the Pods that use a claim.
        claims_of: Returns the keys of a Pod's claims.
        key_of_claim: Returns the key of a claim.
        devices_feature: The bit in ``PodFacts.features`` that marks Pods with ResourceClaims.
    """

    cdef object hints_source, claims_of, key_of_claim
    cdef readonly dict groups     # group key -> uid -> Pod
    cdef readonly dict groups_by_topic  # topic (see ``topics_of``) -> group key -> uid -> Pod
    cdef dict hints               # None until they are needed
    cdef tuple claim_hints
    cdef Py_ssize_t devices_feature

    def __init__(self, hints, tuple claim_hints not None, claims_of, key_of_claim, Py_ssize_t devices_feature):
        self.hints_source, self.claim_hints, self.claims_of, self.key_of_claim = hints, claim_hints, claims_of, key_of_claim
        self.devices_feature, self.groups, self.groups_by_topic = devices_feature, {}, {}

    cdef dict hints_by_scheduler(self):
        if self.hints is None:
            given = self.hints_source() if callable(self.hints_source) else self.hints_source
            self.hints = {name: dict(events) for name, events in given.items()}
        return self.hints

    def events(self):
        """Return the set of events that have a hint."""
        return {event for events in self.hints_by_scheduler().values() for event in events}

    cpdef tuple group_of(self, QueuedPod queued):
        """Return the key of a Pod's group. A Pod with claims is alone in its group, since generated claims are named after their Pod."""
        cdef PodInfo info = queued.info
        cdef bint uses_claims = info.facts.has_claims or info.facts.features & self.devices_feature
        return info.facts, queued.plugins, info.group_key(), info.uid if uses_claims else ""

    cpdef tuple topics_of(self, QueuedPod queued):
        """Return the keys under which a Pod is indexed: the plugins that rejected it, and the keys of its claims."""
        return queued.plugins + tuple(self.claims_of(queued.info)) if queued.info.facts.has_claims else queued.plugins

    cpdef int add(self, QueuedPod queued) except -1:
        """Add an unschedulable Pod. Its ``info`` and ``plugins`` must not change until it is removed."""
        group = self.group_of(queued)
        cdef dict pods = self.groups.get(group)
        if pods is None:
            pods = self.groups[group] = {}
            for topic in self.topics_of(queued):
                self.groups_by_topic.setdefault(topic, {})[group] = pods
        pods[queued.info.uid] = queued
        return 0

    cpdef int remove(self, QueuedPod queued) except -1:
        """Remove a Pod, and its group if that is now empty."""
        group = self.group_of(queued)
        cdef dict topic_groups, pods = self.groups[group]
        del pods[queued.info.uid]
        if not pods:
            del self.groups[group]
            for topic in self.topics_of(queued):
                topic_groups = self.groups_by_topic.get(topic)
                if topic_groups is None:
                    continue
                was_removed = topic_groups.pop(group, None) is not None
                if was_removed and not topic_groups:
                    del self.groups_by_topic[topic]
        return 0

    cpdef list helped_by(self, tuple event_record):
        """Return the Pods that an event may make schedulable. O(groups examined + Pods returned)."""
        cdef dict pods, candidate_groups = {}
        cdef list found = []
        for hints in self.hints_by_scheduler().values():
            for plugin, hint in (<dict> hints).get(event_record[0], ()):
                topic = self.key_of_claim(event_record[2]) if hint in self.claim_hints else plugin
                candidate_groups.update(self.groups_by_topic.get(topic, ()))
        for pods in candidate_groups.values():
            if self.may_help(next(iter(pods.values())), event_record):  # one Pod stands for its whole group
                found.extend(pods.values())
        return found

    cpdef bint may_help(self, QueuedPod queued, tuple event_record) except -1:
        """Return whether the hint of any plugin that rejected the Pod accepts the event."""
        cdef dict hints = self.hints_by_scheduler().get(queued.info.facts.scheduler_name)
        if hints is None:
            return False
        for plugin, hint in hints.get(event_record[0], ()):
            if plugin in queued.plugins and hint(queued.info, event_record[1], event_record[2]):
                return True
        return False

    def check(self, waiting):
        """Verify that exactly these Pods are grouped and can be found. Raises AssertionError."""
        grouped = {queued for pods in self.groups.values() for queued in pods.values()}
        topics = {(topic, self.group_of(each)) for each in waiting for topic in self.topics_of(each)}
        if grouped != set(waiting) or topics != {(topic, group) for topic, groups in self.groups_by_topic.items() for group in groups}:
            raise AssertionError("the hint groups do not hold exactly the waiting Pods")
