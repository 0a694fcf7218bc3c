"""The checks behind ``Quorum.check``.

They verify Raft's invariants, compare each member with a reference state that executes the committed log, and verify the clients' history
against that reference. ``observer`` connects the checks to the members. docs/reference/rules.md lists the rules.
"""
