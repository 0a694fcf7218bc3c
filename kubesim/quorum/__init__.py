"""An etcd quorum to test against: simulated members, blocking clients, faults, and checks of what the clients saw."""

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
