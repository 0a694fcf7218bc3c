"""Checks a user's own operations against a sequential model: did each take effect at one instant between its call and its return?

``recorder`` is the interface for users, ``model`` runs their model class, ``search`` looks for a valid order, and ``witness`` explains why
there is none. ``checks/history.py`` needs no search for etcd's own operations, since their revisions give the order.
"""
