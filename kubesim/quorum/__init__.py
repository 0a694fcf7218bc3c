"""An etcd quorum to test against: simulated members, blocking clients, faults, and checks of what the clients saw.

A *quorum* here is a whole simulated etcd cluster, and the *kernel* is the event loop that runs it in virtual time.

Linearizability is proved from revisions, without a search. Each response names its revision, and that fixes the order.
``quorum/checks/history.py:History`` compares the responses with a reference state that executes the committed log, and the order with real
time. That takes linear time for transactions and ranges too, and a violation is two or three operations. The general search is exponential
and works key by key; ``quorum/linearizability/`` has it for users' own operations.

Deliberate bugs test the checks that users get. ``tests/etcd/schedules/`` switches on known etcd bugs, generates fault schedules (without
threads, for speed), and must find each bug with the checks of ``Quorum(debug=True)``.
"""

from kubesim.quorum.aimed_faults import AimedFault
from kubesim.quorum.checks.operations import Operation
from kubesim.quorum.checks.rules import Broken
from kubesim.quorum.client import Client
from kubesim.quorum.linearizability.recorder import Call, Recorder
from kubesim.quorum.linearizability.search import Undecided
from kubesim.quorum.membership import MemberStatus
from kubesim.quorum.quorum import Quorum
from kubesim.quorum.serving import Endpoint

__all__ = ["AimedFault", "Broken", "Call", "Client", "Endpoint", "MemberStatus", "Operation", "Quorum", "Recorder", "Undecided"]
