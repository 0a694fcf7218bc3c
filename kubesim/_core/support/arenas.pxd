"""Huge pages."""

cdef void prefer_large_pages(void *block, size_t size) noexcept
