"""What ``Quorum.check`` verifies: Raft's invariants, the members against a reference state, and the clients' history against both.

``observer`` ties them to the members. docs/reference/rules.md lists the rules.
"""
