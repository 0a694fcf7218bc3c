"""Replay a trace of jobs, either on the scheduler alone (direct mode) or in a whole simulated cluster (cluster mode).

A direct replay imports no cluster. The apiserver, the kinds, controllers, kubelets and dumps are half of all modules, so ``studies/`` and
``cluster/config.py`` import them where they are used. A cluster imports each kind, CEL and the faults at first use. Tests keep it so.
"""
