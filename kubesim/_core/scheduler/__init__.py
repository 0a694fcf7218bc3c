"""The compiled parts of the scheduler: its queue, its cache, and the filters and scores that run over all nodes.

They work on the node table (``NodeTable``), which stores each node as one row of numpy arrays. So a *row* is a node's index.

A Pod pays only for the rules that concern it. Every real cluster has Services, affinity terms and cached images. If their mere existence
turned a fast path off, no real cluster would use that path. So ``_core/scheduler/relations.pyx:RelationPlanner`` looks up the Services
and terms that select this Pod, and the nodes that have its images. All the others cost this Pod nothing.

A fast path only chooses the node. The compiled cycle, the Python cycle, the loop for identical Pods and a user's policy each return a
node or a ``Failure``. ``_core/scheduler/assumptions.pyx:Assumptions`` is the only code that assumes and reserves, and ``Outcomes`` the
only code that requeues, nominates and evicts. A ``Publisher`` turns outcomes into API requests, or into entries of a direct replay's log.
A *direct replay* runs a trace of jobs without an apiserver. Its compiled fast path, the *array loop*, is the one exception to this rule.

The filters that count other Pods share one rule. Host ports, attach limits, topology spread and Pod affinity all limit the matching Pods
on a node or in its domain. Each is a ``_core/scheduler/limits.pyx:Limit``, which answers one question: would this node pass if these Pods
were removed and those were added? Preemption asks that about its victims, and the filters ask it about nominated Pods, so neither has to
change the node table. The reference implementation does change the table, and runs the numpy plugins on it.
"""
