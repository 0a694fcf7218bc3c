"""Serves the members of a ``Quorum`` to real etcd clients on loopback.

``endpoints`` listens on the ports, ``connection`` carries the bytes over the simulated network, and ``api`` runs etcd's server code on a
simulated member. ``real_time`` runs the simulation by the wall clock, for clients that cannot run in virtual time.
"""
