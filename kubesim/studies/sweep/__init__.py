"""Parameter sweeps: call a function for every combination of parameter values and every seed, usually in parallel."""

from functools import partial

from kubesim._moved import forward

__getattr__ = partial(forward, "kubesim.studies.sweep.run")
