# The *screen*: find the first unschedulable unit that is worth retrying, so that the scheduler skips attempts that would surely fail.
#
# A *cohort* is a list of units that have fitted nowhere. Such a unit can fit only on a row (node) that has changed since. If units wait for
# 8, 6, 2 and 4 cores, and 3 become free on one row, ``split`` returns the third unit, and leaves the cohorts (8, 6) and (4) before and
# after it.
#
# A cohort is stored as a balanced tree (a treap), in which a ``Unit`` also stands for its subtree. Two summaries let a search skip one:
#
# 1. ``least_C``, the smallest request of each resource. If even that fits on no changed row, no unit does.
# 2. Where that is too loose, the Pareto frontier of the requests. Each of its points is a ``Bound`` (_core/scheduler/frontiers.pyx).
#
# Arrays in ``_N`` have an entry per row, in ``_B`` per *block* of 64 rows, and in ``_C`` per resource and then for the number of Pods.
#
# The references are _core/scheduler/backlog.pyx and slots.pyx, and exactly the same units must be retried as there. Even a retry that
# fails has effects: it can change a Pod's wait reason, and a gang's retry uses up random numbers.
# A unit is a gang, or one Pod of any other job.

# A *class* is one bit that stands for the rows which a unit's selectors allow. ``Plan.classes_N`` has the classes that may use each row.
cdef uint64_t UNSCREENED = <uint64_t> 1 << CLASS_COUNT  # the class of the units that may be worth retrying whatever they request
cdef uint64_t PREEMPTING = UNSCREENED  # among the classes of a bound, that bit says that some of its units may preempt

cdef enum:  # the amounts of a bound are the requests, followed by these
    BOUND_GPU_MILLI    # the thousandths of GPUs that must fit on single devices
    BOUND_COPIES       # how many such Pods must fit at once
    BOUND_EXTRA_COUNT


cdef struct Opening:  # the changed rows of a block on which some unit of the cohort may fit
    Py_ssize_t block
    uint64_t rows  # a bit for each


@cython.final
cdef class Screen:
    """Builds and searches cohorts. ``split`` returns the unit that it finds, and leaves the others in ``before`` and ``after``."""

    cdef Nodes nodes              # the room on each row
    cdef TraceView view           # reads the jobs and the Pods of the trace
    cdef Families families        # groups similar gangs; None if each job has one Pod
    cdef Frontiers frontiers      # builds and owns the frontiers of all cohorts
    cdef Opening *openings        # the only rows that the present search has to check
    cdef Py_ssize_t opening_count
    # The capacity tables have the room on each row for one priority. Even ones have the room now, and odd ones that after preemption.
    cdef int table                # the one with the most room that a unit of the searched cohort can get
    cdef Py_ssize_t forced_count  # how many units have ``must_retry``. While any has, no subtree is skipped
    cdef int64_t round            # counts the *rounds*, each of which ends when time passes or room becomes free
    cdef int64_t round_ns         # the time of the last ``split``
    cdef Py_ssize_t visit_count   # the units that it has visited
    cdef Unit *before             # the cohort of the units before the one that it has found, or NULL
    cdef Unit *after              # likewise of those after it

    def __cinit__(self, Nodes nodes, TraceView view, Memory memory):
        self.nodes = nodes
        self.view = view
        if not view.has_single_pods:
            self.families = Families(view, memory)
        self.frontiers = Frontiers.__new__(Frontiers, nodes.width + BOUND_EXTRA_COUNT)
        self.openings = <Opening *> memory.zeroed(nodes.block_count * sizeof(Opening))

    cdef bint admits(self, Unit *unit, bint lacks_gpu) except -1 nogil:
        """Make a cohort of one unit that has just failed. Return False instead if it seems to fit, since the screen would never skip it.

        ``lacks_gpu`` says that some row has refused the unit only for its single GPUs. Only then will the screen check those.
        """
        # ``awaited_milli`` is the request, in thousandths of a GPU, that searches will check against single GPUs.
        unit.awaited_milli = unit.shape.gpu_milli if lacks_gpu else 0
        if unit.size > 1:
            self.choose_family(unit)
        elif unit.shape.gpu_milli and self.nodes.tables is not None:  # the screen ignores which GPUs victims and nominated Pods have
            self.find_openings(unit.shape.request_C, table_after(unit.shape.info), since=-1)
            if self.has_opening_for(unit):
                return False
        unit.is_in_cohort = True
        unit.left = NULL
        unit.right = NULL
        unit.subtree.frontier = NULL
        self.summarize(unit)
        return True

    cdef int choose_family(self, Unit *gang) except -1 nogil:
        """Screen a gang as copies of its first Pod if that explains its failure, and otherwise by its roles, in a family."""
        cdef bint is_explained = last_role(self.view, gang).pod == gang.pod
        if is_explained and gang.next_member != NULL:  # only single GPUs or victims can make the count of the copies too high
            is_explained = not has_room_for_copies(self.nodes, &gang.shape, gang.awaited_milli, gang.size)
        if is_explained:
            gang.family = NULL
        elif gang.family == NULL:
            gang.family = self.families.family_of(gang)

    cdef void force_retry(self, Unit *unit) noexcept nogil:
        """Make the next search that reaches a unit return it, whatever it requests."""
        self.forced_count += not unit.must_retry
        unit.must_retry = True

    # ---- the tree ------------------------------------------------------------------------------------------------------------

    cdef inline void summarize(self, Unit *unit) noexcept nogil:
        """Compute the summaries of a subtree from its root and those of its children, and drop its frontier."""
        memcpy(unit.least_C, unit.shape.request_C, sizeof(unit.least_C))
        unit.least_C[self.nodes.width] = unit.awaited_milli
        unit.classes = class_bit(unit.shape.info) if unit.family == NULL else UNSCREENED
        unit.subtree.size = 1
        self.frontiers.note_change(&unit.subtree)
        include_subtree(unit, unit.left)
        include_subtree(unit, unit.right)

    cdef Unit *joined(self, Unit *first, Unit *second) noexcept nogil:
        """Concatenate two cohorts. The unit with the higher hash becomes the root, which keeps the tree balanced."""
        if first == NULL or second == NULL:
            return second if first == NULL else first
        if scrambled(first.number) > scrambled(second.number):
            first.right = self.joined(first.right, second)
            self.summarize(first)
            return first
        second.left = self.joined(first, second.left)
        self.summarize(second)
        return second

    cdef Unit *split(self, Unit *root, int64_t now_ns) noexcept nogil:
        """Take the first unit that is worth retrying out of a cohort, and return it. Without one, all units are in ``before``."""
        if self.round_ns != now_ns:
            self.round_ns = now_ns
            self.round += 1
        # The units of a cohort have one priority. Take its capacity table after preemption, which the lowest priority does not have.
        self.table = max(table_now(root.shape.info) - 1, 0)
        # ``screened_at`` is the value of ``Nodes.version``, a count of the changes to rows, at which the cohort last fitted nowhere.
        self.find_openings(root.least_C, self.table, root.screened_at)
        self.frontiers.begin_search()
        self.before = root
        self.after = NULL
        self.visit_count = 0
        cdef Unit *found = self.search(root)
        if found != NULL:
            self.frontiers.note_change(&found.subtree)
            self.forced_count -= found.must_retry
            found.is_in_cohort = False
            found.must_retry = False
        return found

    cdef inline Py_ssize_t operation_count(self) noexcept nogil:
        """Estimate the operations of the last ``split``, which has checked each block, and then the openings for each unit on its way."""
        return self.nodes.block_count + self.visit_count * (1 + self.opening_count)

    cdef Unit *search(self, Unit *unit) noexcept nogil:
        """Return the first unit of a subtree that is worth retrying, and split the others into ``before`` and ``after``.

        Without such a unit, return NULL and leave the subtree whole.
        """
        if unit == NULL or self.can_skip(unit):
            return NULL
        prefetch_summaries(unit.left)
        prefetch_summaries(unit.right)
        prefetch(unit.shape.request_C)
        prefetch(&unit.must_retry)
        require(unit.is_in_cohort and unit.row == NO_ROW, "a cohort has a unit that has left it")
        self.visit_count += 1
        cdef Unit *found = self.search(unit.left)
        if found != NULL:  # this unit and its right subtree come after it
            unit.left = self.after
            self.after = unit
        elif self.is_worth_retrying(unit):
            self.before = unit.left
            self.after = unit.right
            return unit
        else:
            found = self.search(unit.right)
            if found == NULL:
                if self.frontiers.note_miss(&unit.subtree):  # enough searches have failed here to make a frontier worth its cost
                    self.build_frontier(unit)
                return NULL
            # This unit and its left subtree come before the one that was found.
            unit.right = self.before
            self.before = unit
        self.summarize(unit)
        return found

    cdef inline bint can_skip(self, const Unit *unit) noexcept nogil:
        """Return True if the summaries of a subtree show that none of its units is worth retrying."""
        if self.forced_count:
            return False
        if unit.subtree.frontier != NULL:
            prefetch(unit.subtree.frontier)
        if not unit.classes & UNSCREENED and not self.has_opening_for_subtree(unit):
            return True
        return has_bounds(&unit.subtree) and not self.may_any_bound_fit(unit)

    cdef inline bint is_worth_retrying(self, Unit *unit) noexcept nogil:
        if unit.must_retry:
            return True
        # Gangs form a *family* if they differ only in their last *role*, a run of equal Pods (gangs.pxi).
        if unit.family != NULL:
            return may_start(self, unit)
        if not self.has_opening_for(unit):
            return False
        # A gang of equal Pods needs room for all of them, for which the unchanged rows count too.
        return unit.size == 1 or has_room_for_copies(self.nodes, &unit.shape, unit.awaited_milli, unit.size)

    # ---- the frontiers -------------------------------------------------------------------------------------------------------

    cdef void build_frontier(self, Unit *unit) noexcept nogil:
        """Give a frontier to a subtree, and first to the large subtrees in it."""
        if unit == NULL or not self.frontiers.lacks_frontier(&unit.subtree):
            return
        self.build_frontier(unit.left)
        self.build_frontier(unit.right)
        if self.frontiers.begin():  # without the memory for a frontier, the subtree does without one
            self.add_to_frontier(unit)
            self.frontiers.finish(&unit.subtree)

    cdef void add_to_frontier(self, const Unit *unit) noexcept nogil:
        """Add a subtree to the frontier that is being built: its own frontier if it has one, and otherwise each of its units."""
        if unit == NULL:
            return
        if unit.subtree.frontier != NULL:
            self.frontiers.add_frontier(unit.subtree.frontier)
            return
        self.add_to_frontier(unit.left)
        self.add_to_frontier(unit.right)
        self.describe(unit, self.frontiers.new_entry())

    cdef inline void describe(self, const Unit *unit, Bound *bound) noexcept nogil:
        """Write the bound of one unit. That of a gang with a family has its last role, by which the family compares refusals."""
        cdef Shape shape = unit.shape
        cdef Role role = Role(unit.pod, unit.size)
        cdef double *extras = amounts_of(bound) + self.nodes.width
        if unit.family != NULL:
            role = last_role(self.view, unit)
            self.view.read_requests(&shape, role.pod)
        bound.family = unit.family
        bound.classes = class_bit(shape.info) | (PREEMPTING if shape.info.may_preempt else 0)
        memcpy(amounts_of(bound), shape.request_C, self.nodes.width * sizeof(double))
        extras[<int> BOUND_GPU_MILLI] = unit.awaited_milli
        extras[<int> BOUND_COPIES] = role.size

    cdef bint may_any_bound_fit(self, const Unit *unit) noexcept nogil:
        """Return False if the frontier of a subtree shows that none of its units is worth retrying."""
        if not self.frontiers.has_limits:
            self.fill_limits()
        cdef const Bound *bound = self.frontiers.next_candidate(unit.subtree.frontier, NULL)
        while bound != NULL and not self.may_bound_fit(bound, table_now(unit.shape.info)):
            bound = self.frontiers.next_candidate(unit.subtree.frontier, bound)
        return bound != NULL

    cdef void fill_limits(self) noexcept nogil:
        """Record the most room that any opening has in each column, so that ``next_candidate`` skips the bounds that need more."""
        cdef double *limits = self.frontiers.limits
        cdef Py_ssize_t index, row, column
        cdef uint64_t rows
        cdef const double *room_CN
        for column in range(self.frontiers.width):
            limits[column] = 0 if column < self.nodes.width else INFINITY
        for index in range(self.opening_count):
            rows = self.openings[index].rows
            room_CN = self.nodes.room_CN(self.table, self.openings[index].block, rows)
            while rows:
                row = take_row(&rows, self.openings[index].block)  # removes the first row from the set
                for column in range(self.nodes.width):
                    limits[column] = max(limits[column], room_CN[column * self.nodes.size + row])
        self.frontiers.has_limits = True

    cdef inline bint may_bound_fit(self, const Bound *bound, int free_table) noexcept nogil:
        """Return False if no unit that a bound covers is worth retrying. Units that cannot preempt have ``free_table``."""
        cdef const double *request_C = amounts_of(bound)
        cdef const double *extras = request_C + self.nodes.width
        cdef Py_ssize_t copies = <Py_ssize_t> extras[<int> BOUND_COPIES]
        if bound.family != NULL:
            # Checking a gang's room can record a refusal, which affects later gangs. So skip only those that are refused already.
            return not is_refused(self, <Family *> bound.family, request_C, copies)
        cdef int table = self.table if bound.classes & PREEMPTING else free_table
        cdef uint64_t classes = bound.classes & ~PREEMPTING
        cdef double gpu_milli = extras[<int> BOUND_GPU_MILLI]
        if not self.has_opening(request_C, gpu_milli, table, classes, NULL):
            return False
        return copies == 1 or has_room_on_rows(self.nodes, request_C, gpu_milli, copies, table, classes, NULL)

    # ---- the changed rows ----------------------------------------------------------------------------------------------------

    cdef void find_openings(self, const double *request_C, int table, int64_t since) noexcept nogil:
        """Set ``openings`` to the rows that have room for ``request_C``, and have changed since ``Nodes.version`` was ``since``."""
        cdef Py_ssize_t block
        cdef uint64_t rows
        self.opening_count = 0
        for block in range(self.nodes.block_count):
            rows = self.nodes.changed_rows(block, since)
            if rows:
                rows = rows_with_room(self.nodes, request_C, table, block, rows, NULL)
                self.openings[self.opening_count] = Opening(block, rows)
                self.opening_count += rows != 0

    cdef inline bint has_opening_for_subtree(self, const Unit *unit) noexcept nogil:
        return self.has_opening(unit.least_C, unit.least_C[self.nodes.width], self.table, unit.classes, NULL)

    cdef inline bint has_opening_for(self, const Unit *unit) noexcept nogil:
        cdef const Shape *shape = &unit.shape
        return self.has_opening(shape.request_C, unit.awaited_milli, table_after(shape.info), UINT64_MAX, self.nodes.allowed_B(shape))

    cdef inline bint has_opening(
        self, const double *request_C, double gpu_milli, int table, uint64_t classes, const uint64_t *allowed_B
    ) noexcept nogil:
        """Return whether amounts fit on an opening that one of ``classes`` allows, and ``allowed_B`` unless that is NULL."""
        cdef Py_ssize_t index, row, block
        cdef uint64_t rows
        for index in range(self.opening_count):
            block = self.openings[index].block
            rows = self.openings[index].rows
            if allowed_B != NULL:
                rows &= allowed_B[block]
            while rows:
                row = take_row(&rows, block)
                if not classes & self.nodes.plan.classes_N[row] or not self.nodes.has_room(row, request_C, table):
                    continue
                if self.nodes.may_have_gpus(row, gpu_milli, table):
                    return True
        return False


cdef inline uint64_t class_bit(const TemplateInfo *info) noexcept nogil:
    # ``mask`` numbers the distinct sets of allowed rows. Masks can share a bit, which only makes a search skip fewer subtrees.
    return <uint64_t> 1 << info.mask % CLASS_COUNT


cdef inline void prefetch_summaries(const Unit *unit) noexcept nogil:
    """A long queue does not fit in the processor's cache, and a search would spend half of its time waiting for memory."""
    if unit != NULL:
        prefetch(&unit.left)
        prefetch(&unit.subtree)
        prefetch(&unit.least_C[REASONS_MAX // 2])


cdef inline void include_subtree(Unit *unit, const Unit *child) noexcept nogil:
    """Extend a unit's summaries by those of one of its children."""
    cdef Py_ssize_t column
    if child != NULL:
        unit.classes |= child.classes
        unit.subtree.size += child.subtree.size
        for column in range(REASONS_MAX):
            unit.least_C[column] = min(unit.least_C[column], child.least_C[column])
