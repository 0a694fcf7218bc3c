"""Durable storage shared by ``kubesim etcd`` and ``kubesim serve``: a locked directory, a segmented log and snapshots."""
