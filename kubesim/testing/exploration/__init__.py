"""``explore``: test a Kubernetes controller by running a test function, the *scenario*, again and again with different faults.

``explorer.py`` is the entry point, and ``kubesim.testing.search`` chooses the runs. ``run.py`` makes one run, and ``run_checker.py``
compares it with the run without faults. ``exemptions/table.py`` has the one comparison of states, and says which differences are no bugs.

A *variation* repeats the run without faults with another seed, start time and revision numbers. Whatever differs in a variation is
*generated*, such as a random name, a password or a time, and is left out of comparisons.
"""
