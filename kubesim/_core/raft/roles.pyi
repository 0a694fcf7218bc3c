"""The type stub of roles.pyx, Raft's state machine. It is empty, because that module has only C functions, which Python cannot call."""
