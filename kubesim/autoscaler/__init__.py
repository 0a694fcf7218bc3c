"""Node autoscalers: models of Cluster Autoscaler (``ca``) and Karpenter (``karpenter``) over one simulated cloud.

A *row* is a node's index in the scheduler's node table, and the *kernel* is the simulation's event loop.

An autoscaler has its own copy of the cluster's state. ``autoscaler/view.py:View`` is a scheduling engine that a watch keeps up to date, and
a ``Trial`` moves Pods in it and undoes the moves. Making a decision has no side effects; ``Fleet`` acts through an ``Environment``, which
is the apiserver or a direct replay. Timers fire on ticks of 100 ms, so both give the same run, and are set only when something changed or
is due. Each of Karpenter's offerings is a placeholder node in the view, so the scheduler's filters say which of them a Pod allows. The
decisions are Python. The work for each Pod, the passes over all nodes and the first fit that rules out most of Karpenter's trials are
compiled (``_core/autoscaler/``).

The autoscalers keep upstream's randomness and its blind spots, because both cost money. Where upstream iterates over a Go map, a model
draws from ``autoscaler/base.py:Autoscaler.decision_stream``, which depends only on the seed and the time, so calling ``explain`` changes no
decision. Karpenter's view has no spread or Pod affinity filter: ``autoscaler/karpenter/topology.py:Topology`` counts domains by Karpenter's
rules, which differ from the scheduler's.
"""
