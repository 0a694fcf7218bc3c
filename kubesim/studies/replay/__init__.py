"""Replay a trace of jobs, either on the scheduler alone (direct mode) or in a whole simulated cluster (cluster mode).

``run.py`` has the entry point, ``replay``. A ``Player`` (``player.py``) submits each job's Pods when the job arrives. ``direct/`` and
``trace_player.py`` implement it for the two modes, and ``batch/`` has the queues that can hold jobs back.

To start quickly, a direct replay must not import the apiserver, the controllers or the kubelets, which are half of kubesim's modules. That
is why ``studies/`` imports them inside functions. tests/studies/test_imports.py checks this.
"""
