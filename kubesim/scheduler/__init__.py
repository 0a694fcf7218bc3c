"""kube-scheduler as a library (``SchedulingEngine``) and in a cluster (``Scheduler``)."""

from kubesim.scheduler.contract import SKIP, UNSIGNABLE, Normalization, Plugin, Prepared, Rejection, Scope
from kubesim.scheduler.engine import Decision, SchedulingEngine
from kubesim.scheduler.explanation import Explanation
from kubesim.scheduler.node_table import NodeTable
from kubesim.scheduler.pod_facts import PodInfo
from kubesim.scheduler.profile import PluginConfig, Profile, SchedulerConfig
from kubesim.scheduler.scalar_plugin import NodeView, ScalarPlugin
from kubesim.scheduler.scheduler import Scheduler
from kubesim.scheduler.settings import scheduler_config

__all__ = [
    "SKIP",
    "UNSIGNABLE",
    "Decision",
    "Explanation",
    "NodeTable",
    "NodeView",
    "Normalization",
    "Plugin",
    "PluginConfig",
    "PodInfo",
    "Prepared",
    "Profile",
    "Rejection",
    "ScalarPlugin",
    "Scheduler",
    "SchedulerConfig",
    "SchedulingEngine",
    "Scope",
    "scheduler_config",
]
