# The next state of a stored object.

cpdef object reported(object old, object given, object prepare, object judge)
