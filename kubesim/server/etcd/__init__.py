"""``kubesim etcd``: runs the etcd member implemented in ``kubesim.etcd`` as a real process, with files, sockets and flags.

- ``flags``, ``process``: configuration, start and shutdown.
- ``files``, ``disk``, ``restore``: the data directory, with its log and snapshots.
- ``peers``: connections to the other members.
- ``front``: client connections. ``grpc`` serves gRPC; ``http1`` serves the JSON API (``gateway``) and the health endpoints (``pages``).
- ``client``: a gRPC client, for an apiserver with an external etcd.
- ``simulated``: the same client-facing code in front of simulated members.
"""
