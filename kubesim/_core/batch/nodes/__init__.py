"""A batch queue's own record of the nodes: what is free on each, which jobs may use it, and whether a unit fits."""
