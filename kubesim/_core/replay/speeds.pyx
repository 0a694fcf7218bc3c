"""Apply a user's speed function, which says how fast a job runs on the nodes where it was placed and beside the jobs that share them.

A unit's *neighbours* are the other units on its nodes. ``Speeds`` tracks which Pods run where. After the other events of the same simulated
time, it calls the function for each unit whose speed may have changed, and writes the result to the progress record.

The function is called when a unit starts. It is called again when a neighbour starts or stops, but only if it has read the neighbours,
since its result cannot otherwise depend on them.
"""

cimport cython

from kubesim._core.kernel.event_queue cimport Wakeup
from kubesim._core.replay.position cimport ENDLESS
from kubesim._core.replay.progress cimport Progress
from kubesim._core.replay.steps cimport PRIORITY_LATE

from weakref import ref as weak_reference


@cython.final
cdef class Speeds:
    """Keeps the speeds in ``progress`` up to date.

    Args:
        progress: The record of each job's work. It calls ``started`` and ``stopped``.
        job_of: Turns the index of a job into the object that ``ask`` receives.
        ask: The speed function, ``ask(job, nodes, neighbours)``. ``nodes`` has the node name of each Pod of the unit, and ``neighbours()``
            returns the jobs of the other units on those nodes.
    """

    cdef Progress progress
    cdef object job_of, ask
    cdef list node_P    # for each Pod, the name of the node on which it runs, or None
    cdef dict units_on  # node -> a list with the unit of each running Pod on it; None until it is needed
    cdef dict readers   # node -> the units whose speed depends on what runs there
    cdef set outdated   # the units whose speed must be computed again
    cdef Wakeup wakeup  # the event that calls ``_update``, after the kubelets have written the statuses of the same time

    def __init__(self, Progress progress not None, job_of, ask):
        self.progress = progress
        self.job_of = job_of
        self.ask = ask
        self.node_P = [None] * progress.pod_count
        self.readers = {}
        self.outdated = set()
        self.wakeup = Wakeup(progress.kernel, self._update, priority=PRIORITY_LATE + 1)
        progress.use_speeds(self)

    def started(self, Py_ssize_t pod, node_name):
        """Note that a Pod has started."""
        cdef Py_ssize_t unit = self.progress.pod_P[pod].unit
        self.node_P[pod] = node_name
        if self.progress.is_working(unit):
            self.outdated.add(unit)
        self.wakeup.set()
        if self.units_on is not None:
            self.change_node(node_name).append(unit)

    def stopped(self, Py_ssize_t pod):
        if self.units_on is not None:
            self.change_node(self.node_P[pod]).remove(self.progress.pod_P[pod].unit)
        self.node_P[pod] = None

    def jobs_at_rest(self):
        """Return the jobs that have a duration, but run at speed 0."""
        cdef Py_ssize_t unit
        jobs = set()
        for unit in set().union(*self.by_node().values()):
            has_duration = self.progress.remaining_ns(unit) < ENDLESS
            if has_duration and self.progress.time_left_ns(unit) == ENDLESS:
                jobs.add(self.progress.unit_P[unit].job)
        return jobs

    cdef list change_node(self, node_name):
        """Mark the speeds that depend on a node as outdated. Return the list of the node's units, for the caller to change."""
        # The readers are forgotten here. A unit becomes one again if its speed function calls ``Neighbours`` again.
        if readers := self.readers.pop(node_name, None):
            self.outdated |= readers
            self.wakeup.set()
        return self.units_on.setdefault(node_name, [])

    cdef dict by_node(self):
        """Return ``units_on``, which is built on first use."""
        cdef Py_ssize_t pod
        if self.units_on is None:
            self.units_on = {}
            for pod, node_name in enumerate(self.node_P):
                if node_name is not None:
                    self.units_on.setdefault(node_name, []).append(self.progress.pod_P[pod].unit)
        return self.units_on

    cdef job(self, Py_ssize_t unit):
        return self.job_of(self.progress.unit_P[unit].job)

    cdef list nodes_of(self, Py_ssize_t unit):
        cdef Py_ssize_t index
        return [self.node_P[self.progress.pod_at(unit, index)] for index in range(self.progress.unit_P[unit].size)]

    def _update(self):
        cdef Py_ssize_t unit
        units = sorted(self.outdated)
        self.outdated = set()
        for unit in units:
            if self.progress.is_working(unit):
                self.update_unit(unit)

    cdef int update_unit(self, Py_ssize_t unit) except -1:
        """Call the speed function for one unit, and record the result."""
        cdef Neighbours neighbours = Neighbours.__new__(Neighbours)
        neighbours.speeds = self
        neighbours.unit = unit
        self.progress.set_speed(unit, self.ask(self.job(unit), self.nodes_of(unit), neighbours))
        # The user's code may have kept ``neighbours``, to call it later when other Pods run. If the object is still alive, fix its
        # answer now. Otherwise that work is saved.
        reference = weak_reference(neighbours)
        neighbours = None
        kept = reference()
        if kept is not None:
            (<Neighbours> kept).find()
        return 0


@cython.final
cdef class Neighbours:
    """A function that returns the jobs of the other units on the nodes of a unit, in order of arrival."""

    cdef object __weakref__
    cdef Speeds speeds
    cdef Py_ssize_t unit
    cdef set nodes, others  # None until ``find``

    cdef int find(self) except -1:
        """Look up the unit's nodes and the other units on them, unless that has been done."""
        if self.nodes is not None:
            return 0
        cdef dict units_on = self.speeds.by_node()
        self.nodes = set(self.speeds.nodes_of(self.unit))
        self.others = set()
        for node_name in self.nodes:
            self.others.update(units_on[node_name])
        self.others.remove(self.unit)
        return 0

    def __call__(self):
        self.find()
        for node_name in self.nodes:
            (<set> self.speeds.readers.setdefault(node_name, set())).add(self.unit)
        return [self.speeds.job(unit) for unit in sorted(self.others)]
