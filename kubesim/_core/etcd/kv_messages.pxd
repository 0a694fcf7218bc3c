cpdef execute_message(state, str kind, dict message)
cpdef request_of(str kind, dict message, int depth=*)
cpdef bint is_serializable(str kind, dict message) except -1
