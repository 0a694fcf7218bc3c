"""The invariants of the built-in controllers, as checks of the stored objects. ``../README.md`` lists them.

The checks follow Kubernetes' documentation, and import nothing from the controllers. Each module registers those of some kinds with the
decorators of ``../contract.py``, and each check's docstring states its rule. ``../final_checks.py`` runs them on an idle cluster. Only
kubesim's own tests run those of the writes, in ``tests/property/controllers/write_checks.py``. These two files also know when a controller
is exempt, as while its cache lags, so that a check only states the rule.

Importing this package registers all checks, which is the purpose of the imports below.
"""

from kubesim.testing.invariants.controllers import (  # noqa: F401
    autoscalers,
    budgets,
    certificates,
    cron_jobs,
    daemon_sets,
    deployments,
    drivers,
    job_outcomes,
    jobs,
    namespaces,
    nodes,
    owners,
    replica_sets,
    revisions,
    services,
    snapshots,
    stateful_sets,
    volumes,
)
