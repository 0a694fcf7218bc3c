"""The checks at writes that a lagging cache may excuse in a ``StrictMachine``. In a ``CheckedMachine``, it excuses every check.

A check that is not listed must hold however late the events come. That is so if the write names the ``resourceVersion`` that the
controller has seen, if upstream first asks the apiserver, or if it remembers its own requests, as it does for attachments.
List a check only with a change by another client that upstream's controller can miss too.
"""

# By module of kubesim/testing/invariants/controllers and by function: the change that the controller may not have seen yet.
UNSEEN_CHANGES = {
    "autoscalers._scales_towards_the_target": "a Pod comes or goes",
    "autoscalers._scales_within_limits": "the autoscaler is edited; the write names only the resourceVersion of its target",
    "budgets._counts": "a Pod's readiness changes",
    "budgets._expects_the_scale_of_the_owners": "an owner is scaled",
    "cron_jobs._deletes_for_a_reason": "the policy or a history limit is edited",
    "cron_jobs._follows_its_policy": "the CronJob is suspended",
    "cron_jobs._starts_on_time": "the schedule is edited",
    "cron_jobs._uses_its_template": "the template is edited",
    "daemon_sets._counts": "a Pod's readiness changes",
    "daemon_sets._creates_only_missing_pods": "the node is tainted",
    "daemon_sets._deletes_for_a_reason": "another Pod becomes unavailable",
    "deployments._counts": "a ReplicaSet reports other counts",
    "deployments._creates_one_revision_for_a_template": "the Deployment is paused",
    "deployments._deletes_only_old_history": "the template is rolled back",
    "deployments._resizes_within_bounds": "the Deployment is scaled",
    "job_outcomes._ends_for_a_reason": "a Pod fails",
    "jobs._backs_off": "a Pod fails",
    "jobs._backs_off_for_each_index": "a Pod fails",
    "jobs._counts": "a Pod ends",
    "jobs._counts_each_pod_once": "an ended Pod loses its owner",
    "jobs._creates_only_missing_pods": "the Job is suspended",
    "jobs._deletes_only_surplus_pods": "the Job is resumed",
    "jobs._records_each_index": "a Pod ends",
    "jobs._releases_only_counted_pods": "a surplus Pod ends",
    "namespaces._recalculates_usage": "a Pod is created",
    "nodes._changes_nodes_for_a_reason": "the node is ready again",
    "nodes._collects_only_abandoned_pods": "the node loses its taint out-of-service",
    "nodes._evicts_only_when_due": "the node loses its taint",
    "nodes._leaves_the_outcome_of_ended_pods": "the Pod ends",
    "owners._adopts_and_releases_by_selector": "the orphan is deleted; the patch that adopts it names only its uid",
    "owners._creates_its_own": "the owner is deleted",
    "owners._deletes_its_own": "the Pod loses its owner reference",
    "owners._deletes_only_garbage": "the owner's foreground deletion ends; live_reads.py has the cases that no lag excuses",
    "owners._waits_for_dependents": "a dependent is created",
    "replica_sets._counts": "a Pod's readiness changes",
    "replica_sets._creates_only_missing_pods": "the owner is scaled down",
    "replica_sets._deletes_the_least_useful_pods": "a Pod becomes ready",
    "revisions._creates_one_revision_for_a_template": "an orphaned revision is adopted",
    "revisions._deletes_only_old_history": "the template is rolled back",
    "services._writes_true_addresses": "a Pod's readiness changes",
    "services._writes_true_endpoints": "a Pod's readiness changes",
    "stateful_sets._counts": "a Pod's readiness changes",
    "stateful_sets._creates_in_order": "a lower Pod becomes unavailable",
    "stateful_sets._deletes_in_order": "another Pod becomes unavailable",
    "stateful_sets._gives_an_identity": "the claim is deleted",
    "stateful_sets._hands_claims_over_before_scaling_down": "the retention policy is edited",
    "volumes._detaches_only_unused_volumes": "a Pod is bound to the node",
    "volumes._protects_claims_in_use": "a Pod is bound; unlike upstream's, our controller reads its cache, which is a minor deviation",
}


def name_of(check):
    module = check.function.__module__.rpartition(".")[2]
    return f"{module}.{check.function.__name__}"
