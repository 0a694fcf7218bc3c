"""The scheduler's view of the cluster: the node table, parsed Pods, the cache, nominations, gangs and other API objects."""

from kubesim.scheduler.state.affinity_terms import (
    PREFERRED_TERM,
    REQUIRED_AFFINITY,
    REQUIRED_ANTI_AFFINITY,
    IncomingTerm,
    affinity_terms_of,
    as_incoming_term,
    required_incoming_terms,
)
from kubesim.scheduler.state.arrays import Bools, Floats, Ids, Ints, RowsOrAll, grown
from kubesim.scheduler.state.domains import DomainCache, eligible_N, with_keys_N
from kubesim.scheduler.state.extended_resources import classes_by_resource, new_claim, pod_uid_of, requests_and_mappings
from kubesim.scheduler.state.gangs import Gangs
from kubesim.scheduler.state.ignored_fields import IgnoredFields
from kubesim.scheduler.state.node_columns import LabelColumn, addresses_overlap
from kubesim.scheduler.state.node_rules import PREFERRED, REQUIRED, NodeRules, Preferred, Required, preferred_of
from kubesim.scheduler.state.node_selector import (
    NAME_FIELD,
    Requirement,
    Term,
    as_int64,
    compile_labels,
    compile_term,
    compile_terms,
    requirements_match,
    requirements_match_rows,
    term_matches,
    term_matches_rows,
)
from kubesim.scheduler.state.node_table import NodeTable, is_resource_name
from kubesim.scheduler.state.objects import (
    DEVICE_RESOURCES,
    NAMESPACE_LABEL,
    NO_OBJECTS,
    RESOURCES,
    SIGNATURE_RESOURCES,
    STORAGE_RESOURCES,
    Objects,
    claims_key,
    key_of,
)
from kubesim.scheduler.state.pod_facts import (
    DEFAULT_SCHEDULER_NAME,
    DEVICES,
    HOST_PORTS,
    IMAGES,
    NO_LABELS,
    NODE_NAME,
    POD_TERMS,
    SPEC_CACHE_ENTRIES_MAX,
    SPREAD,
    STORAGE,
    PodFacts,
    PodFactsCache,
    PodInfo,
    PortKey,
    host_ports,
    is_terminal,
    without_node,
)
from kubesim.scheduler.state.pod_index import AffinityTerm, GroupKey, PodQuery, PodSelector, Requirements, namespace_set
from kubesim.scheduler.state.requests import PodRequests, requests_of
from kubesim.scheduler.state.resource_claims import consumers_of, is_reserved_for
from kubesim.scheduler.state.resource_columns import ResourceColumns, columns_for, usage_of_row, usage_of_rows, weighted_resources
from kubesim.scheduler.state.spread_constraints import (
    HARD,
    OWNERS,
    SOFT,
    SYSTEM_DEFAULTS,
    Constraint,
    compile_constraints,
    constraint_requirements,
    default_constraints,
    default_selector,
)
from kubesim.scheduler.state.toleration import (
    NO_EXECUTE,
    NO_SCHEDULE,
    PREFER_NO_SCHEDULE,
    UNSCHEDULABLE_TAINT,
    Taint,
    Toleration,
    first_untolerated,
    tolerated,
)
from kubesim.scheduler.state.waiting_pods import WaitingPod, WaitingPods
