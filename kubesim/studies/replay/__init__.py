"""Replay a trace of jobs, either on the scheduler alone (direct mode) or in a whole simulated cluster (cluster mode).

``run.py`` has the entry point, ``replay``, and ``start.py`` chooses the mode and the loop. A ``Player`` (``player.py``) submits each job's
Pods when the job arrives. ``direct/`` and ``trace_player.py`` implement it for the two modes, and ``batch/`` has the queues that can hold
jobs back.

A *unit* is a gang, or one Pod of any other job. It is identified by the index of its first Pod in the trace.

To start quickly, a direct replay must not import the apiserver, the controllers or the kubelets, which are half of kubesim's modules. That
is why ``studies/`` imports them inside functions. tests/studies/test_imports.py checks this.

Building a scheduler takes longer than a short replay, so consecutive replays share their setup:

- ``studies/replay/reuse.py:Setup`` caches the configuration that is derived from a replay's options.
- ``studies/replay/direct/fixed_nodes.py:FixedNodes`` keeps the scheduling engine, with its nodes, for the next replay.
- ``studies/replay/run_factory.py:RunFactory`` keeps the setups for replays that the user steps through and resets, as in a Gymnasium
  environment. Single and vector environments both step a ``_core/replay/episodes.pyx:Episode``.

So state that you add to the scheduler could leak into the next replay. Either reset it in ``EngineReuse.restart``, or make it a cache
that updates itself from the node table's logs of changes. A property test compares reused engines with fresh ones.
"""
