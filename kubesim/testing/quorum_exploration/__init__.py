"""``explore_quorum``: reruns a scenario on a ``Quorum`` with a fault at each request and watch event of its programs.

``run`` plays the scenario once, ``trial`` judges and shrinks a plan of faults, and ``explorer`` chooses the plans. The faults are those of
``Quorum.aim``. Plans, replay strings, violations and the verdict are those of ``explore``.

etcd's clients seldom converge as controllers do: they loop for ever, and race for locks. So the keys at the end are compared only if they
come to rest without faults, and never those with a lease. All other checks are the user's own.
"""
