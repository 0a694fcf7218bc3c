cimport cython
from libc.stdint cimport uint64_t

from kubesim._core.formula.programs cimport REQUESTS_MAX, Formula, Formulas
from kubesim._core.scheduler.score_inputs cimport ScoreInputs


cdef struct Request:  # these are those of the resource's ``ScoreColumn``
    Py_ssize_t index
    double unit


@cython.final
cdef class NodeFormulas(Formulas):
    cdef ScoreInputs inputs
    cdef list field_columns    # the ``ScoreColumn`` of each field, or None
    cdef list request_columns
    cdef Request host_requests[REQUESTS_MAX]
    cdef Py_ssize_t request_count
    cdef Py_ssize_t gpu_width  # that of ``gpu_free`` in the scores, or 0 if none reads it
    cdef double *free_G        # scratch space for one row's GPUs

    cdef const Formula *for_present_pod(self, const uint64_t *rows_B, Py_ssize_t count) except? NULL
    cdef const Formula *for_requests(self, const double *request_C) noexcept nogil
    cdef object scores(self, const Formula *formula, const uint64_t *rows_B, Py_ssize_t count)
