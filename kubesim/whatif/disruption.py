"""The steps that the questions ``drain`` and ``outage`` share, before and after they take nodes away.

1. ``Disruption(...)`` applies the user's manifests, and starts to track the workloads.
2. The caller drains some nodes, or lets them fail.
3. ``advice`` says what to change in each workload that was harmed, with the same hints as the command ``preflight``.
4. ``add_installation`` adds to the answer what had already gone wrong in step 1.

A *finding* is one thing that goes wrong, and ``Advice`` is a finding with the field to change. ``note_values`` fills in that field's
present value. A ``Comparison`` follows the readiness of the workloads from the time of its creation.
"""

from collections.abc import Collection
from copy import deepcopy

from kubesim.whatif.answer import Answer
from kubesim.whatif.comparison import Comparison
from kubesim.whatif.demand import workload_key
from kubesim.whatif.findings import marked
from kubesim.whatif.impact import ImpactTracker
from kubesim.whatif.inputs import Inputs
from kubesim.whatif.outsiders import Outsiders
from kubesim.whatif.policies import DumpedPolicies
from kubesim.whatif.preflights.advice import APPLY, Advice, merged, note_values
from kubesim.whatif.preflights.adviser import Adviser
from kubesim.whatif.preflights.budgets import Budgets
from kubesim.whatif.preflights.installation import Installation
from kubesim.whatif.preflights.job_pods import job_pods
from kubesim.whatif.preflights.target_version import split_removed


class Disruption:
    """A cluster that is prepared for losing nodes. It changes ``inputs.cluster``, which must be a copy of the user's.

    Each scenario, such as the loss of one zone, then runs in a forked process, and so starts from the same state of this object.

    Args:
        inputs: The cluster and the manifests. The scheduler places their Pods, whereas ``preflight`` looks for the worst placement.
        trust: The names of the webhooks and admission policies that the user vouches for.

    Attributes:
        tracker: Records how the workloads, Services and PodDisruptionBudgets fare from now on.
        outsiders: Notes the webhooks, policies and operators that are not simulated, but could change the answer.
        adviser: Finds the field to change for each harmed workload.
    """

    def __init__(self, inputs: Inputs, trust: Collection[str]) -> None:
        cluster = inputs.cluster
        self.cluster = cluster

        # An object whose API version Kubernetes has removed cannot be applied, and becomes a finding.
        manifest, self._apply_findings = split_removed(cluster, inputs.manifest)
        policies = DumpedPolicies(cluster, manifest, trust)
        installation = Installation(cluster, manifest)
        if manifest.items or installation.dropped:
            self._apply_findings += installation.apply(Comparison(cluster))
        self._manifest_objects = {workload_key(item.object): item.object for item in inputs.manifest.items}
        self._warnings = installation.warnings
        cluster.warnings += inputs.manifest.warnings

        # Tracking starts only now, so that the installed workloads are the baseline.
        self.tracker = ImpactTracker(cluster)
        self.outsiders = Outsiders(cluster, policies, trust, installation.webhooks)
        # PodDisruptionBudgets may select the Pods of Jobs too. Without ``objects``, no future Pod is predicted, and the timeout is
        # unused.
        existing_job_pods = job_pods(cluster, objects=(), timeout_ns=0)
        budgets = Budgets(cluster, existing_job_pods)
        # No workload is ``packed``, that is, given its worst placement. ``minimums`` has the autoscalers' minimum replicas.
        self.adviser = Adviser(cluster, self.tracker.comparison, self.outsiders, budgets, packed=(), minimums=installation.minimums)

    def advice(self, step: str) -> list[Advice]:
        """Return what to change for each workload that has been harmed so far.

        ``step`` labels the findings. It is "outage", or "upgrade" for a drain, since ``preflight`` drains nodes to upgrade them.
        """
        self.adviser.note_unavailable(step, self.tracker.comparison.result())
        note_values(self.adviser.findings, self.cluster, given={})
        return self.adviser.findings

    def add_installation(self, answer: Answer, advice: list[Advice]) -> None:
        """Add what went wrong when the manifests were applied to both ``answer`` and ``advice``, in place.

        Otherwise a drain would look safe only because a workload's Pods never ran.
        """
        note_values(self._apply_findings, self.cluster, self._manifest_objects)
        for finding in self._apply_findings:
            finding.message = f"already when the manifests are applied, {finding.message}"
        # ``marked`` sorts the worst first. With ``strict``, it marks each finding as harmful, even if the harm does not last.
        harmful = marked(self._apply_findings, strict=True, step=APPLY)
        answer.findings[:0] = harmful
        # Merging edits the findings, so it gets copies of those that the answer now holds.
        advice[:] = merged([*deepcopy(self._apply_findings), *advice])
        answer.warnings += self._warnings
