"""Write the observations and action masks of ``SchedulingEnv``. ``studies/replay/observations.py`` describes them.

Each observation has new arrays, since agents store them. Array suffixes: Q waiting jobs, K actions. The reference implementation is in
tests/studies/test_episodes.py.
"""

cimport cython
from libc.stdint cimport int64_t, uint8_t
from libc.string cimport memcpy

from kubesim._core.replay.buffers cimport memory_of
from kubesim._core.replay.feed cimport TraceFeed
from kubesim._core.scheduler.placement cimport Rows

cdef double HOUR_SECONDS = 3600


cdef inline float *floats_of(array, Py_ssize_t count) except? NULL:
    return <float *> memory_of(array, count * sizeof(float))


cdef class Encoder:
    """The observations of one episode.

    Args:
        player: The replay.
        blank: An observation of nothing, whose arrays are copied.
        column_R: Each resource's column in the node table.
        whole_R: The amount of each that is shown as 1.
        features: A row for each Pod or job, with its requests as they are shown. That of a job ends with its duration.
    """

    cdef TraceFeed feed
    cdef Rows rows
    cdef list copiers  # (name, the method that copies its blank array)
    cdef const int64_t[::1] column_R
    cdef const double[::1] whole_R
    cdef const float[:, ::1] features
    cdef Py_ssize_t node_count, width, last_action

    def __init__(self, player, dict blank not None, column_R, whole_R, features):
        self.feed, self.rows, self.node_count = player, player.engine.core.rows, player.engine.row_count
        self.copiers = [(name, array.copy) for name, array in blank.items()]
        self.column_R, self.whole_R, self.features = column_R, whole_R, features
        self.width, self.last_action = len(column_R), len(blank["action_mask"]) - 1
        if len(whole_R) != self.width or features.shape[1] < self.width or not all(0 <= each < self.rows.column_count for each in column_R):
            raise ValueError("expected a column of the node table, a whole amount and a feature for each resource")

    cdef dict new_observation(self):
        return {name: copy() for name, copy in self.copiers}

    cdef inline int64_t free(self, Py_ssize_t row, Py_ssize_t resource) noexcept:
        return self.rows.allocatable_NR[row, self.column_R[resource]] - self.rows.used_NR[row, self.column_R[resource]]

    cdef int copy_request(self, Py_ssize_t index, float *request_R) except -1:
        if not 0 <= index < self.features.shape[0]:
            raise IndexError(f"{index} is no Pod or job of this episode")
        memcpy(request_R, &self.features[index, 0], self.width * sizeof(float))
        return 0


@cython.final
cdef class NodeEncoder(Encoder):
    """Action ``n`` chooses the node with index ``n``, and action N leaves the choice to the scheduler."""

    def observe(self, decision):
        """Return the observation at a ``Decision``, or for None at the end."""
        cdef dict observation = self.new_observation()
        cdef float *free_NR = floats_of(observation["free"], self.node_count * self.width)
        cdef Py_ssize_t row, resource
        for row in range(self.node_count):
            for resource in range(self.width):
                free_NR[row * self.width + resource] = <float> self.free(row, resource) / <float> self.whole_R[resource]
        if decision is not None:
            self.copy_request(decision.index, floats_of(observation["request"], self.width))
            mask_K = memory_of(observation["action_mask"], self.node_count + 1)
            memcpy(mask_K, memory_of(decision.feasible, self.node_count), self.node_count)
        return observation

    def decode(self, decision, Py_ssize_t action):
        """Return the argument of ``SteppedReplay.step`` for an action, and whether the action is allowed."""
        if decision is not None and 0 <= action < self.node_count and (<uint8_t *> memory_of(decision.feasible, self.node_count))[action]:
            return action, True
        return None, action == self.last_action


@cython.final
cdef class JobEncoder(Encoder):
    """Action ``k`` starts the job in slot ``k``, and the last action waits."""

    def observe(self, decision):
        """Return the observation at a ``JobDecision``, or for None at the end."""
        cdef dict observation = self.new_observation()
        cdef double total, now = (self.feed.kernel.now_ns - self.feed.origin_ns) / 1e9
        cdef float *free_R = floats_of(observation["free"], self.width)
        cdef Py_ssize_t row, resource
        floats_of(observation["time"], 1)[0] = now / HOUR_SECONDS
        for resource in range(self.width):
            total = 0
            for row in range(self.node_count):
                total += self.free(row, resource)
            free_R[resource] = max(total / self.whole_R[resource], 0)
        if decision is not None:
            self.fill_slots(observation, decision, now)
        return observation

    cdef int fill_slots(self, dict observation, decision, double now) except -1:
        cdef Py_ssize_t slot, position, job, count = len(decision.feasible), slots = self.last_action
        cdef const uint8_t *feasible_Q = <uint8_t *> memory_of(decision.feasible, count)
        cdef const int64_t *job_Q = <int64_t *> memory_of(decision.jobs.index, count * sizeof(int64_t))
        cdef float *request_KR = floats_of(observation["request"], slots * self.width)
        cdef float *duration_K = floats_of(observation["duration"], slots)
        cdef float *wait_K = floats_of(observation["wait"], slots)
        cdef uint8_t *mask_K = <uint8_t *> memory_of(observation["action_mask"], slots + 1)
        floats_of(observation["queued"], 1)[0] = count
        mask_K[slots] = decision.can_wait
        for slot, position in enumerate(self.shown_positions(feasible_Q, count)):
            job = job_Q[position]
            self.copy_request(job, &request_KR[slot * self.width])
            duration_K[slot] = self.features[job, self.features.shape[1] - 1]
            wait_K[slot] = (now - self.feed.arrival_ns_J[job] / 1e9) / HOUR_SECONDS
            mask_K[slot] = feasible_Q[position]
        return 0

    cdef list shown_positions(self, const uint8_t *feasible_Q, Py_ssize_t count):
        """Return the queue positions of the jobs in the slots, in ascending order. Jobs that can start get a slot first."""
        cdef Py_ssize_t position, spare_count = self.last_action
        cdef list shown = []
        for position in range(count):
            spare_count -= feasible_Q[position]
        for position in range(count):
            if len(shown) < self.last_action and (feasible_Q[position] or spare_count > 0):
                spare_count -= not feasible_Q[position]
                shown.append(position)
        return shown

    def decode(self, decision, Py_ssize_t action):
        """Like ``NodeEncoder.decode``. An action that is not allowed starts the first job that can start."""
        if decision is None:
            return None, False
        if action == self.last_action and decision.can_wait:
            return "wait", True
        cdef Py_ssize_t count = len(decision.feasible)
        cdef const uint8_t *feasible_Q = <uint8_t *> memory_of(decision.feasible, count)
        cdef list shown = self.shown_positions(feasible_Q, count)
        if 0 <= action < len(shown) and feasible_Q[<Py_ssize_t> shown[action]]:
            return shown[action], True
        return int(decision.feasible.argmax()), False
