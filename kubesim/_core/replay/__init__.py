"""The compiled parts of a replay, which runs the jobs of a workload trace through the scheduler.

A replay runs in *cluster mode*, in a whole simulated cluster, or in *direct mode*, with only the scheduler and a virtual clock. Both modes
use ``feed``, which creates the Pods, and ``progress``, which records the work that each job has done and decides when its Pods exit. Direct
mode adds ``store``, ``watch`` and ``kubelets``, which stand in for those components of a cluster with the same delays and the same order of
events. If the nodes change, ``node_api`` does so for the Nodes and the controllers' work queues.

The *kernel* is the simulation's event loop. ``steps`` defines the events of these modules, and runs most of them without the kernel.
A *row* is a node's index in the scheduler's node table. A *unit* is what starts and restarts as a whole: a gang, or one Pod of any other
job. It is identified by the index of its first Pod.
"""
