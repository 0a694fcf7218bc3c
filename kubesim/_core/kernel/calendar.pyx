"""Formats times as RFC 3339 strings. Most objects of a cluster carry a timestamp, so the strings of recent seconds are cached and shared.

The calendar is the proleptic Gregorian one in UTC, without leap seconds, for the years 1 to 9999. The reference is ``datetime``.
"""

cimport cython
from libc.stdint cimport int64_t

cdef extern from "Python.h":
    long long PyLong_AsLongLongAndOverflow(object number, int* overflow) except? -1

cdef enum:
    SECOND_NS = 1_000_000_000
    MICROSECOND_NS = 1_000
    DAY_SECONDS = 86_400
    ERA_DAYS = 146_097          # 400 years
    ERA_START = 719_468         # days from the 1st of March of the year 0 to 1970
    CACHE_SIZE = 1024

cdef int64_t SECOND_MIN = -62_135_596_800   # 0001-01-01T00:00:00Z
cdef int64_t SECOND_MAX = 253_402_300_799   # 9999-12-31T23:59:59Z

cdef int64_t cached_second[CACHE_SIZE]
cdef list cached_text = [None] * CACHE_SIZE


cdef void write_number(char* out, int64_t number, int digits) noexcept nogil:
    while digits:
        digits -= 1
        out[digits] = <char> (c"0" + number % 10)
        number //= 10


cdef str format_second(int64_t second):
    """The years of this computation begin on the 1st of March, so that the leap day comes last."""
    cdef char[20] text
    cdef int64_t days, clock, era, year, day, month
    if not SECOND_MIN <= second <= SECOND_MAX:
        raise ValueError(f"time is {second} s after 1970; expected a time of the years 0001 to 9999")
    second += <int64_t> ERA_START * DAY_SECONDS
    days, clock = second // DAY_SECONDS, second % DAY_SECONDS
    era, day = days // ERA_DAYS, days % ERA_DAYS
    year = (day - day // 1_460 + day // 36_524 - day // 146_096) // 365
    day -= 365 * year + year // 4 - year // 100
    month = (5 * day + 2) // 153
    day -= (153 * month + 2) // 5
    month = month + 3 if month < 10 else month - 9
    write_number(text, era * 400 + year + (month <= 2), 4)
    write_number(text + 5, month, 2)
    write_number(text + 8, day + 1, 2)
    write_number(text + 11, clock // 3_600, 2)
    write_number(text + 14, clock // 60 % 60, 2)
    write_number(text + 17, clock % 60, 2)
    text[4] = text[7] = c"-"
    text[10], text[13], text[16], text[19] = c"T", c":", c":", c"Z"
    return text[:20].decode("ascii")


cdef str second_text(int64_t second):
    cdef Py_ssize_t place = second & (CACHE_SIZE - 1)
    cdef object text = cached_text[place]
    if text is None or cached_second[place] != second:
        text = cached_text[place] = format_second(second)
        cached_second[place] = second
    return text


cdef str micro_text(int64_t second, int64_t rest_ns):
    return f"{second_text(second)[:19]}.{rest_ns // MICROSECOND_NS:06d}Z"


@cython.cdivision(False)
cdef str text_of(int64_t time_ns):
    return second_text(time_ns // SECOND_NS)


@cython.cdivision(False)
cdef str micro_text_of(int64_t time_ns):
    return micro_text(time_ns // SECOND_NS, time_ns % SECOND_NS)


def format_time(time_ns):
    """Format as ``metav1.Time``, rounded down to the second: ``2026-01-01T00:00:00Z``."""
    cdef int overflow = 0
    cdef int64_t exact_ns = PyLong_AsLongLongAndOverflow(time_ns, &overflow)
    return second_text(time_ns // SECOND_NS) if overflow else text_of(exact_ns)


def format_micro_time(time_ns):
    """Format as ``metav1.MicroTime``, rounded down to the microsecond: ``2026-01-01T00:00:00.000000Z``."""
    second, rest_ns = divmod(time_ns, SECOND_NS)
    return micro_text(second, rest_ns)
