"""Parameter sweeps: call a function for every combination of parameter values and every seed, usually in parallel."""

from functools import partial

from kubesim._moved import forward

# The package's public names, such as ``sweep``, are looked up in ``run.py``, which is imported on first use.
__getattr__ = partial(forward, "kubesim.studies.sweep.run")
