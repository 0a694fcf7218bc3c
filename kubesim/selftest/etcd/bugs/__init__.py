"""Planted bugs: each switch replaces functions of the members or clients by faulty versions.

The checks must find every one, and report nothing without. They come from etcd's issues (``etcd-<number>``), Raft's paper and our rules.
"""

from kubesim.selftest.etcd.bugs.members import MEMBER_BUGS
from kubesim.selftest.etcd.bugs.raft import RAFT_BUGS
from kubesim.selftest.etcd.bugs.switch import Bug
from kubesim.selftest.etcd.bugs.watches import WATCH_BUGS

BUGS: tuple[Bug, ...] = (*RAFT_BUGS, *MEMBER_BUGS, *WATCH_BUGS)

__all__ = ["BUGS", "Bug"]
