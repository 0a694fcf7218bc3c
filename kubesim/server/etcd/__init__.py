"""``kubesim etcd``: the member of ``kubesim.etcd`` as a real process, with files, sockets and flags.

- ``flags``, ``process``: configuration, start and shutdown.
- ``files``, ``disk``, ``restore``: the data directory, with its log and snapshots.
- ``peers``: connections to the other members.
- ``front``: connections of clients, served by ``grpc``, or by ``http1`` with ``gateway`` and ``pages``.
- ``client``: a gRPC client, for an apiserver with an external etcd.
"""
