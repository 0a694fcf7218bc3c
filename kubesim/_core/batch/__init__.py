"""The compiled batch queue. ``kubesim.studies.replay.batch`` builds its inputs; the reference is tests/studies/textbook.py."""
