# Read the arrays of a trace in place. Taking a typed memoryview of each would be a large part of a short run.
#
# Jobs and Pods are indexes, and the Pods of a job are consecutive. Array suffixes give the dimensions: J jobs, P Pods, T Pod templates,
# R resources, and C the resources followed by the number of Pods. A *shape* is a Pod's requests, priority and allowed nodes.

cdef struct Column:  # an array of one or two dimensions. A constant one has a stride of 0
    const char *start
    Py_ssize_t stride       # the bytes from one index to the next in the first dimension
    Py_ssize_t last_stride  # and in the last one


cdef inline int64_t value_at(Column column, Py_ssize_t index, Py_ssize_t last_index=0) noexcept nogil:
    """Return ``column[index]``, or ``column[index, last_index]`` if it has two dimensions."""
    return (<const int64_t *> (column.start + index * column.stride + last_index * column.last_stride))[0]


@cython.final
cdef class TraceView:
    """The jobs of a trace, and the shapes of their Pods."""

    cdef Plan plan    # the nodes and the settings
    cdef object trace
    cdef list arrays  # keeps the memory of the columns alive
    cdef Py_ssize_t job_count, pod_count, resource_count
    cdef Py_ssize_t pod_capacity  # more than ``pod_count`` in an open run
    cdef Column arrival_ns_J     # ascending
    cdef Column duration_ns_J    # negative if the job never ends
    cdef Column time_limit_ns_J  # negative if it has none
    cdef Column template_J       # the index of its Pod template
    cdef Column owner_J          # set only in an open run
    cdef Column requests_PR
    cdef bint has_single_pods    # whether each job has one Pod. The next four columns are then not set
    cdef Column size_J           # its number of Pods
    cdef Column gang_J           # whether they must start together
    cdef Column first_pod_J
    cdef Column job_P

    def __cinit__(self, Plan plan, trace):
        self.trace = trace
        self.plan = plan
        self.arrays = []
        self.job_count = len(trace.size_J)
        self.pod_count, self.resource_count = trace.requests_PR.shape
        self.pod_capacity = self.pod_count
        self.arrival_ns_J = self.column(trace.arrival_ns_J)
        self.duration_ns_J = self.column(trace.duration_ns_J)
        self.time_limit_ns_J = self.column(trace.time_limit_ns_J)
        self.template_J = self.column(trace.template_J)
        self.requests_PR = self.column(trace.requests_PR)
        self.has_single_pods = self.pod_count == self.job_count
        if not self.has_single_pods:
            self.size_J = self.column(trace.size_J)
            self.gang_J = self.column(trace.gang_J)
            self.first_pod_J = self.column(trace.first_pod_J)
            self.job_P = self.column(trace.job_P)

    cdef Column column(self, values) except *:
        cdef Py_buffer view
        array = asarray(values, INT64)
        self.arrays.append(array)
        PyObject_GetBuffer(array, &view, PyBUF_STRIDES)
        cdef Column column = Column(<char *> view.buf, view.strides[0], view.strides[view.ndim - 1])
        PyBuffer_Release(&view)
        return column

    cdef inline Py_ssize_t job_of(self, Py_ssize_t pod) noexcept nogil:
        return pod if self.has_single_pods else value_at(self.job_P, pod)

    cdef inline Py_ssize_t first_pod(self, Py_ssize_t job) noexcept nogil:
        return job if self.has_single_pods else value_at(self.first_pod_J, job)

    cdef inline int64_t arrival_ns(self, Py_ssize_t job) noexcept nogil:
        """Return when a job arrives, or NO_TIME for an index after the last job."""
        return value_at(self.arrival_ns_J, job) if job < self.job_count else NO_TIME

    cdef inline bint is_one_unit(self, Py_ssize_t job) noexcept nogil:
        return self.job_size(job) == self.unit_size(job)

    cdef inline Py_ssize_t job_size(self, Py_ssize_t job) noexcept nogil:
        return 1 if self.has_single_pods else value_at(self.size_J, job)

    cdef inline Py_ssize_t unit_size(self, Py_ssize_t job) noexcept nogil:
        """Return how many Pods of a job start together: all of a gang, and otherwise one."""
        return self.job_size(job) if self.has_single_pods or value_at(self.gang_J, job) else 1

    cdef inline void read_shape(self, Shape *shape, Py_ssize_t pod) noexcept nogil:
        """Fill ``shape`` for a Pod. Its unused bytes are zeroed, because shapes are compared byte by byte."""
        memset(shape, 0, sizeof(Shape))
        cdef Py_ssize_t template = value_at(self.template_J, self.job_of(pod))
        # ``infos`` has each distinct ``TemplateInfo`` (priority, allowed nodes, share of a GPU) as one row of an int64 array.
        shape.info = <const TemplateInfo *> &self.plan.infos[self.plan.info_T[template], 0]
        self.read_requests(shape, pod)
        shape.request_C[self.resource_count] = 1  # it counts as one of the node's Pods

    cdef inline void read_requests(self, Shape *shape, Py_ssize_t pod) noexcept nogil:
        """Turn a shape into that of another Pod of the same gang."""
        cdef Py_ssize_t resource
        for resource in range(self.resource_count):
            shape.request_C[resource] = value_at(self.requests_PR, pod, resource)
        if self.plan.shares_gpus:
            # In thousandths of a GPU, ``gpu_milli`` is the whole request, and ``device_milli`` what the Pod takes of each of its GPUs.
            shape.gpu_milli = shape.info.gpu_share
            shape.device_milli = shape.info.gpu_share
            if self.plan.gpu_column >= 0 and shape.request_C[self.plan.gpu_column]:
                # Whole GPUs, in thousandths. More than DEVICES_MAX fit nowhere, so the cap only prevents an overflow.
                shape.gpu_milli = WHOLE * <int32_t> min(shape.request_C[self.plan.gpu_column], DEVICES_MAX + 1)
                shape.device_milli = WHOLE

    cdef inline bint requests_no_more(self, Py_ssize_t pod, Py_ssize_t other) noexcept nogil:
        """Return whether ``pod`` requests at most as much as ``other`` of every resource."""
        cdef Py_ssize_t resource
        for resource in range(self.resource_count):
            if value_at(self.requests_PR, pod, resource) > value_at(self.requests_PR, other, resource):
                return False
        return True
