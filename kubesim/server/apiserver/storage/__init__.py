"""Durable storage: the data directory and external etcd servers."""
