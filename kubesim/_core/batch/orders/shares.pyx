"""``FairShares``: the two shares by which the queues "drf" and "fairshare" order the owners of jobs.

One is of what the owner's Pods on nodes request now. The other is of its usage: the integral of those requests over time, in which a second
counts half once it is a half-life old. Both are weighted dominant shares, as in DRF::

    max over the resources of (amount / what all nodes have) / the owner's weight

For example, with 3 of 9 cores and 12 of 18 GiB, and a weight of 2, it is 1/3. Shares are rounded to float32, so that those that are equal
on paper tie. They change only when the queue calls ``advance`` and ``update_held_share``, so they stand still during a scan.

Every share of usage changes as time passes, but only those that the queue asks for are computed. For the others there are bounds. An
*inflated* share is multiplied by 2^(time / half-life), which undoes the decay: it never falls, and is constant while the owner is idle.

Array suffixes: P Pods, O owners, R the resources that count.
"""

cimport cython
from cpython.mem cimport PyMem_Free
from libc.math cimport INFINITY, M_LN2, exp, expm1

from kubesim._core.batch.memory cimport zeroed
from kubesim._core.replay.steps cimport is_empty, pop, push

import numpy as np


cdef struct Decay:  # what becomes of usage over a span of time
    double kept     # the part of the earlier usage that still counts
    double seconds  # the span itself, with each second counted by its age at the end


@cython.final
cdef class FairShares:
    """The shares of all owners. The dispatcher reports what happens to each Pod.

    Args:
        holdings: Empty sums of the resources that count. No one else may use them.
        read_totals: Returns what all nodes have of each of those resources, as float64.
        weight_O: The number by which each owner's shares are divided.
        half_life: In seconds; infinite if usage never decays. With None, usage is not counted, and all its shares are 0.
    """

    def __init__(self, Holdings holdings not None, read_totals, const double[::1] weight_O not None, half_life):
        cdef Py_ssize_t owner
        self.holdings = holdings
        self.owner_count = weight_O.shape[0]
        self.accounts = <Account *> zeroed(self.owner_count * sizeof(Account))
        self.changed = <int32_t *> zeroed(self.owner_count * sizeof(int32_t))
        for owner in range(self.owner_count):
            self.accounts[owner].weight = weight_O[owner]
        self.total_R = np.full(holdings.width, np.inf)
        self.read_totals = read_totals
        self.have_nodes_changed = True
        self.inflation = 1
        self.counts_usage = half_life is not None
        if self.counts_usage:
            self.decay_rate = M_LN2 / half_life
            self.charges = Fifo()
            self.is_charged_P = np.zeros(holdings.owner_P.shape[0], np.uint8)
            self.charged = Holdings(holdings.owner_J, holdings.owner_P, holdings.request_PR, self.owner_count)
            self.used_OR = np.zeros((self.owner_count, holdings.width))
            forget_used_shares(self)

    def __dealloc__(self):
        PyMem_Free(self.accounts)
        PyMem_Free(self.changed)

    def on_nodes_change(self):
        self.have_nodes_changed = True

    cdef int on_pod_bound(self, Py_ssize_t pod, int64_t now_ns) except -1:
        self.holdings.add(pod, 1)
        note_change(self, self.holdings.owner_P[pod])
        return set_charged(self, pod, True, now_ns) if self.counts_usage else 0

    cdef int on_pod_end(self, Py_ssize_t pod, int64_t now_ns) except -1:
        """Stop a Pod's usage. It counts among the holdings until the queue has freed its resources, in the next decision."""
        return set_charged(self, pod, False, now_ns) if self.counts_usage else 0

    cdef void on_pod_freed(self, Py_ssize_t pod) noexcept:
        self.holdings.add(pod, -1)
        note_change(self, self.holdings.owner_P[pod])

    cdef bint advance(self, int64_t now_ns) except -1:
        """Move on to a time. Return whether the earlier ``lower_bound`` of each account has become invalid."""
        cdef bint has_new_totals = self.have_nodes_changed and update_totals(self)
        if not self.counts_usage:
            return False
        apply_charges(self)
        cdef double exponent = self.decay_rate * ((now_ns - self.epoch_ns) / 1e9)
        cdef bint has_new_epoch = exponent > EXPONENT_MAX
        if has_new_epoch:
            self.epoch_ns = now_ns
            self.inflation = 1
        elif now_ns != self.now_ns:
            self.inflation = exp(exponent)
        self.now_ns = now_ns
        if has_new_totals or has_new_epoch:
            forget_used_shares(self)
        return has_new_totals or has_new_epoch

    cdef Py_ssize_t update_held_share(self, float *old_share) noexcept:
        """Update one ``held_share`` that is out of date, and return its owner; or return -1. Its former value goes to ``old_share``."""
        if not self.changed_count:
            return -1
        self.changed_count -= 1
        cdef Py_ssize_t resource, owner = self.changed[self.changed_count]
        cdef Account *account = &self.accounts[owner]
        cdef double share = 0
        for resource in range(self.holdings.width):
            share = max(share, self.holdings.held_RO[resource, owner] / self.total_R[resource])
        old_share[0] = account.held_share
        account.held_share = <float> (share / account.weight)
        account.has_changed = False
        return owner

    cdef float used_share(self, Py_ssize_t owner) noexcept:
        """Return an owner's share of usage at the time of the last ``advance``, and make its bounds tight."""
        cdef Account *account = &self.accounts[owner]
        if not self.counts_usage or account.evaluated_ns == self.now_ns:
            return <float> account.used_share
        cdef Decay decay = decay_over(self, self.now_ns - account.settled_ns)
        cdef Py_ssize_t resource
        cdef double share = 0
        for resource in range(self.holdings.width):
            share = max(share, used_after(self, owner, resource, decay) / self.total_R[resource])
        account.evaluated_ns = self.now_ns
        account.used_share = share / account.weight
        account.lower_bound = account.used_share * self.inflation
        account.upper_bound = INFINITY if self.charged.pod_count_O[owner] else account.lower_bound
        return <float> account.used_share


cdef inline void note_change(FairShares self, Py_ssize_t owner) noexcept:
    if not self.accounts[owner].has_changed:
        self.accounts[owner].has_changed = True
        self.changed[self.changed_count] = owner
        self.changed_count += 1


cdef bint update_totals(FairShares self) except -1:
    """Read what the nodes have, and return whether that has changed."""
    cdef Py_ssize_t owner
    self.have_nodes_changed = False
    totals = self.read_totals()
    totals[totals <= 0] = np.inf  # which leaves the resource out
    if np.array_equal(totals, self.total_R):
        return False
    self.total_R = totals
    for owner in range(self.owner_count):
        note_change(self, owner)
    return True


# ---- usage -----------------------------------------------------------------------------------------------------------------------

cdef inline int set_charged(FairShares self, Py_ssize_t pod, bint is_charged, int64_t now_ns) except -1:
    if self.is_charged_P[pod] != is_charged:  # a Pod may end without ever having had a node
        self.is_charged_P[pod] = is_charged
        push(self.charges, now_ns)
        push(self.charges, pod)
        push(self.charges, 1 if is_charged else -1)
    return 0


cdef void apply_charges(FairShares self) noexcept:
    cdef int64_t time_ns
    cdef Py_ssize_t pod, owner
    while not is_empty(self.charges):
        time_ns = pop(self.charges)
        pod = pop(self.charges)
        owner = self.charged.owner_P[pod]
        if self.accounts[owner].settled_ns != time_ns:
            settle(self, owner, time_ns)
        self.charged.add(pod, pop(self.charges))
        self.accounts[owner].upper_bound = INFINITY


cdef void settle(FairShares self, Py_ssize_t owner, int64_t time_ns) noexcept:
    """Add an owner's usage up to a time at which its Pods change."""
    cdef Decay decay = decay_over(self, time_ns - self.accounts[owner].settled_ns)
    cdef Py_ssize_t resource
    for resource in range(self.holdings.width):
        self.used_OR[owner, resource] = used_after(self, owner, resource, decay)
    self.accounts[owner].settled_ns = time_ns


cdef inline Decay decay_over(FairShares self, int64_t span_ns) noexcept:
    cdef double seconds = span_ns / 1e9
    if not self.decay_rate:
        return Decay(1, seconds)
    # The integral of e^(-rate * age) over the span is (1 - e^(-rate * span)) / rate.
    return Decay(exp(-self.decay_rate * seconds), -expm1(-self.decay_rate * seconds) / self.decay_rate)


cdef inline double used_after(FairShares self, Py_ssize_t owner, Py_ssize_t resource, Decay decay) noexcept:
    return self.used_OR[owner, resource] * decay.kept + self.charged.held_RO[resource, owner] * decay.seconds


cdef void forget_used_shares(FairShares self) noexcept:
    cdef Py_ssize_t owner
    for owner in range(self.owner_count):
        self.accounts[owner].evaluated_ns = -1
        self.accounts[owner].lower_bound = 0
        self.accounts[owner].upper_bound = INFINITY
