# What each node has free, and which Pods are on it or nominated to it. The reference is _core/scheduler/availability.pyx.
#
# A *row* is the index of a node, and a *block* is 64 rows. The *columns* are the resources, and then the number of Pods. Suffixes give
# the dimensions: N rows, B blocks, C columns. A Pod's *shape* is its requests, priority and allowed rows.
#
# The room on a node depends on the *rank* of the asking Pod's priority, which is 0 for the lowest of the trace. A Pod must leave room for
# the nominated Pods of its rank and above, and by preemption it can gain what the Pods below its rank use. So each rank has two *planes*,
# which are tables of the room by column and row: plane 2 * rank is its room now, and plane 2 * rank - 1 its room after preemption.
# Rank 0 can evict no Pod, and has only plane 0.
#
# For example, a node of 8 cores runs a Pod of rank 0 with 3 cores, and one of rank 1 with 4. Planes 0 and 2 have 1 core, and plane 1 has 4.
#
# A ``Unit`` is the record of a Pod, and ``shape.info`` has what its template says. ``info.mask`` is the index (suffix M) of the set of rows
# that it may use. Such a set has a bit per row, so one word per block. ``shape.gpu_milli`` is the request of GPUs in thousandths, and is 0
# unless Pods share GPUs. ``free_G`` has the free thousandths of each GPU of a node.

cdef int64_t NOT_STARTED = INT64_MAX  # the ``start_seconds`` of a Pod that does not run yet, which makes it the first victim of its rank


cdef struct Residents:  # the Pods of one rank on one row. As upstream sorts victims, those that started earlier come first
    Unit *first
    Unit *last


cdef inline bint is_after_preemption(int plane) noexcept nogil:
    return plane % 2


cdef inline int plane_now(const TemplateInfo *info) noexcept nogil:
    return 2 * info.priority_rank


cdef inline int plane_after(const TemplateInfo *info) noexcept nogil:
    """Return the plane with the most room that the Pods of a template can get."""
    return 2 * info.priority_rank - 1 if info.may_preempt and info.priority_rank else 2 * info.priority_rank


@cython.final
cdef class Nodes:
    """The scheduler's view of the nodes.

    ``version`` counts the changes. Each row and block has the version of its last change, so a cache can tell what is out of date.
    """

    cdef Plan plan             # the nodes and the settings
    cdef const Kernels *kernels  # the scheduler's vectorized C loops over rows
    cdef Py_ssize_t width      # the number of columns
    cdef Py_ssize_t size       # the number of rows, padded to whole blocks
    cdef Py_ssize_t block_count
    cdef Py_ssize_t plane_count
    cdef double *planes        # the room, by plane, column and row
    cdef double *victim_counts  # for each rank above 0 and each row, how many Pods there have a lower rank; NULL with only one rank
    cdef int64_t *used_NC      # what the Pods on each row request
    cdef uint64_t *unscored_B  # the rows whose ``used_NC`` has changed since ``Scores`` has read it
    cdef Py_ssize_t *unscored_blocks  # the blocks that have such a row, in any order
    cdef Py_ssize_t unscored_count    # how many those are
    cdef int64_t version       # the number of changes so far
    cdef double *changed_at_N  # its value at each row's last change; doubles, so that the kernels can compare them
    cdef int64_t *changed_at_B  # the same for each block
    cdef Devices *devices_N    # what each GPU of a row has free; NULL unless Pods share GPUs
    cdef double *gpu_room_N    # the largest request of GPUs, in thousandths, that fits on a row
    cdef Residents *residents  # for each row and rank; NULL with only one rank
    cdef Unit **nominated_N    # for each row, a linked list of the Pods that are nominated to it, the earliest first
    cdef uint64_t *nominated_B  # the rows that have such a Pod
    cdef Py_ssize_t nominated_count  # how many Pods are nominated
    cdef double least_pod_room  # the fewest further Pods that any row has ever had room for
    cdef Unit *tried           # a nominated Pod that the scheduler is trying, and that leaves no room for itself

    def __cinit__(self, Plan plan, Memory memory, used_NC):
        cdef Py_ssize_t plane, row, device
        self.plan = plan
        self.kernels = plan.scores.kernels
        self.width = plan.allocatable_CN.shape[0]
        self.size = plan.allocatable_CN.shape[1]
        self.block_count = self.size // BLOCK_ROWS
        self.plane_count = 2 * plan.priority_count - 1
        self.planes = <double *> memory.zeroed(self.plane_count * self.width * self.size * sizeof(double))
        for plane in range(self.plane_count):
            memcpy(self.room_N(plane, 0), &plan.allocatable_CN[0, 0], self.width * self.size * sizeof(double))
        self.least_pod_room = plan.smallest_C[self.width - 1]
        self.used_NC = <int64_t *> memory_of(used_NC, plan.row_count * self.width * sizeof(int64_t))
        self.changed_at_N = <double *> memory.zeroed(self.size * sizeof(double))
        self.changed_at_B = <int64_t *> memory.zeroed(self.block_count * (sizeof(int64_t) + sizeof(Py_ssize_t)))
        self.unscored_blocks = <Py_ssize_t *> (self.changed_at_B + self.block_count)
        self.nominated_B = <uint64_t *> memory.zeroed(2 * set_bytes(self.block_count))
        self.unscored_B = self.nominated_B + self.block_count
        self.nominated_N = <Unit **> memory.zeroed(plan.row_count * sizeof(Unit *))
        if plan.priority_count > 1:
            self.residents = <Residents *> memory.zeroed(plan.row_count * plan.priority_count * sizeof(Residents))
            self.victim_counts = <double *> memory.zeroed((plan.priority_count - 1) * self.size * sizeof(double))
        if plan.shares_gpus:
            self.devices_N = <Devices *> memory.zeroed(self.size * sizeof(Devices))
            self.gpu_room_N = <double *> memory.zeroed(self.size * sizeof(double))
            for row in range(plan.row_count):
                for device in range(plan.device_count_N[row]):
                    self.devices_N[row].free_G[device] = WHOLE
                self.gpu_room_N[row] = largest_request(&self.devices_N[row])

    # ---- reading -------------------------------------------------------------------------------------------------------------

    cdef inline double *room_N(self, Py_ssize_t plane, Py_ssize_t column) noexcept nogil:
        return self.planes + (plane * self.width + column) * self.size

    cdef inline const uint64_t *allowed_B(self, const Shape *shape) noexcept nogil:
        """Return the set of the rows that a Pod's selectors and tolerations allow."""
        return &self.plan.allowed_MB[shape.info.mask, 0]

    cdef inline uint64_t rows_at_least(self, const double *values_N, double low, Py_ssize_t block, uint64_t rows) noexcept nogil:
        """Return those of a block's ``rows`` whose value is at least ``low``."""
        if is_one_row(rows):  # the usual case after an exit
            return rows if values_N[block * BLOCK_ROWS + lowest_bit(rows)] >= low else 0
        self.kernels.keep_at_least(&rows, values_N + block * BLOCK_ROWS, low, 1)
        return rows

    cdef inline uint64_t changed_rows(self, Py_ssize_t block, int64_t since) noexcept nogil:
        """Return the rows of a block that have changed after a value of ``version``. With -1, that is all of them."""
        if self.changed_at_B[block] <= since:
            return 0
        return self.rows_at_least(self.changed_at_N, since + 1, block, UINT64_MAX)

    cdef inline bint has_room(self, Py_ssize_t row, const double *request_C, int plane) noexcept nogil:
        """Return whether amounts fit on a row. Nominations can make the room negative, which does not keep a request of 0 away."""
        cdef Py_ssize_t column
        for column in range(self.width):
            if request_C[column] > self.room_N(plane, column)[row] and request_C[column]:
                return False
        return True

    cdef inline double *victim_count_N(self, Py_ssize_t plane) noexcept nogil:
        """Return how many Pods of each row a plane after preemption counts as evicted."""
        return self.victim_counts + plane // 2 * self.size

    cdef inline Residents *residents_of(self, const Unit *pod) noexcept nogil:
        return &self.residents[pod.row * self.plan.priority_count + rank_of(pod)]

    cdef inline Unit *first_below(self, Py_ssize_t row, Py_ssize_t rank) noexcept nogil:
        """Return the most important Pod of a row that has a lower priority, or NULL. ``next_below`` returns the following ones."""
        cdef Unit *first = NULL
        while rank and first == NULL:
            rank -= 1
            first = self.residents[row * self.plan.priority_count + rank].first
        return first

    cdef inline Unit *next_below(self, const Unit *pod) noexcept nogil:
        return self.first_below(pod.row, rank_of(pod)) if pod.next == NULL else pod.next

    cdef bint has_pods_below(self, int64_t priority) noexcept nogil:
        """Return whether some Pod on any row has a lower priority."""
        cdef Py_ssize_t index
        cdef Unit *first
        if self.residents == NULL:  # all Pods have the same priority
            return False
        for index in range(self.plan.row_count * self.plan.priority_count):
            first = self.residents[index].first
            if first != NULL and first.shape.info.priority < priority:
                return True
        return False

    cdef bint has_gpus(self, Py_ssize_t row, const Shape *shape, Devices devices) noexcept nogil:
        """Return whether a Pod fits on the GPUs ``devices`` of a row, once the nominated Pods have taken theirs."""
        cdef Unit *other = self.nominated_N[row]
        while other != NULL:
            if other != self.tried and other.shape.gpu_milli and rank_of(other) >= shape.info.priority_rank:
                take_devices(&devices, &other.shape)
            other = other.next
        return largest_request(&devices) >= shape.gpu_milli

    cdef bint fits(self, Py_ssize_t row, const Shape *shape) noexcept nogil:
        """Return whether a Pod passes all filters on a row."""
        if not has_row(self.allowed_B(shape), row) or not self.has_room(row, shape.request_C, plane_now(shape.info)):
            return False
        if not shape.gpu_milli:
            return True
        return self.gpu_room_N[row] >= shape.gpu_milli and self.has_gpus(row, shape, self.devices_N[row])

    # ---- Pods on nodes -------------------------------------------------------------------------------------------------------

    cdef inline void mark_changed(self, size_t row) noexcept nogil:
        self.version += 1
        self.changed_at_N[row] = self.version
        self.changed_at_B[row // BLOCK_ROWS] = self.version

    cdef inline void mark_unscored(self, size_t row) noexcept nogil:
        if not self.unscored_B[row // BLOCK_ROWS]:
            self.unscored_blocks[self.unscored_count] = row // BLOCK_ROWS
            self.unscored_count += 1
        add_row(self.unscored_B, row)

    cdef inline void take_room(self, Py_ssize_t row, const Shape *shape, int sign, int plane) noexcept nogil:
        cdef Py_ssize_t column
        for column in range(self.width):
            self.room_N(plane, column)[row] -= sign * shape.request_C[column]

    cdef void reserve(self, Py_ssize_t row, const Shape *shape, int sign) noexcept nogil:
        """Keep room for a nominated Pod, by taking it from the planes of its rank and below. With a ``sign`` of -1, give it back."""
        cdef int plane
        for plane in range(plane_now(shape.info) + 1):
            self.take_room(row, shape, sign, plane)
        self.least_pod_room = min(self.least_pod_room, self.room_N(0, self.width - 1)[row])  # no plane has less room than plane 0
        self.mark_changed(row)

    cdef void count_pod(self, Py_ssize_t row, const Shape *shape, int sign) noexcept nogil:
        """Count the requests of a Pod on a row. With a ``sign`` of -1, take them off."""
        cdef Py_ssize_t column
        cdef Py_ssize_t stride = self.size
        cdef int64_t *used_C = self.used_NC + row * self.width
        cdef double *room = self.planes + row  # in plane 0, which is the only one of most runs
        cdef double amount
        cdef double left = 0
        for column in range(self.width):
            amount = sign * shape.request_C[column]
            used_C[column] += <int64_t> amount
            left = room[column * stride] - amount
            room[column * stride] = left
        self.least_pod_room = min(self.least_pod_room, left)  # the last column counts Pods
        if self.plane_count > 1:
            self.count_in_higher_planes(row, shape, sign)
        self.mark_changed(row)
        self.mark_unscored(row)
        if IS_CHECKED:  # only in the debug build
            self.check_row(row)

    cdef void count_in_higher_planes(self, Py_ssize_t row, const Shape *shape, int sign) noexcept nogil:
        """A Pod takes room from every rank now. After preemption it does so only for the ranks that cannot evict it."""
        cdef Py_ssize_t rank
        for rank in range(1, self.plan.priority_count):
            self.take_room(row, shape, sign, 2 * rank)
            if rank <= shape.info.priority_rank:
                self.take_room(row, shape, sign, 2 * rank - 1)
            else:
                self.victim_count_N(2 * rank - 1)[row] += sign

    cdef inline void check_row(self, Py_ssize_t row) noexcept nogil:
        """The Pods of a row must fit on it, and plane 0 must have what they and the nominated Pods leave."""
        cdef Py_ssize_t column
        cdef double used, room
        cdef Unit *other
        require(0 <= row < self.plan.row_count, "a Pod is counted on a row without a node")
        for column in range(self.width):
            used = self.used_NC[row * self.width + column]
            room = self.plan.allocatable_CN[column, row] - used
            require(used >= 0, "a Pod has left a node on which it was not counted")
            require(room >= 0, "the Pods on a node request more than it has")
            other = self.nominated_N[row]
            while other != NULL:
                require(other.nominated_row == row, "a Pod is listed on another row than it is nominated to")
                if other != self.tried:
                    room -= other.shape.request_C[column]
                other = other.next
            require(self.room_N(0, column)[row] == room, "the room on a node disagrees with its Pods")

    cdef inline void assume(self, Unit *pod, Py_ssize_t row) noexcept nogil:
        """Put a single Pod on a row: count its requests, give it its GPUs, and append it to the residents."""
        self.drop_nomination(pod)
        require(has_row(self.allowed_B(&pod.shape), row), "a Pod is bound to a node that its selectors or tolerations exclude")
        pod.row = row
        self.count_pod(row, &pod.shape, 1)
        if pod.shape.gpu_milli:
            pod.devices = take_devices(&self.devices_N[row], &pod.shape)
            self.gpu_room_N[row] = largest_request(&self.devices_N[row])
        if self.plane_count > 1:
            pod.start_seconds = NOT_STARTED
            adjoin(self.residents_of(pod), self.residents_of(pod).last, pod)
            adjoin(self.residents_of(pod), pod, NULL)

    cdef inline void forget(self, Unit *pod) noexcept nogil:
        """Take a single Pod off its row, which undoes ``assume``."""
        self.count_pod(pod.row, &pod.shape, -1)
        if pod.devices:
            release_devices(&self.devices_N[pod.row], pod, 1)
            self.gpu_room_N[pod.row] = largest_request(&self.devices_N[pod.row])
        if self.plane_count > 1:
            adjoin(self.residents_of(pod), pod.previous, pod.next)

    cdef void note_start(self, Unit *pod, int64_t seconds) noexcept nogil:
        """Record a Pod's start time, and move it ahead of the residents that have not started.

        Pods start in the order of their binding, so it passes only those that have ended without ever running.
        """
        cdef Residents *residents = self.residents_of(pod)
        cdef Unit *passed
        pod.start_seconds = seconds
        while pod.previous != NULL and pod.previous.start_seconds == NOT_STARTED:
            passed = pod.previous
            adjoin(residents, passed.previous, pod)
            adjoin(residents, passed, pod.next)
            adjoin(residents, pod, passed)
        self.mark_changed(pod.row)  # the room is the same, but preemption caches results that depend on start times

    # ---- nominations ---------------------------------------------------------------------------------------------------------

    cdef void nominate(self, Unit *pod, Py_ssize_t row) noexcept nogil:
        """Append a Pod to those that are nominated to a row, and keep room for it there."""
        self.drop_nomination(pod)
        cdef Unit **list_end = link_to(&self.nominated_N[row], NULL)
        list_end[0] = pod
        pod.next = NULL
        pod.nominated_row = row
        add_row(self.nominated_B, row)
        self.nominated_count += 1
        self.reserve(row, &pod.shape, 1)

    cdef inline void drop_nomination(self, Unit *pod) noexcept nogil:
        cdef Py_ssize_t row = pod.nominated_row
        if row == NO_ROW:
            return
        cdef Unit **link = link_to(&self.nominated_N[row], pod)
        link[0] = pod.next
        self.nominated_count -= 1
        if self.nominated_N[row] == NULL:
            remove_row(self.nominated_B, row)
        self.reserve(row, &pod.shape, -1)
        pod.nominated_row = NO_ROW

    cdef inline void begin_trying(self, Unit *pod) noexcept nogil:
        """Give a nominated Pod its own room back until ``end_trying``. It keeps its place among the nominated Pods."""
        if pod.nominated_row != NO_ROW:
            self.tried = pod
            self.reserve(pod.nominated_row, &pod.shape, -1)

    cdef inline void end_trying(self) noexcept nogil:
        if self.tried != NULL:
            self.reserve(self.tried.nominated_row, &self.tried.shape, 1)
            self.tried = NULL


cdef inline Unit **link_to(Unit **link, const Unit *pod) noexcept nogil:
    """Return the pointer to ``pod`` in the list that begins at ``link``. With NULL, that is the end of the list."""
    while link[0] != pod:
        link = &link[0].next
    return link


cdef inline void adjoin(Residents *residents, Unit *one, Unit *following) noexcept nogil:
    """Make two Pods neighbours. NULL stands for an end of the list."""
    if one == NULL:
        residents.first = following
    else:
        one.next = following
    if following == NULL:
        residents.last = one
    else:
        following.previous = one
