cpdef execute_kv(state, request)
