cpdef validate(request, operations_max=*)
cpdef bint is_read_only(request) except -1
