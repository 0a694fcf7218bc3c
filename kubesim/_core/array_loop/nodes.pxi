# What each node has free, and which Pods are on it or nominated to it. The reference is _core/scheduler/availability.pyx.
#
# A *block* is 64 rows. The *columns* are the resources, and then the number of Pods. Suffixes give the dimensions: N rows, B blocks, C
# columns. A Pod's *shape* is its requests, priority and allowed rows.
#
# A *priority level* is the position of a priority, with 0 for the lowest. The free capacity of a node differs from level to level, so
# ``table`` selects one of the tables of capacity_tables.pxi.
#
# A ``Unit`` is the record of a Pod, and ``shape.info`` has what its template says. ``info.mask`` is the index (suffix M) of the set of rows
# that it may use. Such a set has a bit per row, so one word per block. ``shape.gpu_milli`` is the request of GPUs in thousandths, and is 0
# unless Pods share GPUs. ``free_G`` has the free thousandths of each GPU of a node. A row is a node's index.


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
    cdef double *free_CN       # table 0: what the Pods on each row, and those nominated to it, leave
    cdef TableCache tables     # the other capacity tables; None with only one level
    cdef Residents residents   # the Pods on each row; None with only one level and no faults
    cdef int32_t *exclusion_M  # see faults.pxi; NULL without faults
    cdef int64_t *used_NC      # what the Pods on each row request
    cdef uint64_t *unscored_B  # the rows whose ``used_NC`` has changed since ``Scores`` has read it
    cdef Py_ssize_t *unscored_blocks  # the blocks that have such a row, in any order
    cdef Py_ssize_t unscored_count    # how many those are
    cdef int64_t version       # the number of changes so far
    cdef double *changed_at_N  # its value at each row's last change; doubles, so that the kernels can compare them
    cdef int64_t *changed_at_B  # the same for each block
    cdef Devices *devices_N    # what each GPU of a row has free; NULL unless Pods share GPUs
    cdef uint32_t *reserved_N  # unless 0, the only GPUs of each row that a batch queue lets the next Pods have, as bits
    cdef double *gpu_room_N    # the largest request of GPUs, in thousandths, that fits on a row
    cdef Unit **nominated_N    # for each row, a linked list of the Pods that are nominated to it, the earliest first
    cdef uint64_t *nominated_B  # the rows that have such a Pod
    cdef Py_ssize_t nominated_count  # how many Pods are nominated
    cdef double least_pod_room  # the fewest further Pods that any row has ever had room for

    def __cinit__(self, Plan plan, Memory memory, used_NC):
        cdef Py_ssize_t row, device
        self.plan = plan
        self.kernels = plan.scores.kernels
        self.width = plan.allocatable_CN.shape[0]
        self.size = plan.allocatable_CN.shape[1]
        self.block_count = self.size // BLOCK_ROWS
        self.free_CN = <double *> memory.zeroed(self.width * self.size * sizeof(double))
        memcpy(self.free_CN, &plan.allocatable_CN[0, 0], self.width * self.size * sizeof(double))
        self.least_pod_room = plan.smallest_C[self.width - 1]
        self.used_NC = <int64_t *> memory_of(used_NC, plan.row_count * self.width * sizeof(int64_t))
        self.changed_at_N = <double *> memory.zeroed(self.size * sizeof(double))
        self.changed_at_B = <int64_t *> memory.zeroed(self.block_count * (sizeof(int64_t) + sizeof(Py_ssize_t)))
        self.unscored_blocks = <Py_ssize_t *> (self.changed_at_B + self.block_count)
        self.nominated_B = <uint64_t *> memory.zeroed(2 * set_bytes(self.block_count))
        self.unscored_B = self.nominated_B + self.block_count
        self.nominated_N = <Unit **> memory.zeroed(self.size * sizeof(Unit *))
        if plan.priority_count > 1:
            self.residents = Residents(self.size, memory, has_sums=True)
            self.tables = TableCache(self, memory)
        if plan.shares_gpus:
            self.devices_N = <Devices *> memory.zeroed(self.size * sizeof(Devices))
            self.reserved_N = <uint32_t *> memory.zeroed(self.size * sizeof(uint32_t))
            self.gpu_room_N = <double *> memory.zeroed(self.size * sizeof(double))
            for row in range(plan.row_count):
                for device in range(plan.device_count_N[row]):
                    self.devices_N[row].free_G[device] = WHOLE
                self.gpu_room_N[row] = largest_request(&self.devices_N[row])

    # ---- reading -------------------------------------------------------------------------------------------------------------

    cdef inline const double *room_CN(self, int table, Py_ssize_t block, uint64_t rows) noexcept nogil:
        """Return a capacity table, whose columns are ``size`` apart. Only these ``rows`` of a block are valid, until the next call."""
        # Without preemption, the levels differ only where Pods are nominated.
        if table and (is_after_preemption(table) or rows & self.nominated_B[block]):
            return self.tables.read(self, table, block, rows)
        return self.free_CN

    cdef inline const double *room_on(self, size_t row, int table) noexcept nogil:
        """As ``room_CN``, but return a pointer to one row's first column."""
        return self.room_CN(table, row // BLOCK_ROWS, row_bit(row)) + row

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

    cdef inline bint has_room(self, Py_ssize_t row, const double *request_C, int table) noexcept nogil:
        """Return whether amounts fit on a row. Nominations can make the room negative, which does not keep a request of 0 away."""
        cdef Py_ssize_t column
        cdef const double *room = self.room_on(row, table)
        for column in range(self.width):
            if request_C[column] > room[column * self.size] and request_C[column]:
                return False
        return True

    cdef inline uint64_t rows_with_victims(self, int table, Py_ssize_t block, uint64_t rows) noexcept nogil:
        """Return those of a block's ``rows`` that have a Pod which ``table`` counts as evicted."""
        if not is_after_preemption(table):
            return 0
        cdef const double *victim_count_N = self.room_CN(table, block, rows) + self.width * self.size
        return self.rows_at_least(victim_count_N, 1, block, rows)

    cdef inline bint may_have_gpus(self, size_t row, double gpu_milli, int table) noexcept nogil:
        """Return False if a request cannot fit on the single GPUs of a row. Where Pods can be evicted, any GPU may become free."""
        if not gpu_milli or gpu_milli <= self.gpu_room_N[row]:
            return True
        return self.rows_with_victims(table, row // BLOCK_ROWS, row_bit(row)) != 0

    cdef bint has_gpus(self, Py_ssize_t row, const Shape *shape, Devices devices) noexcept nogil:
        """Return whether a Pod fits on the GPUs ``devices`` of a row, once the nominated Pods have taken theirs."""
        cdef Unit *other = self.nominated_N[row]
        while other != NULL:
            if not other.is_tried and other.shape.gpu_milli and level_of(other) >= shape.info.priority_level:
                take_devices(&devices, &other.shape)
            other = other.next
        return largest_request(&devices) >= shape.gpu_milli

    cdef bint fits(self, Py_ssize_t row, const Shape *shape) noexcept nogil:
        """Return whether a Pod passes all filters on a row."""
        if not has_row(self.allowed_B(shape), row) or not self.has_room(row, shape.request_C, table_now(shape.info)):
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

    cdef void reserve(self, Py_ssize_t row, const Shape *shape, int sign) noexcept nogil:
        """Keep room for a nominated Pod. With a ``sign`` of -1, give it back."""
        cdef Py_ssize_t column
        for column in range(self.width):
            self.free_CN[column * self.size + row] -= sign * shape.request_C[column]
        cdef double pod_room = self.free_CN[(self.width - 1) * self.size + row]  # no capacity table has less room than table 0
        self.least_pod_room = min(self.least_pod_room, pod_room)
        self.mark_changed(row)

    cdef void count_pod(self, Py_ssize_t row, const Shape *shape, int sign) noexcept nogil:
        """Count the requests of a Pod on a row. With a ``sign`` of -1, take them off."""
        cdef Py_ssize_t column
        cdef Py_ssize_t stride = self.size
        cdef int64_t *used_C = self.used_NC + row * self.width
        cdef double *room = self.free_CN + row
        cdef double amount
        cdef double left = 0
        for column in range(self.width):
            amount = sign * shape.request_C[column]
            used_C[column] += <int64_t> amount
            left = room[column * stride] - amount
            room[column * stride] = left
        self.least_pod_room = min(self.least_pod_room, left)  # the last column counts Pods
        self.mark_changed(row)
        self.mark_unscored(row)
        if IS_CHECKED:  # only in the debug build
            self.check_row(row)

    cdef inline void check_row(self, Py_ssize_t row) noexcept nogil:
        """The Pods of a row must fit on it, and table 0 must have what they and the nominated Pods leave."""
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
                if not other.is_tried:
                    room -= other.shape.request_C[column]
                other = other.next
            require(self.free_CN[column * self.size + row] == room, "the room on a node disagrees with its Pods")

    cdef inline uint32_t occupy(self, Py_ssize_t row, const Shape *shape) noexcept nogil:
        """Count a Pod's requests on a row, and give it its GPUs. Return those as bits."""
        require(has_row(self.allowed_B(shape), row), "a Pod is put on a node that its selectors or tolerations exclude")
        self.count_pod(row, shape, 1)
        if not shape.gpu_milli:
            return 0
        cdef uint32_t devices = take_reserved_devices(&self.devices_N[row], shape, self.reserved_N[row])
        self.gpu_room_N[row] = largest_request(&self.devices_N[row])
        return devices

    cdef inline void vacate(self, Py_ssize_t row, const Shape *shape, uint32_t devices) noexcept nogil:
        """Undo ``occupy``."""
        self.count_pod(row, shape, -1)
        if devices:
            self.add_to_gpus(row, devices, shape.device_milli)

    cdef void add_to_gpus(self, Py_ssize_t row, uint32_t devices, int32_t milli) noexcept nogil:
        add_to_devices(&self.devices_N[row], devices, milli)
        self.gpu_room_N[row] = largest_request(&self.devices_N[row])

    cdef inline int settle(self, Unit *pod, Py_ssize_t row, uint32_t devices) except -1 nogil:
        """Make a Pod a resident of the row that it occupies."""
        self.drop_nomination(pod)
        pod.row = row
        pod.devices = devices
        if self.residents is not None:
            self.residents.add(pod)
            self.mark_changed(row)  # a capacity table may have been read since ``occupy``

    cdef inline void forget(self, Unit *pod) noexcept nogil:
        """Take a Pod off its row, which undoes ``occupy`` and ``settle``."""
        self.vacate(pod.row, &pod.shape, pod.devices)
        if self.residents is not None:
            self.residents.remove(pod)

    cdef int put_back(self, Unit *pod) except -1 nogil:
        """Undo the last ``forget`` that is not undone yet."""
        self.count_pod(pod.row, &pod.shape, 1)
        if pod.devices:
            self.add_to_gpus(pod.row, pod.devices, -pod.shape.device_milli)
        self.residents.insert(pod)

    cdef void note_start(self, Unit *pod, int64_t seconds) noexcept nogil:
        """Record a Pod's start time, which orders it as a victim."""
        pod.start_seconds = seconds
        self.residents.move_ahead_of_unstarted(pod)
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
        self.end_trying(pod)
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
            pod.is_tried = True
            self.reserve(pod.nominated_row, &pod.shape, -1)

    cdef inline void end_trying(self, Unit *pod) noexcept nogil:
        if pod.is_tried:
            pod.is_tried = False
            self.reserve(pod.nominated_row, &pod.shape, 1)


cdef inline Unit **link_to(Unit **link, const Unit *pod) noexcept nogil:
    """Return the pointer to ``pod`` in the list that begins at ``link``. With NULL, that is the end of the list."""
    while link[0] != pod:
        link = &link[0].next
    return link
