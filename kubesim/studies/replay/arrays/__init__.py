"""Direct replays on the array loop (``_core/array_loop/``): which runs it covers, its plan, and its ``Player``.

A *direct replay* runs a trace through the scheduler, without an apiserver. The *general loop* can handle any such run. The *array loop*
handles the common ones faster, on C arrays, and gives the same results.

``coverage.py`` and ``supported.py`` say what puts a run in the general loop, and ``loop_reason`` names the first such feature.

``coverage.py:coverage`` chooses the loop before the run, and no state is ever converted from one loop to the other. If a user reads
``SteppedReplay.table``, the run starts again in the general loop with the recorded choices.
"""
