"""Formats times as RFC 3339 strings. Most objects of a cluster carry a timestamp, so the strings of recent seconds are cached and shared.

The calendar is the proleptic Gregorian one in UTC, without leap seconds, for the years 1 to 9999. Results match ``datetime``.
"""

cimport cython
from cpython.unicode cimport PyUnicode_AsUTF8
from libc.stdint cimport int64_t
from libc.string cimport memcpy

cdef extern from "Python.h":
    long long PyLong_AsLongLongAndOverflow(object number, int* overflow) except? -1

cdef enum:
    SECOND_NS = 1_000_000_000
    MICROSECOND_NS = 1_000
    DAY_SECONDS = 86_400
    ERA_DAYS = 146_097          # an era is 400 years, after which the calendar repeats
    ERA_START = 719_468         # days from the 1st of March of the year 0 to 1970
    CACHE_SIZE = 1024  # shrinks to 1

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
    """Format seconds since the Unix epoch. The computation begins each year on the 1st of March, so that the leap day comes last."""
    cdef char[20] text
    cdef int64_t days, second_of_day, era, year, day, month
    if not SECOND_MIN <= second <= SECOND_MAX:
        raise ValueError(f"time is {second} s after 1970; expected a time of the years 0001 to 9999")
    second += <int64_t> ERA_START * DAY_SECONDS
    days, second_of_day = second // DAY_SECONDS, second % DAY_SECONDS
    # This is Howard Hinnant's civil_from_days. ``day`` is first the day of the era, then of the year, then of the month.
    era, day = days // ERA_DAYS, days % ERA_DAYS
    year = (day - day // 1_460 + day // 36_524 - day // 146_096) // 365
    day -= 365 * year + year // 4 - year // 100
    month = (5 * day + 2) // 153
    day -= (153 * month + 2) // 5
    month = month + 3 if month < 10 else month - 9
    write_number(text, era * 400 + year + (month <= 2), 4)
    write_number(text + 5, month, 2)
    write_number(text + 8, day + 1, 2)
    write_number(text + 11, second_of_day // 3_600, 2)
    write_number(text + 14, second_of_day // 60 % 60, 2)
    write_number(text + 17, second_of_day % 60, 2)
    text[4] = text[7] = c"-"
    text[10], text[13], text[16], text[19] = c"T", c":", c":", c"Z"
    return text[:20].decode("ascii")


cdef str format_second_cached(int64_t second):
    cdef Py_ssize_t slot = second & (CACHE_SIZE - 1)
    cdef object text = cached_text[slot]
    if text is None or cached_second[slot] != second:
        text = cached_text[slot] = format_second(second)
        cached_second[slot] = second
    return text


cdef str format_microsecond(int64_t second, int64_t rest_ns):
    cdef char[27] text
    cdef str whole_second = format_second_cached(second)
    memcpy(text, PyUnicode_AsUTF8(whole_second), 19)
    write_number(text + 20, rest_ns // MICROSECOND_NS, 6)
    text[19], text[26] = c".", c"Z"
    return text[:27].decode("ascii")


@cython.cdivision(False)
cdef str rfc3339(int64_t time_ns):
    return format_second_cached(time_ns // SECOND_NS)


@cython.cdivision(False)
cdef str rfc3339_micro(int64_t time_ns):
    return format_microsecond(time_ns // SECOND_NS, time_ns % SECOND_NS)


def format_time(time_ns):
    """Format as ``metav1.Time``, rounded down to the second: ``2026-01-01T00:00:00Z``."""
    cdef int overflow = 0
    cdef int64_t exact_ns = PyLong_AsLongLongAndOverflow(time_ns, &overflow)
    return format_second_cached(time_ns // SECOND_NS) if overflow else rfc3339(exact_ns)


def format_micro_time(time_ns):
    """Format as ``metav1.MicroTime``, rounded down to the microsecond: ``2026-01-01T00:00:00.000000Z``."""
    second, rest_ns = divmod(time_ns, SECOND_NS)
    return format_microsecond(second, rest_ns)
