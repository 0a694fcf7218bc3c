"""``kubesim etcd``: runs the etcd member implemented in ``kubesim.etcd`` as a real process, with files, sockets and flags.

- ``flags``, ``process``: configuration, start and shutdown.
- ``files``, ``disk``, ``restore``: the data directory, with its log and snapshots.
- ``peers``: connections to the other members.
- ``front``: client connections. ``grpc`` serves gRPC; ``http1`` serves the JSON API (``gateway``) and the health endpoints (``pages``).
- ``client``: a gRPC client, for an apiserver with an external etcd.
- ``simulated``: the same client-facing code in front of simulated members.

A real client's bytes cross the simulated network. ``server/etcd/simulated/`` puts a delayed, ordered pipe between a loopback socket and the
server code of ``kubesim etcd``, so no fault needs a second implementation. Each client host has its own ports, so a partition can tell the
clients apart. A spawned function takes turns with the kernel; for other clients a thread runs the kernel by the wall clock.

The etcd server is the simulated member with a real clock, disk and network. Its API is tested without sockets. All calls of one loop
iteration share one Raft step, one log write and one read barrier. ``kubesim etcd`` and ``kubesim serve --data-dir`` share a log manager.
"""
