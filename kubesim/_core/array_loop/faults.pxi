# Node faults in the array loop. The faults, and the controllers that taint a failed node and evict its Pods, are the same Python code as
# in the general loop. That code schedules its events in ``kernel``, the simulation's event queue.
#
# ``studies/replay/arrays/faults.py`` subclasses ``NodeFaults``, and adds ``node_numbers`` and ``sample_of``. A run with faults always
# tracks the Pods' progress, and so holds the GIL.
#
# A fault may hit only some Pods of a gang. So each Pod has its own record, a *member*, which its kubelet starts and ends separately. The
# gang makes progress, and has a timer for its exit, only while all members run.
#
# A node's *row* is its index in the scheduler's arrays; the log numbers the nodes in another order. An *attempt* is a Pod from its creation
# to its end. A *mask* is a set of rows that some Pods may use. ``exclusion`` identifies the reasons why a mask lacks the other rows.
# The references are _core/replay/kubelets.pyx and store.pyx, and ``BacklogScreen.wakes`` in scheduler/backlog/screen.py.
# A unit is a gang, or one Pod of any other job.


@cython.final
cdef class BoundAttempt:
    """The members of the general loop's ``Attempt`` that faults and controllers read. It is its own ``info``."""

    cdef readonly Py_ssize_t number, pod
    cdef readonly bint is_seen_bound
    cdef readonly object node_name, namespace, facts

    @property
    def info(self):
        return self


cdef class NodeFaults:
    """Stands in for ``DirectPodStore``, ``AttemptLog``, ``PodWatch`` and ``DirectKubelets``, which document these methods."""

    cdef Store store
    cdef Kubelets kubelets
    cdef Scheduler scheduler
    cdef uint8_t *is_off_N           # by row, whether the node is without power
    cdef uint8_t *is_tainted_N       # by row, as set by ``set_tainted``

    def __init__(self, ArrayLoop loop not None):
        self.store = loop.store
        self.kubelets = loop.kubelets
        self.scheduler = loop.scheduler
        self.is_off_N = <uint8_t *> loop.memory.zeroed(loop.plan.row_count)
        self.is_tainted_N = <uint8_t *> loop.memory.zeroed(loop.plan.row_count)
        cdef Py_ssize_t mask_count = loop.plan.allowed_MB.shape[0]
        self.scheduler.nodes.exclusion_M = <int32_t *> loop.memory.zeroed(mask_count * sizeof(int32_t))
        if self.scheduler.nodes.residents is None:
            self.scheduler.nodes.residents = Residents(self.scheduler.nodes.size, loop.memory, has_sums=False)
        loop.store.gives_members = True
        loop.watch.sends_at_once = False
        loop.kubelets.faults = self
        loop.feed.setbacks = {}

    cdef Py_ssize_t row_of(self, name) except -1:
        return self.store.plan.row_by_number[<Py_ssize_t> self.node_numbers[name]]

    cdef Unit *last_resident(self, Py_ssize_t node_number) noexcept:
        return self.scheduler.nodes.residents.sums_N[self.store.plan.row_by_number[node_number]].last

    cdef Unit *find(self, Py_ssize_t number) except NULL:
        """Return the record of the bound attempt with this number. Raise KeyError once the scheduler has seen it end."""
        cdef Py_ssize_t node_number = self.store.log.entries(number, NODE)[0]
        cdef Unit *unit = self.last_resident(node_number)
        while unit != NULL and unit.number != number:
            unit = unit.previous
        if unit == NULL:
            raise KeyError(number)
        return unit

    cdef BoundAttempt attempt_of(self, const Unit *unit):
        cdef BoundAttempt attempt = BoundAttempt.__new__(BoundAttempt)
        cdef Py_ssize_t template = value_at(self.store.view.template_J, unit.job)
        sample = self.sample_of(template)
        attempt.number = unit.number
        attempt.pod = unit.pod
        attempt.is_seen_bound = unit.seen == NULL
        attempt.node_name = self.store.plan.names_N[unit.row]
        attempt.namespace = sample.namespace
        attempt.facts = sample.facts
        return attempt

    def attempt(self, key):
        return self.attempt_of(self.find(int(key)))

    def on_node(self, name):
        cdef const Unit *unit = self.last_resident(self.node_numbers[name])
        by_binding = {}
        while unit != NULL:
            if not has_ended(unit):
                by_binding[unit.binding] = self.attempt_of(unit)
            unit = unit.previous
        return [by_binding[binding] for binding in sorted(by_binding)]

    def when_sending(self, function):
        self.store.watch.on_send = function
        self.store.watch.schedule_send()

    def end(self, attempt, int state):
        self.store.end(self.find(attempt.number), state)

    def is_ready(self, attempt):
        return self.store.log.entries(attempt.number, STATE)[0] == RUNNING

    def mark_unready(self, attempt):
        if self.is_ready(attempt):
            self.store.log.write(self.find(attempt.number), STATE, UNREADY)
            self.store.watch.publish(READINESS_CHANGED, self.find(attempt.number))

    def set_tainted(self, name, bint is_tainted):
        self.is_tainted_N[self.row_of(name)] = is_tainted

    def power_off(self, name):
        cdef Unit *pod
        self.is_off_N[self.row_of(name)] = True
        for attempt in self.on_node(name):
            pod = self.find(attempt.number)
            self.kubelets.kill(pod if pod.gang == NULL else pod.gang)
            self.kubelets.tracker.progress.lose_power(attempt.pod)

    def power_on(self, name):
        cdef Unit *unit
        cdef bint has_duration
        self.is_off_N[self.row_of(name)] = False
        for attempt in self.on_node(name):
            unit = self.find(attempt.number)
            has_duration = value_at(self.store.view.duration_ns_J, unit.job) >= 0
            if unit.state_to_report == RUNNING and has_duration:
                self.kubelets.report(unit, FAILED)
            elif unit.state_to_report in (UNSCHEDULED, RUNNING) and attempt.is_seen_bound:  # not yet started, or runs for ever
                self.start(unit)

    cdef int start(self, Unit *pod) except -1:
        """Start a single Pod or a member."""
        cdef Progress progress = self.kubelets.tracker.progress
        if pod.gang == NULL:
            return self.kubelets.start(pod)
        self.kubelets.report(pod, RUNNING)
        progress.start(pod.pod, node_name=None, is_scripted=True)
        if progress.is_working(pod.gang.pod):
            self.kubelets.start_work(pod.gang)

    cdef int on_binding(self, Unit *unit) except -1 with gil:
        """Start those Pods of a unit whose nodes have power, now that the watch has delivered the binding."""
        cdef Unit *pod = first_record(unit)
        self.show_to_controllers(unit)
        if not has_ended(unit):  # a batch queue may suspend it even if it does not start
            self.kubelets.tracker.started_P[unit.pod] = unit
        for _ in range(unit.size):
            if not has_ended(pod) and not self.is_off_N[pod.row]:
                self.start(pod)
            pod = pod.next_member

    cdef inline int show_to_controllers(self, Unit *unit) except -1 nogil:
        """The watch has delivered the binding or the end of a unit or a member. Report those of its Pods that are on tainted nodes."""
        cdef Unit *pod = first_record(unit)
        for _ in range(unit.size):
            if self.is_tainted_N[pod.row]:
                with gil:
                    self.on_pod(self.attempt_of(pod))
            pod = pod.next_member

    def update_mask(self, Py_ssize_t mask, Py_ssize_t row, bint has_node, int32_t exclusion):
        """Handle a change to the node in ``row``, which may have joined or left a mask."""
        cdef uint64_t *allowed_B = <uint64_t *> &self.store.plan.allowed_MB[mask, 0]  # no other run has this plan
        if has_node:
            add_row(allowed_B, row)
        else:
            remove_row(allowed_B, row)
        self.scheduler.nodes.mark_changed(row)
        self.scheduler.nodes.exclusion_M[mask] = exclusion
        # The log caches a wait reason for each mask and set of reasons. Those may now be out of date.
        memset(&self.store.log.cause_numbers[mask << REASONS_MAX], 0, sizeof(int32_t) << REASONS_MAX)

    @property
    def has_queued_units(self):
        cdef Queue queue = self.scheduler.queue
        return queue.waiting.count + queue.active.count + queue.backoff.count > 0

    def retry_cohorts(self, is_retried_M, Py_ssize_t member_count_max):
        """Force a retry of each unit in a cohort (cohorts.pxi) whose mask is flagged in ``is_retried_M``.

        If the cohorts have at most ``member_count_max`` units in total, retry them all.
        """
        cdef Queue queue = self.scheduler.queue
        cdef Py_ssize_t index
        if queue.cohort_member_count <= member_count_max:
            is_retried_M = [True] * len(is_retried_M)
        elif not any(is_retried_M):
            return
        for index in range(queue.waiting.count):
            force_retries(queue.screen, (<WaitingEntry *> queue.waiting.first)[index].unit, is_retried_M)
        for index in range(queue.active.count):
            force_retries(queue.screen, first_entry(&queue.active)[index].unit, is_retried_M)
        for index in range(queue.backoff.count):
            force_retries(queue.screen, first_entry(&queue.backoff)[index].unit, is_retried_M)

    def requeue(self, may_help, bint wakes_cohorts):
        """Handle a cluster event. ``may_help(exclusion, reasons)`` is the queueing hint for a unit that is in no cohort."""
        cdef Queue queue = self.scheduler.queue
        cdef WaitingEntry entry
        cdef bint is_requeued
        queue.screen.round += wakes_cohorts  # the screen must forget which gangs it has refused
        for _ in range(queue.waiting.count):
            take(&queue.waiting, &entry)
            is_requeued = wakes_cohorts if entry.unit.is_in_cohort else may_help(entry.unit.exclusion, entry.unit.reasons)
            if is_requeued:
                queue.requeue(&entry, self.store.instant.now_ns)
                self.scheduler.wake()
            else:
                append(&queue.waiting, entry)


cdef int force_retries(Screen screen, Unit *unit, list is_retried_M) except -1:
    """Walk the cohort's tree from ``unit`` down, and force a retry of each unit whose mask is flagged."""
    if unit != NULL and unit.is_in_cohort:
        if is_retried_M[unit.shape.info.mask]:
            screen.force_retry(unit)
        force_retries(screen, unit.left, is_retried_M)
        force_retries(screen, unit.right, is_retried_M)


cdef inline bint is_fault_event_next(ArrayLoop loop, Instant instant) noexcept nogil:
    """Return whether the kernel has a due event of normal priority that was scheduled before the array loop's next event."""
    if loop.kubelets.faults is None or next_decision_ns(loop) > instant.now_ns or loop.kernel.heap[0].priority > 0:
        return False
    return not instant.events.count or loop.kernel.heap[0].tie_breaker <= (<Event *> instant.events.first).sequence


cdef int run_fault_event(ArrayLoop loop) except -1 with gil:
    """Run the kernel's first event. If that was cancelled, only remove it, since the one after it may not be due."""
    cdef size_t count_before = loop.kernel.heap_count
    loop.instant.count_operations(QUEUE_OPERATIONS_MIN)
    loop.kernel.next_time()  # called because it drops cancelled events from the front
    if loop.kernel.heap_count == count_before:
        loop.kernel.dispatch(loop.kernel.now_ns, event_max=1, until_idle=False)
    loop.instant.is_stopped = loop.kernel.stopped()
