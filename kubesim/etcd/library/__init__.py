"""The Python interface to etcd for users: ``Store``, and the methods and types that it shares with the clients of a ``Quorum``."""
