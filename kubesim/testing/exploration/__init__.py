"""The search behind ``explore``.

The *scenario* is the user's test function, and a *step* is one of its ``run_*`` calls. The *reference* is its run without faults. A
*variation* repeats that with another seed, start time and revision numbers, which reveals the values that a controller generates. A *plan*
lists the faults of one run. An *oracle* is a named check, and a *finding* is its failure.
"""
