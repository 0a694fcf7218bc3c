# Fast checks of names and addresses.

cpdef bint is_label(text) except -1
cpdef bint is_plain_ipv4(text) except -1
