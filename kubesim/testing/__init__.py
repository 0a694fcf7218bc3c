"""Tools for testing controllers, operators and scheduler plugins.

pytest imports this package at every start, so a public name is imported when it is first used. Only the state machines and the
strategies need hypothesis.

A *quorum* is a simulated etcd cluster (``Quorum``), and the *kernel* is a simulation's event loop.
"""

from kubesim._lazy import lazy_exports

__getattr__, __dir__, __all__ = lazy_exports(
    __name__, extras=dict.fromkeys(("ClusterMachine", "QuorumMachine", "strategies"), "hypothesis")
)
