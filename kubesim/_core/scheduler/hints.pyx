"""Which unschedulable Pods an event may help: the plugins' queueing hints. The reference is tests/property/test_scheduler_queue.py.

Upstream: pkg/scheduler/backend/queue (isPodWorthRequeuing).
"""

from kubesim._core.scheduler.pods cimport PodInfo
from kubesim._core.scheduler.waiting cimport QueuedPod


cdef class Listeners:
    """The base of ``HintGroups``, which documents it and defines ``_claims_of`` and ``_key_of_claim``."""

    cdef object given
    cdef readonly dict groups, listening  # the Pods by group and uid; the same by topic
    cdef dict hints  # None until they are needed
    cdef tuple own_claim_hints
    cdef Py_ssize_t devices  # the feature

    def __init__(self, hints, tuple own_claim_hints, Py_ssize_t devices):
        self.given, self.own_claim_hints, self.devices, self.groups, self.listening = hints, own_claim_hints, devices, {}, {}

    cdef dict by_scheduler(self):
        if self.hints is None:
            self.hints = {name: dict(events) for name, events in (self.given() if callable(self.given) else self.given).items()}
        return self.hints

    def events(self):
        """The set of events that have a hint."""
        return {event for events in self.by_scheduler().values() for event in events}

    cpdef tuple group_of(self, QueuedPod queued):
        """Claims that are made for a Pod bear its name: such a Pod is a group of its own."""
        cdef PodInfo info = queued.info
        return info.facts, queued.plugins, info.group_key(), info.uid if info.facts.has_claims or info.facts.features & self.devices else ""

    cpdef tuple topics_of(self, QueuedPod queued):
        """What a waiting Pod is found by: the plugins that rejected it, and the keys of its claims."""
        return queued.plugins + self._claims_of(queued.info) if queued.info.facts.has_claims else queued.plugins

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
                asked.update(self.listening.get(self._key_of_claim(happened[2]) if hint in self.own_claim_hints else plugin, ()))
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
