"""kube-scheduler as a library (``SchedulingEngine``) and in a cluster (``Scheduler``)."""

from kubesim.scheduler.config.profile import PluginConfig, Profile, SchedulerConfig
from kubesim.scheduler.config.settings import scheduler_config
from kubesim.scheduler.engine import Decision, SchedulingEngine
from kubesim.scheduler.framework.contract import SKIP, UNSIGNABLE, Normalization, Plugin, Prepared, Rejection, Scope
from kubesim.scheduler.framework.scalar_plugin import NodeView, ScalarPlugin
from kubesim.scheduler.runtime.explanation import Explanation
from kubesim.scheduler.scheduler import Scheduler
from kubesim.scheduler.state.node_table import NodeTable
from kubesim.scheduler.state.pod_facts import PodInfo
from kubesim.scheduler.trial import Trial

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
    "Trial",
    "scheduler_config",
]
