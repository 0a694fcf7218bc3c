"""Randomized tests of the simulated etcd cluster. A test case is a schedule: a list of client operations and faults.

``drawing`` generates and shrinks schedules from the steps in ``actions`` and the step sequences in ``scenes``. ``schedules`` runs them and
checks etcd's guarantees. ``bugs`` has planted bugs that those checks must find.
"""
