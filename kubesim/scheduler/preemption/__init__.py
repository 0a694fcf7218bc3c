"""Victim search and nominated Pods."""

from functools import partial

from kubesim._moved import forward

__getattr__ = partial(forward, "kubesim.scheduler.preemption.candidates")
