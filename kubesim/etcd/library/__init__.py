"""The public methods of etcd: ``Store``, and what it shares with the clients of a quorum. ``kubesim.etcd`` exports the names."""
