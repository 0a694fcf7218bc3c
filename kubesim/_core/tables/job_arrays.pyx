"""Two passes over a short table of jobs, for ``workload/traces/arrays.py``. In numpy they would take twenty calls.

An array with the suffix ``_FJ`` has a row for each field, and a column for each job.
"""

from libc.math cimport fabs, fmod
from libc.stdint cimport int64_t

cpdef enum:
    ARRIVAL, DURATION, CPU, MEMORY, GPUS, FIELD_COUNT

cdef double HOUR_NS = 3600e9
cdef Py_ssize_t SAMPLED_JOBS = 100  # the table reader guesses a unit from at least this many


def is_ordinary(const double[:, ::1] given_FJ not None, const double[:, ::1] limit_F1 not None):
    """Return whether all values are from 0 to below their limits, and suggest no row of totals, no milliseconds and no shared GPU."""
    cdef Py_ssize_t field, job, count = given_FJ.shape[1]
    cdef double total_duration = 0
    cdef bint are_thousands = True
    if given_FJ.shape[0] != FIELD_COUNT or limit_F1.shape[0] != FIELD_COUNT or not count:
        return False
    for job in range(count):
        for field in range(FIELD_COUNT):
            if not 0 <= given_FJ[field, job] < limit_F1[field, 0]:
                return False
        if given_FJ[GPUS, job] != <int64_t> given_FJ[GPUS, job]:
            return False
        total_duration += given_FJ[DURATION, job]
        if are_thousands and job < SAMPLED_JOBS:
            are_thousands = fmod(given_FJ[DURATION, job], 1000) == 0
    cdef double last_duration = given_FJ[DURATION, count - 1]
    may_be_totals = not last_duration or fabs(total_duration - 2 * last_duration) < 1e-6 * last_duration
    return not (are_thousands or may_be_totals)


def summarize(const int64_t[:, ::1] amount_FJ not None):
    """Return whether the arrivals ascend, whether a job requests GPUs, and the core-hours and GPU-hours as ``Work.totals`` adds them."""
    cdef Py_ssize_t job
    cdef double hours, millicore_hours = 0, gpu_milli_hours = 0
    cdef bint is_sorted = True, has_gpus = False
    if amount_FJ.shape[0] != FIELD_COUNT:
        raise ValueError("expected a row for each field")
    for job in range(amount_FJ.shape[1]):
        is_sorted &= not job or amount_FJ[ARRIVAL, job - 1] <= amount_FJ[ARRIVAL, job]
        has_gpus |= amount_FJ[GPUS, job] != 0
        hours = amount_FJ[DURATION, job] / HOUR_NS
        millicore_hours += hours * amount_FJ[CPU, job]
        gpu_milli_hours += hours * (1000 * amount_FJ[GPUS, job])
    return is_sorted, has_gpus, millicore_hours / 1000, gpu_milli_hours / 1000
