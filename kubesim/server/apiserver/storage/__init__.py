"""Persistent storage for ``kubesim serve``: either a local data directory or external etcd servers."""
