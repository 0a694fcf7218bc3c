"""``Cluster``: its configuration, the assembly of its components, and its methods."""
