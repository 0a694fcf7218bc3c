"""``explore_quorum``: test etcd clients by running a test function on a simulated etcd cluster again and again, with different faults.

``explorer.py`` is the entry point, and ``kubesim.testing.search`` chooses the runs. ``run.py`` makes one run, and ``run_checker.py``
compares it with the run without faults. The faults are those of ``Quorum.aim``, at each request and watch event of the clients.
"""
