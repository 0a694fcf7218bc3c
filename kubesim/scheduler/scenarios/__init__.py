"""Scenarios of ``kubesim schedule``: a cluster and Pods in, every decision out."""

from functools import partial

from kubesim._moved import forward

__getattr__ = partial(forward, "kubesim.scheduler.scenarios.run")
