"""Known bugs as switches: each replaces one function by what it was before somebody found out.

The properties must find every one of them and be silent without. Origins: issues of etcd (``etcd-<number>``), Raft's paper, and the T
rows of the robustness tests. ``raft``, ``members`` and ``watches`` hold them, by where they are.
"""

from kubesim.selftest.etcd.bugs.members import MEMBER_BUGS
from kubesim.selftest.etcd.bugs.raft import RAFT_BUGS
from kubesim.selftest.etcd.bugs.switch import Bug
from kubesim.selftest.etcd.bugs.watches import WATCH_BUGS

BUGS: tuple[Bug, ...] = (*RAFT_BUGS, *MEMBER_BUGS, *WATCH_BUGS)

__all__ = ["BUGS", "Bug"]
