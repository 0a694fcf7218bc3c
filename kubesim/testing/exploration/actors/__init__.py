"""The faults of ``explore`` in which another actor makes a write that lasts: it deletes or edits a child, or marks an object as its own.

Such a write rightly changes the outcome, so the scenario's assertions no longer hold. ``disturbed_run.py`` therefore plays the scenario up
to the step of the fault, and repeats its recorded writes from there. ``children.py`` and ``marks.py`` make the actor's writes, and
``checker.py`` judges all these runs alike.
"""
