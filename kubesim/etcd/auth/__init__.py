"""etcd's authentication and role-based access control.

``store`` has the replicated users and roles, ``rules`` the permissions that each request needs, and ``intervals`` the key ranges that roles
grant. ``passwords`` and ``tokens`` are for logins.
"""
