"""The compiled (Cython) hot paths of the node autoscalers: per-Pod bookkeeping, and searches over all nodes."""
