"""The entries of the scheduling queue, and the list of unschedulable entries in the order of their last failures.

Upstream retries every Pod that lacks resources whenever any Pod ends. To avoid that cost, such Pods are merged into *cohorts* here, and a
cohort moves through the active and back-off queues as one entry. When it reaches the head of the queue, only the Pods that may now fit
are retried. If that is only C in the cohort [A, B, C, D], ``take_from`` returns C and leaves [D]. A and B form a new cohort as if they had
just failed, so timestamps, back-off and order develop as they do upstream. *Single* Pods, which are in no cohort, use queueing hints.

The ``Backlog`` finds the Pods that may fit. It stores each Pod's requests in a numbered record, a *slot*, and each cohort as a list of
slots, a *sequence*. EMPTY stands for no slot and for the empty sequence.
"""

cimport cython
from libc.stdint cimport int64_t

from kubesim._core.scheduler.backlog cimport RETRY_CLASS, Backlog
from kubesim._core.scheduler.constants cimport FEW_PODS, FIRST_ATTEMPTS
from kubesim._core.scheduler.pods cimport PodInfo
from kubesim._core.scheduler.slots cimport EMPTY

from operator import attrgetter

cdef enum:
    GAPS_MIN = 32  # the entries are compacted when they have more gaps than this, and more gaps than entries; shrinks to 1

# The values of ``QueuedPod.place``, which says in which part of the queue an entry is.
GONE = "gone"  # not in the queue
ACTIVE = "active"
BACKOFF = "backoff"
ERROR_BACKOFF = "error-backoff"
WAITING = "waiting"  # unschedulable
GATED = "gated"  # blocked by a PreEnqueue plugin
IN_FLIGHT = "in-flight"  # popped and being scheduled
PARKED = "parked"  # set aside while another Pod represents its gang (PodGroup) in the queue
cdef object ticket_of = attrgetter("ticket")


@cython.freelist(64)
cdef class QueuedPod:
    """A Pod that is in the scheduling queue, or was popped and is being scheduled. ``waiting.pxd`` describes the fields."""

    def __repr__(self):
        return f"<{type(self).__name__} {self.info.key} {self.place}>"


@cython.final
cdef class Cohort(QueuedPod):
    """Consecutive unschedulable Pods with the same sort key and back-off. ``info`` is one of them, and is used only for sorting."""


cdef QueuedPod new_entry(type kind, PodInfo info, int64_t now_ns):
    cdef QueuedPod entry = Cohort.__new__(Cohort) if kind is Cohort else QueuedPod.__new__(QueuedPod)
    entry.info = info
    entry.place = GONE
    entry.timestamp_ns = now_ns
    entry.plugins = ()
    entry.slot = EMPTY
    return entry


@cython.final
cdef class Ordering:
    """The queue's sort order and back-off settings. ``sort_key(info, timestamp_ns)``, if not None, replaces PrioritySort."""

    def __init__(self, sort_key, int64_t initial_ns, int64_t max_ns):
        self.sort_key, self.initial_ns, self.max_ns = sort_key, initial_ns, max_ns

    cdef int64_t backoff_ns(self, QueuedPod entry) noexcept:
        """Return ``initial_ns * 2^(n - 1)`` after n failures, capped at ``max_ns``."""
        cdef int64_t count = entry.error_count or entry.failure_count
        if not count:
            return 0
        cdef int64_t doublings = min(count - 1, 40)
        if self.initial_ns > (self.max_ns >> doublings):  # compared this way because the doubled value could overflow
            return self.max_ns
        return self.initial_ns << doublings

    cdef bint can_share_cohort(self, QueuedPod one, QueuedPod other) except -1:
        """Return whether two entries have the same sort key and back-off, so that they can share a cohort."""
        if one.timestamp_ns != other.timestamp_ns or one.info.facts.priority != other.info.facts.priority:
            return False
        if self.backoff_ns(one) != self.backoff_ns(other):
            return False
        return self.sort_key is None or self.sort_key(one.info, one.timestamp_ns) == self.sort_key(other.info, other.timestamp_ns)


@cython.final
cdef class Unschedulable:
    """The Pods that wait for a cluster event. Without a ``backlog`` there are no cohorts.

    ``entries`` lists the single Pods and the cohorts, the oldest first. ``members`` maps each slot to its Pod. ``groups`` evaluates the
    queueing hints of the single Pods.
    """

    def __init__(self, groups, Backlog backlog, Ordering ordering not None):
        self.groups, self.backlog, self.ordering = groups, backlog, ordering
        self.entries, self.cohorts, self.members = [], {}, {}

    cdef QueuedPod oldest(self):
        return <QueuedPod> self.entries[self.start] if self.size else None

    cdef Py_ssize_t single_count(self) except -1:
        return self.size - len(self.cohorts)

    cdef int add(self, QueuedPod queued, int64_t copies) except -1:
        """Add a Pod that has just failed to schedule.

        ``copies`` is how many Pods like it must fit before a retry is worthwhile, which is more than 1 for a gang. With 0, the Pod joins no
        cohort, and only its queueing hints decide when it is retried.
        """
        if self.backlog is not None and copies:
            if queued.attempts > FIRST_ATTEMPTS or self.size + len(self.members) >= FEW_PODS:
                queued.slot = self.backlog.admit(queued.info, queued.plugins, copies)
        if queued.slot == EMPTY:
            self.groups.add(queued)
            return self.append(queued)
        queued.place = WAITING
        self.members[queued.slot] = queued
        return self.add_cohort(queued.info, queued.timestamp_ns, queued.failure_count, queued.slot)

    cdef int add_cohort(self, PodInfo info, int64_t now_ns, int64_t failure_count, int64_t sequence) except -1:
        """Append a sequence of backlog slots as a cohort, or merge it into the last entry if that is an equivalent cohort."""
        cdef Cohort cohort = <Cohort> new_entry(Cohort, info, now_ns)
        cohort.failure_count = failure_count
        cohort.sequence = sequence
        cohort.since = self.backlog.changes.clock  # only nodes that change after this can help these Pods
        last = self.entries[len(self.entries) - 1] if self.size else None
        if type(last) is Cohort and self.ordering.can_share_cohort(<Cohort> last, cohort):
            (<Cohort> last).sequence = self.backlog.joined((<Cohort> last).sequence, sequence)
            return 0
        self.cohorts[cohort] = None
        return self.append(cohort)

    cdef int append(self, QueuedPod entry) except -1:
        # An item in the active or back-off heap is stale if its ticket (a sequence number) differs from its entry's.
        # Tickets here are negative, so that they match no such item.
        self.ticket -= 1
        entry.ticket = self.ticket
        entry.place = WAITING
        entry.position = len(self.entries)
        self.entries.append(entry)
        self.size += 1
        return 0

    cdef int drop_entry(self, Py_ssize_t position) except -1:
        """Replace an entry with a gap (None), and compact the list if it has too many gaps. O(1), amortized."""
        self.entries[position] = None
        self.size -= 1
        while self.entries and self.entries[len(self.entries) - 1] is None:
            self.entries.pop()
        if not self.size or len(self.entries) > 2 * self.size + GAPS_MIN:
            self.entries = [entry for entry in self.entries if entry is not None]
            self.start = 0
            for position in range(self.size):
                (<QueuedPod> self.entries[position]).position = position
        while self.size and self.entries[self.start] is None:
            self.start += 1
        return 0

    cdef int remove(self, QueuedPod entry) except -1:
        """Take out a Pod, a cohort, or a member of a cohort."""
        if entry.slot != EMPTY:
            # The slot stays in its sequence. RETRY_CLASS makes the next search select it, and ``take_from`` then frees it.
            self.backlog.assign(entry.slot, RETRY_CLASS)
            del self.members[entry.slot]
            entry.slot = EMPTY
            return 0
        self.drop_entry(entry.position)
        if type(entry) is Cohort:
            del self.cohorts[entry]
        else:
            self.groups.remove(entry)
        return 0

    cdef int update(self, QueuedPod queued, PodInfo info) except -1:
        """Replace the object of a waiting Pod; it keeps its position."""
        if queued.slot == EMPTY:
            self.groups.remove(queued)
            queued.info = info
            self.groups.add(queued)
            return 0
        known_nominations = (queued.info.nominated_node, self.backlog.nominated_node(queued.slot))
        if info.nominated_node not in known_nominations or backlog_inputs(queued.info) != backlog_inputs(info):
            self.backlog.assign(queued.slot, RETRY_CLASS)  # the slot is out of date, so have the next search retry the Pod
        queued.info = info
        return 0

    cdef list helped_by(self, event, old, new, except_uid):
        """Return the entries to requeue after an event, oldest first. A single Pod whose uid is ``except_uid`` is left out."""
        cdef list found = []
        if self.single_count():
            found = [queued for queued in self.groups.helped_by((event, old, new)) if (<QueuedPod> queued).info.uid != except_uid]
        cdef bint has_singles = len(found) > 0
        if self.members and (self.backlog.wakes(event, old, new) or has_missed_opening(self)):
            self.backlog.round += 1
            found.extend(self.cohorts)
        if has_singles:
            found.sort(key=ticket_of, reverse=True)  # tickets count down, so this puts the oldest first
        return found

    cdef QueuedPod take_from(self, Cohort cohort, int64_t now_ns):
        """Remove and return a cohort's first Pod that is worth retrying. Return None if there is none; the cohort is then empty.

        The Pods before it are treated as having failed again, and move to a new cohort.
        """
        cdef int64_t before, slot
        cdef QueuedPod queued
        if self.backlog.round_ns != now_ns:
            self.backlog.round_ns = now_ns
            self.backlog.round += 1
        while cohort.sequence != EMPTY:
            slot = self.backlog.split(cohort.sequence, cohort.info.facts.priority, cohort.since)
            # ``split`` leaves the sequences of the slots before and after the selected one in two fields of the backlog.
            before, cohort.sequence = self.backlog.before, self.backlog.after
            cohort.since = self.backlog.since
            if before != EMPTY:
                self.add_cohort(cohort.info, now_ns, cohort.failure_count + 1, before)
            if slot != EMPTY:
                self.backlog.release(slot)
                queued = self.members.pop(slot, None)
                if queued is not None:  # otherwise the Pod was removed, and only its slot was left
                    queued.slot = EMPTY
                    queued.timestamp_ns, queued.failure_count = cohort.timestamp_ns, cohort.failure_count
                    return queued
        return None


cdef inline bint has_missed_opening(Unschedulable waiting) except -1:
    """Return whether a mask has gained a node since the oldest cohort was searched. Any search or admission may have found that."""
    if waiting.backlog.opened_at:
        for cohort in waiting.cohorts:
            return (<Cohort> cohort).since < waiting.backlog.opened_at
    return False


cdef tuple backlog_inputs(PodInfo info):
    """Return the parts of a Pod, other than its nomination, that the backlog depends on. A custom filter may read annotations."""
    return info.obj["spec"], info.labels, info.obj["metadata"].get("annotations"), info.is_terminating
