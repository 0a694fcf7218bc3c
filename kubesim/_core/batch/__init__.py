"""The compiled batch queue, which holds the jobs of a replayed trace and decides when each is released to the scheduler.

It has one rule. **A decision reads only the present: the jobs that run or wait, the open nodes, what the filters answer, and the kept
reservations. A flag, or a fact about the whole trace, may select a shortcut, but never a result.** The properties in tests/property/queues
check that.

Jobs and Pods are identified by their index in the trace, and a node by its *row* in the scheduler's node table. These terms recur:

- A *gang* is a job whose Pods must start together.
- A *unit* is what starts at once: a whole gang, or one Pod of any other job. It is identified by its first Pod, which is also its largest.
- A *partition* is the nodes that a group of jobs may use, such as a pool that they select.
- A *decision* is one pass over the queue, which starts or suspends some units. A unit that does not fit in it is blocked.
- A *check* is a dry run of the scheduler that only confirms what comparing resource amounts has found. A job that fails one is *refused*.
- A *trial* is a dry run that decides whether a unit fits: for a refused job, or for a gang of unequal Pods.

The suffix of an array names its axes: J jobs, P Pods, N nodes, R resources, and Q the jobs of one decision. ENDLESS is the time "never".

This folder has the dispatcher, the jobs, the quotas and the strategy that goes through them in order. ``nodes/``, ``orders/``,
``reservations/`` and ``suspension/`` have the other parts.

``Jobs`` has the state of each unit, and ``NodeResources`` what is free on each node. All parts read these two, and only the ``Dispatcher``
changes them. It asks a ``Strategy`` what to do next, and carries that out. Wherever the Pods of a gang differ in size, packing.pxi finds
their nodes. For a job with a ``topology``, ``Domains`` counts the room by rack.

An ``Order`` yields the waiting jobs to the strategy; order.pyx lists the kinds. ``Ranking`` calls a user's rank function, and
``FairShares`` keeps the keys of "drf" and "fairshare". If jobs are submitted during the run, ``JobIntake`` tells all parts of each.

For backfilling, a ``Forecast`` predicts what will be free. EASY books one reservation in it (backfill.pyx), and the quota of each owner's
first job (owner_heads.pyx). conservative.pyx keeps a reservation for each unit. ``NodeModel`` counts slots while the jobs are alike,
and ``FinalRoom`` tells which units can never start.

Indexes spare a decision most nodes: ``TimelineSearch`` and ``DomainSearch`` stand in for the searches of ``Timeline``, and ``SparsePlan``
for ``Plan``. ``BlockedJobs`` spares that plan most waiting jobs. They serve both loops of a replay. The search without any of them is their
reference in tests/property/studies/test_queue_indexes.py and tests/property/queues/test_topologies.py.

``kubesim.studies.replay.batch`` builds its inputs. The reference implementation is tests/studies/textbook.py, and
tests/property/test_queue_guarantees.py checks what the queues promise.
"""
