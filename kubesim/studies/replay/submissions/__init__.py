"""A ``SteppedReplay`` with ``decisions=None``, which takes jobs while it runs. The run equals the ordinary replay of its trace.

The array loop replays an ``OpenTrace``, whose ``Layout`` has spare room for jobs. _core/array_loop/open_run.pxi fills that room as jobs
arrive, and explains the number, the index and the kind of a job. If a job goes beyond the layout, a new loop with a larger one starts the
run again. Each kind of room grows by a factor, so all these repetitions together take linear time.

- ``run.py`` has one run, and ``loops.py`` starts its loops.
- ``cells.py`` reads the values of a job, and ``names.py`` keeps the names distinct.
- ``templates.py`` and ``levels.py`` fit new priorities, shares of a GPU and selectors into a loop that is running.
- ``topologies.py`` refuses the jobs with a ``topology`` that the loop cannot run.
- ``jobs.py`` converts between a ``Trace`` and the table of submitted jobs.
"""
