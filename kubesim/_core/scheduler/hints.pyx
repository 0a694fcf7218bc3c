"""Which unschedulable Pods an event may help: the plugins' queueing hints. The reference is tests/property/test_scheduler_queue.py.

Upstream: pkg/scheduler/backend/queue (isPodWorthRequeuing).
"""

from kubesim._core.scheduler.pods cimport PodInfo
from kubesim._core.scheduler.waiting cimport QueuedPod


cdef class HintGroups:
    """The waiting Pods, grouped where no hint can tell them apart: one template, namespace, labels and set of rejecting plugins.

    An event calls each hint once per group, and only for the groups that its plugin rejected; an event of a claim, for those that use it.

    Args:
        hints: By scheduler name and event, the (plugin, hint) pairs; or a function that returns them when the first is needed.
        claim_hints: The hints that concern only the Pods that use a claim.
        claims_of: Returns the keys of a Pod's claims.
        key_of_claim: Returns the key of a claim.
        devices: The feature of Pods with ResourceClaims.
    """

    cdef object given, claims_of, key_of_claim
    cdef readonly dict groups     # the Pods by group and uid
    cdef readonly dict listening  # the same by topic
    cdef dict hints               # None until they are needed
    cdef tuple claim_hints
    cdef Py_ssize_t devices

    def __init__(self, hints, tuple claim_hints not None, claims_of, key_of_claim, Py_ssize_t devices):
        self.given, self.claim_hints, self.claims_of, self.key_of_claim = hints, claim_hints, claims_of, key_of_claim
        self.devices, self.groups, self.listening = devices, {}, {}

    cdef dict by_scheduler(self):
        if self.hints is None:
            self.hints = {name: dict(events) for name, events in (self.given() if callable(self.given) else self.given).items()}
        return self.hints

    def events(self):
        """The set of events that have a hint."""
        return {event for events in self.by_scheduler().values() for event in events}

    cpdef tuple group_of(self, QueuedPod queued):
        """Return the key of a Pod's group. Claims that are made for a Pod have its name, so such a Pod is a group of its own."""
        cdef PodInfo info = queued.info
        return info.facts, queued.plugins, info.group_key(), info.uid if info.facts.has_claims or info.facts.features & self.devices else ""

    cpdef tuple topics_of(self, QueuedPod queued):
        """What a waiting Pod is found by: the plugins that rejected it, and the keys of its claims."""
        return queued.plugins + tuple(self.claims_of(queued.info)) if queued.info.facts.has_claims else queued.plugins

    cpdef int add(self, QueuedPod queued) except -1:
        """A Pod begins to wait. Its ``info`` and ``plugins`` must not change until it is removed."""
        group = self.group_of(queued)
        cdef dict pods = self.groups.get(group)
        if pods is None:
            pods = self.groups[group] = {}
            for topic in self.topics_of(queued):
                self.listening.setdefault(topic, {})[group] = pods
        pods[queued.info.uid] = queued
        return 0

    cpdef int remove(self, QueuedPod queued) except -1:
        """A Pod stops waiting."""
        group = self.group_of(queued)
        cdef dict listeners, pods = self.groups[group]
        del pods[queued.info.uid]
        if not pods:
            del self.groups[group]
            for topic in self.topics_of(queued):
                listeners = self.listening.get(topic)
                if listeners is not None and listeners.pop(group, None) is not None and not listeners:
                    del self.listening[topic]
        return 0

    cpdef list helped_by(self, tuple happened):
        """The Pods that an event may make schedulable. O(groups asked + these Pods)."""
        cdef dict pods, asked = {}
        cdef list found = []
        for hints in self.by_scheduler().values():
            for plugin, hint in (<dict> hints).get(happened[0], ()):
                asked.update(self.listening.get(self.key_of_claim(happened[2]) if hint in self.claim_hints else plugin, ()))
        for pods in asked.values():
            if self.may_help(next(iter(pods.values())), happened):
                found.extend(pods.values())
        return found

    cpdef bint may_help(self, QueuedPod queued, tuple happened) except -1:
        """Whether a plugin that rejected the Pod says that the event may help."""
        cdef dict hints = self.by_scheduler().get(queued.info.facts.scheduler_name)
        for plugin, hint in () if hints is None else hints.get(happened[0], ()):
            if plugin in queued.plugins and hint(queued.info, happened[1], happened[2]):
                return True
        return False

    def check(self, waiting):
        """Verify that exactly these Pods are grouped and can be found. Raises AssertionError."""
        grouped = {queued for pods in self.groups.values() for queued in pods.values()}
        topics = {(topic, self.group_of(each)) for each in waiting for topic in self.topics_of(each)}
        if grouped != set(waiting) or topics != {(topic, group) for topic, groups in self.listening.items() for group in groups}:
            raise AssertionError("the hint groups do not hold exactly the waiting Pods")
