"""Declarations for executor.pyx."""

cpdef execute_kv(state, request)
