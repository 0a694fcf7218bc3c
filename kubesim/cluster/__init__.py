"""``Cluster``: its configuration, the assembly of its components, and its methods. Its *kernel* is the simulation's event loop.

A cluster pays only for the resources that it uses. An informer is created when the first object of its resource appears. A controller that
lists that resource in ``activated_by`` starts only then. Tables that are equal in all clusters are shared. Property tests build thousands
of small clusters, in which most resources stay empty.

Periodic work is suspended while it changes nothing. ``etcd/simulated/idle.py:IdleSkipper`` stops the ticks of a quorum with equal logs, and
``cluster/plane/idle.py:IdlePlane`` the renewals, health checks and pings of an HA control plane. They resume just before a message is sent
or a fault is injected. They never look ahead, so splitting a run into several ``run_for`` calls does not change it. Each timer keeps its
phase. The quorum also advances its random streams and restores heartbeats in flight, so a property test can require exactly the same run as
without skipping.

``branch`` forks the process; ``fork`` replays the recorded calls; ``save`` writes objects. Closures and Cython types cannot be pickled.
``os.fork`` copies everything at a cost that does not depend on the history, but only a result comes back
(``forking/branching.py:Branching``). Replay gives a second cluster in the same process, but is tied to one version, so a saved file is
versioned data. A branch's seed restarts every random stream, and random times that are still in the future are drawn again.

Usage has one source, and readiness one counter. ``cluster/plane/usage.py:KubeletUsage`` adds a Pod's share of a demand to its kubelet's
curves, for the HPA, the metrics API and eviction. ``observe/replicas.py:Replicas`` counts the serving Pods for demand, results and what-if
questions. While only a demand changes, the HPA decides from the sums of its last evaluation and writes nothing, so a day costs little more
than its scalings.
"""
