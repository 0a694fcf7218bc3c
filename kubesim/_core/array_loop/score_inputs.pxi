# Show the array loop's nodes and Pod to a user's score function. _core/scheduler/score_inputs.pyx explains the four methods.
#
# The *columns* of ``Nodes`` are the trace's resources, and then the number of Pods.

cdef enum:
    NO_COLUMN = -1  # for a resource that no Pod of the trace requests


@cython.final
cdef class LoopInputs(ScoreInputs):
    """The inputs of one run. ``locate(resource)`` returns a resource's column, each row's allocatable amount, and its unit."""

    cdef Nodes nodes
    cdef object locate
    cdef const Shape *shape  # that of the present Pod
    cdef bint is_new_pod     # whether the function has yet to be asked about that Pod

    def __init__(self, Nodes nodes, table, check_resource, locate):
        ScoreInputs.__init__(self, table, nodes.plan.row_count, check_resource)
        self.kernels = nodes.kernels
        self.nodes = nodes
        self.locate = locate

    cdef int find(self, ScoreColumn column) except -1:
        column.index, column.host_allocatable_N, column.unit = self.locate(column.resource)

    cdef double request(self, ScoreColumn column) except? -1:
        return 0 if column.index == NO_COLUMN else self.shape.request_C[column.index] / column.unit

    cdef int read_amount(self, ScoreColumn column, Py_ssize_t row, Amount *amount) except -1:
        amount.allocatable = column.host_allocatable_N[row]
        amount.used = 0 if column.index == NO_COLUMN else self.nodes.used_NC[row * self.nodes.width + column.index]

    cdef int read_gpus(self, Py_ssize_t row, double *free_G, Py_ssize_t count) except -1:
        cdef Py_ssize_t device
        cdef Plan plan = self.nodes.plan
        if plan.shares_gpus:
            for device in range(count):
                free_G[device] = self.nodes.devices_N[row].free_G[device]
            return 0
        # Whole GPUs have no identity, so the first ones count as used.
        cdef int64_t used_count = 0 if plan.gpu_column < 0 else self.nodes.used_NC[row * self.nodes.width + plan.gpu_column]
        for device in range(count):
            free_G[device] = WHOLE * (used_count <= device < plan.device_count_N[row])
