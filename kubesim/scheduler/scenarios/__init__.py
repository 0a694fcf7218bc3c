"""Run the scenarios of ``kubesim schedule``. A scenario describes a cluster and pending Pods, and its result lists every decision."""

from kubesim.scheduler.scenarios.checks import ignored_fields
from kubesim.scheduler.scenarios.run import run_scenario

__all__ = ["ignored_fields", "run_scenario"]
