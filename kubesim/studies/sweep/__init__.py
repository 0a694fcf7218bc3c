"""Call a function for every point of a grid and every seed."""

from functools import partial

from kubesim._moved import forward

__getattr__ = partial(forward, "kubesim.studies.sweep.run")
