"""kube-scheduler as a library (``SchedulingEngine``) and in a cluster (``Scheduler``).

A *row* is a node's index in the node table (``NodeTable``), and the ``kernel`` of a scheduler is the simulation's event loop.

A scheduling cycle is a few vector passes over an array of node scores. Real Pods rarely repeat, so a new Pod must be cheap. One C source is
compiled for AVX2, for NEON and as portable code, with identical results. The numpy plugins are the reference, and also serve explanations
and custom plugins. ``placement/__init__.py`` lists what each step caches.

Rejecting a Pod rechecks only the nodes that changed. Real clusters are full, so rejections are common. For node selectors, taints,
resources and shared GPUs, ``_core/scheduler/fits.pyx:NodeFits`` caches each node's filter result per recent request, and counts the nodes
per reason. It updates only the rows that changed, so the message and the preemption candidates need no pass over the nodes. It shares its
cache of the resources available to each priority (``_core/scheduler/availability.pyx:AvailabilityCache``) with the victim search and the
backlog. Free GPU shares are columns of the node table.

A long queue is not rescanned. When capacity is freed, the queue retries only the Pods that could fit, in upstream's order. Waiting Pods are
kept in search trees (treaps) that record each subtree's smallest requests, so subtrees that cannot fit are skipped. ``backlog="upstream"``
makes every attempt.

PreBind is a generator of requests and waits, so a plugin reads like a script and needs no thread per Pod.
"""

from kubesim.errors import PluginError
from kubesim.scheduler.config.configuration import ConfigurationError, read_configuration
from kubesim.scheduler.config.profile import PluginConfig, Profile, SchedulerConfig
from kubesim.scheduler.config.settings import (
    SchedulerSource,
    Transport,
    check_only_score,
    configure_scheduler,
    replaced_score_warnings,
    scheduler_config,
    scheduler_warnings,
    with_plugin,
    with_release,
)
from kubesim.scheduler.engine import ScheduleResult, SchedulingEngine
from kubesim.scheduler.framework.clock import PluginClock
from kubesim.scheduler.framework.contract import (
    ASSIGNED_POD_ADD,
    ASSIGNED_POD_DELETE,
    NODE_CONDITION,
    POD_ADD,
    SKIP,
    UNSCHEDULABLE,
    UNSIGNABLE,
    ClusterEvent,
    CycleError,
    Handle,
    Normalization,
    Plugin,
    PostFilterResult,
    Prepared,
    Rejection,
    Scope,
    Until,
    Wait,
)
from kubesim.scheduler.framework.diagnosis import FITS, Diagnosis
from kubesim.scheduler.framework.extender import no_transport
from kubesim.scheduler.framework.plugin_objects import watched_by
from kubesim.scheduler.framework.rules import RankFunction
from kubesim.scheduler.framework.scalar_plugin import NodeView, ScalarPlugin
from kubesim.scheduler.framework.score_function import NAME as SCORE_NAME
from kubesim.scheduler.framework.score_function import Score, ScoredNodes, ScoredPod, ScoreFunction, WholeRun, check_score, per_node
from kubesim.scheduler.loop.eviction import PreemptedPod, PreemptionLog
from kubesim.scheduler.loop.extender_retries import ExtenderFailure, extender_failures
from kubesim.scheduler.loop.metrics_feed import MetricsChange, MetricsFeed, MetricsSource
from kubesim.scheduler.loop.retries import RetryTimers
from kubesim.scheduler.placement.plain_profile import PlainProfile
from kubesim.scheduler.placement.plugin_work import PluginWork, work_of_rank, work_of_score
from kubesim.scheduler.placement.routes import Routes
from kubesim.scheduler.plugins.gang_scheduling import GangScheduling
from kubesim.scheduler.plugins.gpu_devices import GpuDevices
from kubesim.scheduler.plugins.gpu_devices import demand as gpu_demand
from kubesim.scheduler.preemption.own_victims import fits_without
from kubesim.scheduler.reuse import EngineReuse
from kubesim.scheduler.runtime.explanation import Explanation
from kubesim.scheduler.runtime.gang_topology import GangTopology, domain_numbers
from kubesim.scheduler.scheduler import WATCHED, Scheduler, watched_resources
from kubesim.scheduler.state import NodeTable, PodInfo, without_node
from kubesim.scheduler.trial import Trial, as_pending

TRACE_PLUGINS = frozenset((GpuDevices, GangTopology))  # those that a replay adds itself if its trace needs them

__all__ = [
    "ASSIGNED_POD_ADD",
    "ASSIGNED_POD_DELETE",
    "FITS",
    "NODE_CONDITION",
    "POD_ADD",
    "SCORE_NAME",
    "SKIP",
    "TRACE_PLUGINS",
    "UNSCHEDULABLE",
    "UNSIGNABLE",
    "WATCHED",
    "ClusterEvent",
    "ConfigurationError",
    "CycleError",
    "Diagnosis",
    "EngineReuse",
    "Explanation",
    "ExtenderFailure",
    "GangScheduling",
    "GangTopology",
    "GpuDevices",
    "Handle",
    "MetricsChange",
    "MetricsFeed",
    "MetricsSource",
    "NodeTable",
    "NodeView",
    "Normalization",
    "PlainProfile",
    "Plugin",
    "PluginClock",
    "PluginConfig",
    "PluginError",
    "PluginWork",
    "PodInfo",
    "PostFilterResult",
    "PreemptedPod",
    "PreemptionLog",
    "Prepared",
    "Profile",
    "RankFunction",
    "Rejection",
    "RetryTimers",
    "Routes",
    "ScalarPlugin",
    "ScheduleResult",
    "Scheduler",
    "SchedulerConfig",
    "SchedulerSource",
    "SchedulingEngine",
    "Scope",
    "Score",
    "ScoreFunction",
    "ScoredNodes",
    "ScoredPod",
    "Transport",
    "Trial",
    "Until",
    "Wait",
    "WholeRun",
    "as_pending",
    "check_only_score",
    "check_score",
    "configure_scheduler",
    "domain_numbers",
    "extender_failures",
    "fits_without",
    "gpu_demand",
    "no_transport",
    "per_node",
    "read_configuration",
    "replaced_score_warnings",
    "scheduler_config",
    "scheduler_warnings",
    "watched_by",
    "watched_resources",
    "with_plugin",
    "with_release",
    "without_node",
    "work_of_rank",
    "work_of_score",
]
