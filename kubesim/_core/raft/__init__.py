"""A compiled port of etcd's Raft library. Import it through ``kubesim.etcd.raft``.

The modules, from the lowest layer to the highest:

- ``messages`` defines the value types, and ``fields`` gives compiled code fast access to them.
- ``quorum`` counts votes, and ``progress`` tracks how far each follower has replicated the log.
- ``membership`` changes the set of voters and learners.
- ``log`` holds the entries, and ``reads`` the pending linearizable reads.
- ``state`` holds one member's state and its transitions.
- ``roles`` decides what each message or tick does to that state.
- ``node`` is the interface to the application, its storage and its network.

The pure Python reference implementation is in ``tests/etcd/raft/reference``.
"""
