"""The scheduler's view of the cluster: the node table, parsed Pods, the cache, nominations, gangs and other API objects."""

from kubesim.scheduler.state.affinity_terms import REQUIRED_ANTI, as_own, own_required
from kubesim.scheduler.state.arrays import Bools, Floats, Ints
from kubesim.scheduler.state.node_columns import LabelColumn
from kubesim.scheduler.state.node_rules import PREFERRED, REQUIRED, NodeRules, Required
from kubesim.scheduler.state.node_selector import Requirement, Term, as_int64, compile_term
from kubesim.scheduler.state.pod_facts import (
    DEFAULT_SCHEDULER_NAME,
    DEVICES,
    FACTS_MAX,
    POD_TERMS,
    SPREAD,
    PodFacts,
    host_ports,
    is_terminal,
)
from kubesim.scheduler.state.pod_index import AffinityTerm, GroupKey, PodQuery, PodSelector, only
from kubesim.scheduler.state.requests import PodRequests
from kubesim.scheduler.state.spread_constraints import HARD, SOFT, compiled
from kubesim.scheduler.state.toleration import PREFER_NO_SCHEDULE, UNSCHEDULABLE_TAINT, Taint, tolerated

__all__ = [
    "DEFAULT_SCHEDULER_NAME",
    "DEVICES",
    "FACTS_MAX",
    "HARD",
    "POD_TERMS",
    "PREFERRED",
    "PREFER_NO_SCHEDULE",
    "REQUIRED",
    "REQUIRED_ANTI",
    "SOFT",
    "SPREAD",
    "UNSCHEDULABLE_TAINT",
    "AffinityTerm",
    "Bools",
    "Floats",
    "GroupKey",
    "Ints",
    "LabelColumn",
    "NodeRules",
    "PodFacts",
    "PodQuery",
    "PodRequests",
    "PodSelector",
    "Required",
    "Requirement",
    "Taint",
    "Term",
    "as_int64",
    "as_own",
    "compile_term",
    "compiled",
    "host_ports",
    "is_terminal",
    "only",
    "own_required",
    "tolerated",
]
