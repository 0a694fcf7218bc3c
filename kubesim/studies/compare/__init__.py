"""Run one workload on several variants of a cluster's configuration, and compare their metrics."""

from functools import partial

from kubesim._moved import forward

# For backward compatibility, the names of the module ``run`` can also be imported from this package.
__getattr__ = partial(forward, "kubesim.studies.compare.run")
