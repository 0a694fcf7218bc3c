"""The compiled (Cython) hot paths of the node autoscalers: per-Pod bookkeeping, and searches over all nodes.

A *row* is a node's index in the scheduler's node table.
"""
