"""The compiled parts of ``kubesim.etcd``, above the MVCC store."""
