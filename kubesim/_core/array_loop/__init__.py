"""The *array loop*: a common direct replay, run on C structs and typed arrays, without the GIL.

A *direct replay* runs a trace of jobs through the scheduler, without an apiserver or controllers.

The *general loop* gives each Pod several Python objects, and passes it through the modules that a cluster uses too. This loop does the
same work for the runs that ``studies/replay/arrays/coverage.py`` names, and writes the same log. The general loop is its reference:
tests/property/test_array_loop.py compares the two, and README.md lists what must be changed in both.

The life of one Pod
-------------------

A job of one Pod arrives at 5 s, and runs for 60 s. The watch has a latency of 1 ms, so the Pod has events at six distinct times:

========  ==================================================================================================================
5 s       ``Feed.admit_arrivals`` calls ``Store.create``, which takes a ``Unit`` record, and adds an attempt to the ``Log``.
          The ``Watch`` puts the write CREATED in transit.
5.001 s   ``Scheduler.on_created`` adds the unit to the ``Queue``, and wakes the scheduler. ``Scheduler.attempt`` gets a row
          from the ``Chooser``, and ``Nodes.occupy`` takes the room there. ``Store.write_binding`` publishes BOUND.
5.002 s   ``Kubelets.start`` sets an ``Exit`` for 65.002 s. At the end of the instant, ``Store.mark_running`` publishes STARTED.
5.003 s   ``Scheduler.on_started`` notes the start time, by which preemption orders victims.
65.002 s  ``Kubelets.exit_next`` reports COMPLETED, and ``Store.end`` publishes ENDED. ``Feed.on_end`` counts the job as ended.
65.003 s  ``Scheduler.on_ended`` frees the room, and requeues the waiting Pods. ``Store.free_unit`` takes the record back.
========  ==================================================================================================================

If no row had room at 5.001 s, ``diagnose`` would count the reasons, and ``VictimSearch`` would look for Pods to evict. The Pod would then
wait in the ``Queue`` until the scheduler sees another Pod end.

Shortcuts
---------

The general loop has none of these, so that it can check them:

- ``isolated_events.pxi``: if no other event falls between them, the events above take three calls, without the list of events.
- ``arrival_order.pxi``: ``queue="fifo"`` needs no batch queue for single Pods of one priority.
- ``scores.pxi`` keeps its query from one Pod to the next.
- ``score_index.pyx``, a module of its own: on a large cluster, only the nodes that can win are scored. ``bucket_arrays.pxd`` sorts them.

The files
---------

Each class owns its state, and ``ArrayLoop`` only connects them. ``loop.pyx`` includes the other files, so that the compiler can inline
across them. Read them in this order:

=======================  ======================================================================================================
``records.pxi``          What the loop knows of a Pod, and the ``Plan`` that all runs on the same nodes share
``events.pxi``           The order of events, and the move to the next instant; ``instant.pxi`` has the clock
``feed.pxi``             Arrivals, new attempts, and the ends of jobs; ``trace.pxi`` reads the arrays of the jobs
``cancelling.pxi``       The jobs whose ``cancel_after`` has passed
``store.pxi``            The writes to Pods; ``log.pxi`` records them, and ``watch.pxi`` delays them
``kubelets.pxi``         Starts and exits; ``progress.pxi`` adds checkpoints, restart costs and suspensions
``cycle.pxi``            The scheduler: bind, reject, or pause for the user's choice
``gang_cycle.pxi``       The same for gangs; ``gang_trial.pxi`` lets their Pods preempt
``queue.pxi``            The scheduling queue; ``cohorts.pxi`` and ``gangs.pxi`` find the units that are worth retrying
``choice.pxi``           The choice of a node; ``scores.pxi`` feeds the scheduler's kernels
``placing.pxi``          The nodes of a gang, and the trials of a batch queue; ``segments.pxi`` obeys a topology
``diagnosis.pxi``        Why a Pod fits nowhere; ``preemption.pxi`` chooses its victims
``nodes.pxi``            What each node has free; ``devices.pxi`` has its single GPUs
``capacity_tables.pxi``  The free capacity for each priority, which it computes from the Pods in ``residents.pxi``
``batch.pxi``            The calls to a batch queue, which runs with the GIL
``faults.pxi``           What node faults, and the controllers that react to them, read and change
``open_run.pxi``         An open run, to which jobs are added as it runs; ``submit.pxi`` has the methods that its user calls
``containers.pxi``       Lists and heaps; ``memory.pxi`` allocates, and ``checks.pxi`` has the checked build's ``require``
=======================  ======================================================================================================

Terms
-----

- A *unit* is what starts as a whole: a gang, or one Pod of any other job. An *attempt* is one life of it, from its creation to its end.
- A *member* is the record of one Pod of a gang. Only a run with shared GPUs, several priorities or faults has them.
- A *shape* is all that decides where a Pod fits: its requests, its priority, and its *mask*, the nodes that its selectors allow.
- A *priority level* is the position of a priority among those of the trace, with 0 for the lowest.
- A *row* is a node's index in the node table, and a *block* is 64 rows. A set of rows has one bit per row, so one word per block.
- The *room* of a row is its free capacity. For each priority level, a capacity table has the room now, and another that after preemption.
- A *cohort* is a list of unschedulable units that wait together. The *screen* picks those of them that are worth retrying.
- An *instant* is one value of the virtual clock. Times are nanoseconds since the start of the trace.

The suffix of an array's name gives its dimensions: J jobs, P Pods, T templates, N rows, B blocks, M masks, G GPUs, R the trace's
resources, and C the *columns*, which are these resources and then the number of Pods.

A function that returns ``int`` returns 0, or -1 for a Python exception.
"""
