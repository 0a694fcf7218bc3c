"""``explore``: test a Kubernetes controller by running a test function again and again with different faults.

``explorer.py`` is the entry point, and ``kubesim.testing.search`` chooses the runs. ``run.py`` makes one run, and ``run_checker.py``
compares it with the run without faults. ``exemptions/table.py`` has the one comparison of states, and says which differences are no bugs.

All modules use these terms:

- The *scenario* is the user's test function, and the *controllers* are the code under test. A *step* is one ``run_*`` call of the scenario.
  Steps are numbered from 0 in the code, and from 1 in messages.
- A *plan* is the faults (``Injection``) of one run. A *point* is a request or a watch event at which a fault can be injected.
- A ``State`` is the objects of a cluster at one moment, and a ``Trace`` the record of one run's requests and writes.
- The *reference* is the run without faults. A *variation* repeats it with another seed, start time and revision numbers. Whatever differs
  in a variation is *generated*, such as a random name, a password or a time.
- An *input* is an object that the scenario applies, and a *sample* an input that is a custom resource. Its *body* is what a user edits:
  all but its type, metadata and status. A *child* is an object that a controller makes for it.
- An *oracle* is a named check, and a ``Finding`` its failure. That becomes a ``Violation``, which fails the search, a *warning*, which does
  not, or a *doubt*, which makes the run inconclusive.
- *kopf* is a Python framework for operators. It calls the user's *handlers*, and sends requests of its own (``frameworks.py``).
"""
