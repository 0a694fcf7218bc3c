"""The correctness checks that ``Quorum.check`` runs on a simulated etcd cluster.

They verify Raft's invariants. They also execute the committed log on a reference state, and compare each member's state and each response
that a client received with it. The module ``observer`` connects the checks to the members. docs/reference/rules.md lists the rules.
"""
