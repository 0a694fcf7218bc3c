"""Find out which webhooks, admission policies and operators of a dumped cluster could change the outcome of a simulation.

These *outsiders* are programs and rules that the simulation cannot run. An *admitter* is a webhook or a policy. For each admitter, a
stand-in webhook with the same matching rules is registered, so that the apiserver reveals which requests it would have seen. The stand-in
admits every request. Only if the real webhook's Service has no ready Pod does it fail, and the apiserver then applies its
``failurePolicy``.

The dump is evidence of what an admitter lets pass. The cluster's everyday requests are taken to pass. So are the Pods of a workload if one
of its dumped Pods is younger than the admitter, which must have admitted that one. The dump shows nothing about evictions. If an admitter
sees a request without such evidence, it becomes a *condition* of the answer (``Answer.unchecked``), unless the user vouches for it with
``--trust``.

An *operator* is here a controller that is not simulated, such as that of a custom resource. Its deleted Pods are replaced by copies, and
``Snapshot.replaced_owners`` has the uids of their owners. An operator becomes a condition once the answer depends on what it would do.
"""

from collections.abc import Collection, Iterable, Sequence

from kubesim.api.errors import ApiError
from kubesim.api.meta import controller_of, namespace_of, owner_references_of
from kubesim.apiserver.dynamic.dispatcher import VALIDATING_HOOKS
from kubesim.apiserver.requests import Request, create
from kubesim.cluster.cluster import USER, Cluster
from kubesim.cluster.draining import BUDGETS
from kubesim.observe.listener import WriteListener
from kubesim.observe.replicas import WORKLOAD_KINDS, Key
from kubesim.snapshot.model import UNREAD, Snapshot, list_briefly
from kubesim.snapshot.owners import creation_time
from kubesim.snapshot.start_ups import workload_key
from kubesim.types import Object
from kubesim.whatif.admitters import Admitter, policies_of, webhooks_of
from kubesim.whatif.images import failing_images
from kubesim.whatif.policies import DumpedPolicies


class Outsiders:
    """Registers the stand-ins in a cluster, and collects the conditions that arise from then on.

    ``evaluated`` checks the manifests against some policies, so their Pods need no evidence for those. ``trust`` names the webhooks and
    policies that the user vouches for. ``from_manifests`` has further webhook configurations, which are treated like those of the dump.

    Attributes:
        exist: Whether there is any webhook, policy or operator.
        unchecked: The conditions of the answer: each webhook, policy or operator, with a sentence about what it might do.
        configurations: The ``Kind/name`` of the configuration of each webhook, by the webhook's name.
    """

    def __init__(
        self, cluster: Cluster, evaluated: DumpedPolicies, trust: str | Collection[str] = (), from_manifests: Sequence[Object] = ()
    ) -> None:
        self._cluster = cluster
        self._evaluated = evaluated
        self._snapshot = cluster.config.snapshot or Snapshot("")
        self._trusted = {trust} if isinstance(trust, str) else set(trust)
        self._failed_evictions: dict[str, Admitter] = {}  # the webhook that failed each Pod's eviction, by the Pod's key
        self.with_new_pods: set[str] = set()  # the names of the admitters that matched a Pod of a workload that the dump lacks
        sources = [*self._snapshot.external_admission, *from_manifests]
        webhooks = list(webhooks_of(sources))
        self._webhooks = webhooks
        self._webhook_services = {each.service for each in webhooks}
        self.exist = bool(sources or self._snapshot.replaced_owners)
        self.unchecked = evaluated.unchecked  # both add to it
        self.configurations = {each.hook.get("name", ""): f"{each.source['kind']}/{each.object_name}" for each in webhooks}
        # The loader of the dump begins a warning with ``UNREAD`` if it could not read something that may matter.
        if any(text.startswith(UNREAD) for text in self._snapshot.warnings):
            self.unchecked["objects that kubesim cannot read"] = "the scheduler or a controller may depend on them"
        self._register_all(webhooks, list(policies_of(sources, self._snapshot)))
        self._images = failing_images(cluster)
        if self._snapshot.replaced_owners or self._images:
            cluster.apiserver.audit.append(WriteListener(self._on_pod_write, "pods"))
        _tie_autoscaler_to_its_pods(cluster)

    @property
    def warnings(self) -> list[str]:
        """A warning about the admitters that have not seen the Pods of the manifests, if there are any."""
        names = list_briefly(sorted(self.with_new_pods))
        return [f"the Pods of new workloads are taken to be admitted by {names}"] if names else []

    def down_webhooks(self) -> set[str]:
        """Return the names of the webhooks that fail requests now, because their Service has no ready Pod."""
        return {each.name for each in self._webhooks if each.hook.get("failurePolicy") != "Ignore" and self._is_down(each)}

    def serves_webhook(self, pods: Iterable[Object]) -> bool:
        """Whether the Service of a webhook selects any of these Pods."""
        groups = (key for pod in pods for key in self._cluster._replicas.selecting(pod))
        return bool(self._webhook_services) and not self._webhook_services.isdisjoint(groups)

    def blocking(self, pod: str) -> Admitter | None:
        """Return the webhook that has failed the eviction of a Pod and is still down."""
        webhook = self._failed_evictions.get(pod)
        return webhook if webhook and self._is_down(webhook) else None

    def note_blocked(self, pod: Object, budgets: Iterable[str]) -> None:
        """If an operator owns a Pod that cannot be evicted, or one of the PodDisruptionBudgets that block it, make that a condition.

        Operators often lift their budgets once a node is cordoned, so the real drain might succeed.
        """
        for key in budgets:
            budget = self._cluster.apiserver.peek(BUDGETS, *key.split("/")) or {"metadata": {}}
            references = [*owner_references_of(budget), *owner_references_of(pod)]
            custom_owners = [each for each in references if each["kind"] not in (*WORKLOAD_KINDS, "Job")]
            if custom_owners:
                effect = f"it is not simulated, and may lift the budget {key} once the node is cordoned"
                self.unchecked[_operator_name(custom_owners[0], pod)] = effect

    # Registration

    def _register_all(self, webhooks: list[Admitter], policies: list[Admitter]) -> None:
        self._check_trust(webhooks + policies)
        for policy in policies:
            if not policy.constraints:
                self._add_condition(policy, "the dump has its binding, but not its rules")
        for number, admitter in enumerate(webhooks + policies):
            self._register(f"dumped-{number}.kubesim.dev", admitter)

    def _check_trust(self, admitters: list[Admitter]) -> None:
        """Raise ValueError if the user vouches for a name that no admitter has."""
        unknown = self._trusted.difference(*(each.trust_names for each in admitters))
        if unknown:
            names = ", ".join(sorted({each.object_name for each in admitters})) or "none"
            raise ValueError(f"trust names {min(unknown)!r}; expected a webhook or policy of the dump, which has {names}")

    def _register(self, address: str, admitter: Admitter) -> None:
        """Create the stand-in of an admitter, and answer its calls."""
        review = self._review_as_policy if admitter.kind == "policy" else self._review_as_webhook

        def respond(document: Object) -> Object:
            review(admitter, document["request"])
            return {**document, "request": None, "response": {"uid": document["request"]["uid"], "allowed": True}}

        try:
            self._cluster.parts.send(create(VALIDATING_HOOKS, "", admitter.stand_in(address)))
            self._cluster.webhooks.register(f"https://{address}/", respond)
        except ApiError as error:
            self._add_condition(admitter, f"its rules cannot be read: {error.message}")

    # Requests, each of which is the field ``request`` of an AdmissionReview

    def _is_down(self, webhook: Admitter) -> bool:
        """Whether a webhook's Service has no ready Pod. A Service that the dump lacks, or that has no selector, counts as up."""
        # A ``group`` has the running counts of the desired and the ready Pods of one Service or workload. For a Service,
        # ``desired`` is 1, or 0 once it is deleted.
        group = self._cluster._replicas.groups.get(webhook.service)
        return group is not None and group.desired > 0 and group.ready == 0

    def _review_as_webhook(self, webhook: Admitter, request: Object) -> None:
        """Note a request, or fail it if the webhook is down."""
        # The what-if analysis itself cordons, adds and removes nodes. These requests are its premise, so they always succeed.
        is_premise = request["userInfo"]["username"] == USER and request["resource"]["resource"] == "nodes"
        if is_premise or not self._is_down(webhook):
            self._note(webhook, request)
            return
        # Remember the webhook for ``blocking``. With the failurePolicy Ignore, the eviction succeeds despite the error below.
        if request.get("subResource") == "eviction" and webhook.hook.get("failurePolicy") != "Ignore":
            self._failed_evictions[f"{request['namespace']}/{request['name']}"] = webhook
            self.unchecked[webhook.name] = "it failed evictions while its Service had no ready Pod, and kubectl would not retry them"
        _, _, service = webhook.service
        raise ApiError(503, "ServiceUnavailable", f'no endpoints available for service "{service}"')

    def _review_as_policy(self, policy: Admitter, request: Object) -> None:
        if not _creates_or_evicts_pod(request) or not policy.policy_matches(self._cluster, request):
            return
        if request.get("subResource") or not self._evaluated.checks(self._cluster, policy.source, request["object"]):
            self._note(policy, request)

    def _note(self, admitter: Admitter, request: Object) -> None:
        """Note a request that an admitter would have seen. Only evictions and new Pods can become conditions."""
        if not _creates_or_evicts_pod(request) or admitter.trust_names & self._trusted:
            return
        if request.get("subResource") == "eviction":
            self._add_condition(admitter, f"it may refuse a request to create pods/eviction; {admitter.how_to_trust}")
        else:
            self._note_new_pod(admitter, request["object"])

    def _note_new_pod(self, admitter: Admitter, pod: Object) -> None:
        """Add a condition if the admitter has never seen a Pod of this workload. A workload that the dump lacks gives just a warning."""
        workload = workload_key(pod)  # (namespace, kind, name)
        last_created = self._snapshot.derived(_last_creations).get(workload)  # ``derived`` calls the function once, and caches it
        if last_created is None:
            self.with_new_pods.add(admitter.name)
        elif last_created <= (admitter.source["metadata"].get("creationTimestamp") or ""):
            effect = f"it is no older than the Pods of {'/'.join(workload)}, and may refuse or change their replacements"
            self._add_condition(admitter, f"{effect}; {admitter.how_to_trust}")

    def _add_condition(self, admitter: Admitter, effect: str) -> None:
        if not admitter.trust_names & self._trusted:
            self.unchecked.setdefault(admitter.name, effect)

    # Operators and registries

    def _on_pod_write(self, time_ns: int, request: Request, pod: Object, revision: int) -> None:
        """Make an operator a condition as soon as one of its Pods is replaced by a copy, and a doubtful image once a Pod needs it."""
        if request.verb != "create" or request.subresource:
            return
        self.unchecked |= self._images.doubts(pod)
        owner = controller_of(pod)
        if owner is not None and owner["uid"] in self._snapshot.replaced_owners:
            self.unchecked.setdefault(_operator_name(owner, pod), "it is not simulated, and its deleted Pods were replaced by copies")


def _tie_autoscaler_to_its_pods(cluster: Cluster) -> None:
    """Let a simulated node autoscaler launch nodes only while its own Deployment, if the cluster has one, has a ready Pod."""
    autoscaler = cluster.autoscaler
    if autoscaler is None or not autoscaler.adds_nodes:
        return
    groups = cluster._replicas.groups
    # The Pod counts of the autoscaler's own Deployments, which are recognised by their names.
    deployments = [group for (_, kind, name), group in groups.items() if kind == "Deployment" and name.endswith(autoscaler.name)]

    def on_change(pod: Object, serves: bool) -> None:
        """React when one of the autoscaler's Pods becomes ready (``serves``) or stops being so."""
        autoscaler.adds_nodes = any(group.ready for group in deployments)
        # An autoscaler that is back treats the waiting Pods as if they had just become unschedulable.
        autoscaler.wake(has_new_pod=serves)

    for group in deployments:
        group.listeners += (on_change,)


def _creates_or_evicts_pod(request: Object) -> bool:
    is_pod_create = request["resource"]["resource"] == "pods" and request["operation"] == "CREATE"
    return is_pod_create and request.get("subResource", "") in ("", "eviction")


def _last_creations(snapshot: Snapshot) -> dict[Key, str]:
    """Return the creation time of the newest dumped Pod of each workload."""
    pods = sorted(snapshot.all("pods"), key=creation_time)
    return {workload_key(pod): creation_time(pod) for pod in pods}


def _operator_name(owner: Object, pod: Object) -> str:
    return f"controller of {owner['kind']} {namespace_of(pod)}/{owner['name']}"
