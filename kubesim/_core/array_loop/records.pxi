# What the array loop knows of a Pod, and what all runs with the same nodes, profile and templates share.
#
# A *block* is 64 rows. The *columns* are the trace's resources, and then the number of Pods. A *cohort* is a list of unschedulable units
# that wait together, and the *screen* picks those of them that are worth retrying. Array suffixes give the dimensions: C columns, N rows, B
# blocks, M masks, T Pod templates.
#
# A *mask* is a set of rows that some template's selectors and tolerations allow. An *attempt* is one life of a unit, from its creation to
# its end, and ``Log`` records all attempts. The score kernels are the scheduler's vectorized C loops.
# A unit is a gang, or one Pod of any other job. A row is a node's index.

cpdef enum:
    RESOURCES_MAX = 6
    DEVICES_MAX = 16  # the GPUs of one node, if Pods share them
    CLASS_COUNT = 63  # see ``Plan.classes_N``

cdef enum:
    REASONS_MAX = 8  # RESOURCES_MAX + 2: a node can lack each resource, room for another Pod, and a GPU
    NO_ROW = -1
    FREED = -1              # the ``number`` of a ``Unit`` record that is not in use
    NOT_ENDED = 0           # the ``end_state`` of a unit that is pending or runs
    UNIT_HEADER_BYTES = 32  # the first four fields of a ``Unit``, which stay readable after it is freed
    SECOND = 1_000_000_000

cdef extern from *:
    const int64_t NO_TIME "INT64_MAX"


cdef struct TemplateInfo:  # what the scheduler reads in a template
    int64_t mask           # the number of the set of rows that its selectors and tolerations allow
    int64_t priority
    int64_t priority_level  # orders the priorities of the trace, from 0 up; an open run leaves gaps for new ones
    int64_t may_preempt    # whether it may evict Pods of a lower priority
    int64_t gpu_share      # the thousandths of one GPU that it requests


cdef struct Shape:  # all that decides where a Pod fits. It has no padding, so equal shapes have equal bytes
    const TemplateInfo *info       # its priority, and the rows that it may use
    int32_t gpu_milli              # its GPUs in thousandths: 2,000 for two, 500 for half of one. 0 unless the trace shares GPUs
    int32_t device_milli           # how much it takes of each of its GPUs: 1,000 and 500 in those cases
    double request_C[REASONS_MAX]  # its request of each resource, then 1 for the Pod itself, and then zeros


cdef struct RejectionCounts:  # stands for the text "0/N nodes are available: ...", which has these counts of rows
    int32_t now[REASONS_MAX]    # by column, the rows that lack it; after the columns, those that lack only a GPU
    int32_t after[REASONS_MAX]  # the same after preemption
    int32_t resolvable          # the rows that could hold the Pod if they were empty
    int32_t without_victims     # those of them that have no Pod of a lower priority
    int32_t candidates          # those of them on which preemption would succeed
    int32_t exclusion           # stands for the counts of the other rows, if faults change those (faults.pxi)


cdef struct Status:  # one version of the status of a pending Pod
    Status *next            # the version that was written after this one
    RejectionCounts counts  # its PodScheduled condition
    int32_t nominated_row   # its nominatedNodeName, or NO_ROW


cdef struct Unit:  # one attempt of a unit. The Pods of a gang are created, bound and ended together, so they share this record
    # The header. A kubelet's queued status or timer may outlive its unit, and reads ``number`` or ``exit_serial`` to find that out.
    Unit *next               # the following Pod in its row's list of bound Pods, or of nominated Pods
    Unit *previous           # the preceding Pod in its row's list of bound Pods
    int64_t number           # the index of its first Pod's attempt in the log, or FREED
    int64_t exit_serial      # the serial number of the timer that will end it; 0 without one

    int32_t pod              # the index of its first Pod in the trace
    int32_t job              # the index of its job
    int32_t size             # its number of Pods
    int32_t row              # the node of its last Pod; NO_ROW until it is bound
    uint32_t devices         # its GPUs, as bits
    uint8_t state_to_report  # what its kubelet will write at the end of this instant
    uint8_t exit_state       # how it will end unless it is interrupted; not set if a ``ProgressTracker`` decides that
    uint8_t end_state        # how it has ended, or NOT_ENDED
    uint8_t is_working       # whether its containers run
    int64_t start_seconds    # its start time, which orders it as a victim of preemption
    int64_t binding          # orders the Pods by when they were bound
    Shape shape              # of its first Pod

    # If the Pods of a gang must be told apart, by their GPUs, as victims or for faults, each also has a record of size 1, a *member*:
    Unit *next_member        # a gang's first member, or the member after this one; otherwise NULL
    Unit *gang               # a member's gang; otherwise NULL
    Unit *stand_in           # the member of a gang in a cohort whose new nomination causes a retry
    int32_t trial_row        # where ``GangTrial`` has put a member
    int32_t notified_count   # if the members of a gang end one by one, those whose end the feed has received
    int32_t delivered_count  # those whose end the watch has delivered

    # While it is pending:
    int32_t nominated_row    # where the scheduler keeps room for it, which its status may not show yet
    int32_t attempt_count    # how often the scheduler has tried it
    int32_t failure_count    # sets its back-off. It includes the retries that the screen has skipped
    int32_t exclusion        # as in the ``RejectionCounts`` of its last attempt
    uint8_t reasons          # a bit for each thing that a row has lacked then. With none, the end of another Pod cannot help it
    uint8_t is_in_cohort     # whether it waits in a cohort. Only then are the fields from ``left`` on set
    uint8_t must_retry       # whether the screen must let it pass, because its status has got a nomination
    uint8_t is_tried         # whether it is nominated, but is being tried, and so leaves no room for itself
    int32_t holder_count     # once it is cancelled: how many of the watch, the feed and a cohort have yet to call ``free_unit``
    int64_t waits_since_ns   # when it was created, or when its last attempt was preempted
    Status *status           # the newest version of its status
    Status *seen             # the version that the watch has delivered to the scheduler last; NULL after the binding
    Family *family           # the refusals that it shares with similar gangs; set in a cohort, if it is screened by its roles

    # In a cohort, which is a tree of units. The ``failure_count`` and the ``screened_at`` of the root hold for all of them:
    Unit *left               # the subtree of earlier units
    Unit *right              # the subtree of later units
    int64_t screened_at      # the value of ``Nodes.version`` at which it fitted nowhere
    double awaited_milli     # its ``gpu_milli`` if some row has refused it only for its GPUs; otherwise 0
    uint64_t classes         # bit ``mask % CLASS_COUNT`` for each unit in its subtree
    Subtree subtree          # the size of its subtree, and the Pareto-minimal requests there
    double least_C[REASONS_MAX]  # the smallest requests of its subtree, followed by the smallest ``awaited_milli``


cdef inline bint is_alike(const Shape *one, const Shape *other) noexcept nogil:
    return not memcmp(one, other, sizeof(Shape))


cdef inline bint are_equal_counts(const RejectionCounts *one, const RejectionCounts *other) noexcept nogil:
    return not memcmp(one, other, sizeof(RejectionCounts))


cdef inline int64_t level_of(const Unit *unit) noexcept nogil:
    return unit.shape.info.priority_level


cdef inline bint has_ended(const Unit *unit) noexcept nogil:
    return unit.end_state != NOT_ENDED


cdef inline Unit *first_record(Unit *unit) noexcept nogil:
    """Return a single Pod or a member itself, or a gang's first member. ``next_member`` leads from there to the unit's other Pods."""
    return unit.next_member if unit.size > 1 else unit


cdef inline bint is_interrupted(const Unit *unit) noexcept nogil:
    """Return whether a unit has ended in a way that calls for another attempt."""
    return unit.end_state not in (NOT_ENDED, COMPLETED, TIMED_OUT, CANCELLED)


cdef class Plan:
    """What the loop needs to know of the nodes, the profile and the templates. ``studies/replay/arrays/plan.py`` sets each attribute.

    Arrays with an entry per row are padded to whole blocks. A run only reads its plan, so runs can share one.
    """

    cdef public Py_ssize_t row_count       # the number of nodes
    cdef public Py_ssize_t priority_count  # the number of distinct priorities
    cdef public Py_ssize_t gpu_column      # the column of whole GPUs, or -1
    cdef public bint shares_gpus           # whether the profile assigns single GPUs
    cdef public list names_N               # the names of the nodes
    cdef public const double[:, ::1] allocatable_CN         # what each node has; 0 in the padding
    cdef public const double[::1] smallest_C                # the least that any node has
    cdef public const int64_t[::1] device_count_N           # the number of GPUs
    cdef public const int64_t[::1] number_N                 # each row's number in the log, which sorts the nodes by name
    cdef public const int64_t[::1] row_by_number            # the inverse
    cdef public const int64_t[:, ::1] infos                 # the distinct ``TemplateInfo`` structs, each as five numbers
    cdef public const int64_t[::1] info_T                   # each template's index in ``infos``
    cdef public const uint64_t[:, ::1] allowed_MB           # the rows of each mask, as bits
    cdef public const uint64_t[::1] classes_N  # the masks that allow a row, as bits. Mask m is in the *class* m % CLASS_COUNT
    cdef public object cause_of                # (mask, reasons as bits) -> the wait reason in the results

    # The choice of a node:
    cdef public ResourceScores scores         # has the kernels, the strategy and the weights of the two plugins
    cdef public const int64_t[:, ::1] allocated  # the column and the weight of each resource that NodeResourcesFit scores
    cdef public const int64_t[::1] balanced   # the columns that NodeResourcesBalancedAllocation scores
    cdef public str stream_name               # that of the random numbers which break ties; empty if the first row wins
    cdef public Py_ssize_t sample_size        # how many feasible rows are scored
    cdef public const int64_t[::1] search_order  # the rows in the order in which that sample is taken
    cdef public const int64_t[::1] first_pieces  # for each 64 of those rows, their first *piece* (choice.pxi); then the number of pieces
    cdef public const int64_t[::1] piece_blocks  # the block of each piece
    cdef public const uint64_t[::1] piece_rows   # its rows in that block
    cdef public Py_ssize_t candidates_percent  # upstream's minCandidateNodesPercentage
    cdef public Py_ssize_t candidates_min     # upstream's minCandidateNodesAbsolute

    # The times:
    cdef public int64_t latency_ns  # of the watch
    cdef public int64_t boot_ns     # from the start of the scheduler, where the periods of its flush begin, to the start of the trace
    cdef public int64_t phase_ns    # how long after a whole second the trace starts

    # As in ``SchedulerConfig``:
    cdef public int64_t backoff_initial_ns
    cdef public int64_t backoff_max_ns
    cdef public int64_t unschedulable_max_ns
    cdef public int64_t unschedulable_flush_ns
    cdef public Py_ssize_t batch_max

    @property
    def has_kernels(self):
        """Whether the profile's weights are within the limits of the kernels."""
        return self.scores.is_supported and choose_method(&self.scores.query)
