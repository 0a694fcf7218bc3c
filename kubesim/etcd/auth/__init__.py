"""etcd's authentication and role-based access control.

``store`` holds the replicated users and roles. ``rules`` defines the permissions that each request needs, and ``intervals`` matches the key
ranges that roles grant. ``passwords`` and ``tokens`` implement logins.
"""
