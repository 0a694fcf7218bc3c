"""The compiled parts of the scheduler: its queue, its cache, and the filters and scores that run over all nodes.

They work on the node table (``NodeTable``), which stores each node as one row of numpy arrays.
"""
