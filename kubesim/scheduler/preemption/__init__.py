"""The scheduler's preemption: finding a node on which evicting Pods of lower priority would let a pending Pod fit."""

from functools import partial

from kubesim._moved import forward

# This package used to be a single module. Its names, now in ``candidates``, can still be imported from here.
__getattr__ = partial(forward, "kubesim.scheduler.preemption.candidates")
