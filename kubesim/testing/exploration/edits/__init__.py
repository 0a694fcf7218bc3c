"""Checks that an operator applies edits: "create A, then change it to B" has to end as "create B" does in a new cluster.

``samples.py`` finds the samples, ``drawing.py`` draws edits from their schemas, ``comparison.py`` makes the runs for one edit,
``results.py`` decides which show a bug, and ``checker.py`` offers all edits to the search. No fault is injected.

The search also varies the history of each object of the scenario: ``histories.py`` lists the histories, and ``history_comparison.py``
checks each in a run of ``history_run.py``.
"""
