cpdef bint is_dns_label(text) except -1
