"""The compiled batch queue, which holds the jobs of a replayed trace and decides when each is released to the scheduler.

A *unit* is what starts at once: a whole gang, or one Pod of any other job. It is identified by its first Pod, which is also its largest.
A *decision* is one pass over the queue. A *trial* is a dry run of the scheduler, for a unit whose fit does not follow from amounts alone.

The ``Dispatcher`` alone changes ``Jobs`` and ``NodeResources``, the two records that all parts read. A ``Strategy`` answers it with
actions, and keeps whatever else a decision needs to itself.

``kubesim.studies.replay.batch`` builds its inputs. The reference implementation is tests/studies/textbook.py.
"""
