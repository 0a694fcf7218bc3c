"""Serves the members of a ``Quorum`` to real etcd clients on loopback.

``endpoints`` listens, ``connection`` carries the bytes over the simulated network, ``api`` runs etcd's server code on a simulated member,
and ``real_time`` runs the kernel by the wall clock for clients that cannot take turns with it.
"""
