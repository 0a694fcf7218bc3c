"""The compiled parts of a replay, which runs the jobs of a workload trace through the scheduler.

Both modes use ``feed``, which creates the Pods, and ``progress``, the one record of the work that each job has done. That record also
decides when a Pod ends. Direct mode adds ``store``, ``watch`` and ``kubelets``, which stand in for those components of a cluster with the
same delays and the same order of events.

All their events are typed ``steps``. A step that would be the kernel's next event anyway runs without passing through the kernel.
"""
