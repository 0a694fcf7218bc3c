"""The compiled batch queue, which holds the jobs of a replayed trace and decides when each is released to the scheduler.

``kubesim.studies.replay.batch`` builds its inputs. The reference implementation is tests/studies/textbook.py.
"""
