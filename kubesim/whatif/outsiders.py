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

from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from functools import partial
from typing import NamedTuple

from kubesim.api.documents import value_at
from kubesim.api.errors import ApiError
from kubesim.api.meta import controller_of, name_of, namespace_of, without_field
from kubesim.apiserver.dynamic.dispatcher import GROUP, VALIDATING_HOOKS
from kubesim.apiserver.dynamic.matching import matched_version
from kubesim.apiserver.dynamic.operation import Operation
from kubesim.apiserver.requests import Request, create
from kubesim.cluster.cluster import USER, Cluster
from kubesim.cluster.draining import BUDGETS
from kubesim.observe.listener import WriteListener
from kubesim.observe.replicas import SERVICE, WORKLOAD_KINDS, Key
from kubesim.snapshot.model import UNREAD, Snapshot, list_briefly
from kubesim.snapshot.owners import creation_time
from kubesim.snapshot.start_ups import workload_key
from kubesim.types import Object

MATCH_FIELDS = ("rules", "namespaceSelector", "objectSelector", "matchPolicy", "failurePolicy")
USER_VARIABLES = ("userInfo", "authorizer")  # a match condition on these is taken as true, since simulated components have other names


class Admitter(NamedTuple):
    """A webhook or a policy of the dump.

    Attributes:
        name: "webhook NAME" after its configuration, or "policy NAME".
        source: The webhook configuration, or the policy's binding.
        hook: Its rules, in the form of a webhook.
    """

    name: str
    source: Object
    hook: Object

    @property
    def object_name(self) -> str:
        """The name of its webhook configuration or policy."""
        return self.name.partition(" ")[2]

    @property
    def names(self) -> set[str]:
        """The names by which a user can vouch for it."""
        return {self.name, self.object_name, self.hook.get("name", self.name)}

    @property
    def service(self) -> Key:
        """The Service that answers its calls."""
        reference = value_at(self.hook, "clientConfig.service") or {}
        return reference.get("namespace", ""), SERVICE, reference.get("name", "")


Review = Callable[[Admitter, Object], None]  # takes the request of an AdmissionReview, and raises ApiError to fail it


class Outsiders:
    """Registers the stand-ins in a cluster, and collects the conditions that arise from then on.

    ``trust`` names the webhooks and policies that the user vouches for. ``more`` has the webhook configurations and policy bindings of the
    user's manifests, which are treated like those of the dump.

    Attributes:
        exist: Whether there is any webhook, policy or operator.
        unchecked: The conditions of the answer: each webhook, policy or operator, with a sentence about what it might do.
        configurations: The ``Kind/name`` of the configuration of each webhook, by the webhook's name.
    """

    def __init__(self, cluster: Cluster, trust: str | Collection[str] = (), more: Sequence[Object] = ()) -> None:
        self._cluster = cluster
        self._snapshot = cluster.config.snapshot or Snapshot("")
        self._sources = [*self._snapshot.external_admission, *more]
        self._trusted = {trust} if isinstance(trust, str) else set(trust)
        self._failed_evictions: dict[str, Admitter] = {}  # the webhook that failed each Pod's eviction, by the Pod's key
        self._with_new_pods: set[str] = set()  # the names of the admitters that matched a Pod of a workload that the dump lacks
        self.exist = bool(self._sources or self._snapshot.replaced_owners)
        self.unchecked: dict[str, str] = {}
        self.configurations: dict[str, str] = {}
        # The loader of the dump begins a warning with ``UNREAD`` if it could not read something that may matter.
        if any(text.startswith(UNREAD) for text in self._snapshot.warnings):
            self.unchecked["objects that kubesim cannot read"] = "the scheduler or a controller may depend on them"
        admitters = [*self._webhooks(), *self._policies()]
        self._check_trust([admitter for admitter, _ in admitters])
        for number, (admitter, review) in enumerate(admitters):
            self._register(f"dumped-{number}.kubesim.dev", admitter, review)
        if self._snapshot.replaced_owners:
            cluster.apiserver.audit.append(WriteListener(self._on_pod_write, "pods"))
        self._follow_autoscaler()

    @property
    def warnings(self) -> list[str]:
        """A warning about the admitters that have not seen the Pods of the manifests, if there are any."""
        names = list_briefly(sorted(self._with_new_pods))
        return [f"the Pods of new workloads are taken to be admitted by {names}"] if names else []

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
            references = [*budget["metadata"].get("ownerReferences", ()), *pod["metadata"].get("ownerReferences", ())]
            custom_owners = [each for each in references if each["kind"] not in (*WORKLOAD_KINDS, "Job")]
            if custom_owners:
                effect = f"it is not simulated, and may lift the budget {key} once the node is cordoned"
                self.unchecked[_operator_name(custom_owners[0], pod)] = effect

    # Registration

    def _webhooks(self) -> Iterator[tuple[Admitter, Review]]:
        for configuration in self._sources:
            for hook in configuration.get("webhooks") or ():
                self.configurations[hook.get("name", "")] = f"{configuration['kind']}/{name_of(configuration)}"
                yield Admitter(f"webhook {name_of(configuration)}", configuration, hook), self._review_as_webhook

    def _policies(self) -> Iterator[tuple[Admitter, Review]]:
        """Yield the admission policies that can deny or change a request.

        A webhook cannot express all the constraints of a policy and its binding. So the stand-in matches only the policy's resources and
        match conditions, and ``_review_as_policy`` checks the other constraints on each request.
        """
        for binding in self._sources:
            spec = binding.get("spec")  # the sources also include webhook configurations, which have no spec and are skipped
            if spec is None or "Deny" not in spec.get("validationActions", ["Deny"]):  # a mutating policy has no actions
                continue
            is_mutating = binding["kind"].startswith("Mutating")
            plural = "mutatingadmissionpolicies" if is_mutating else "validatingadmissionpolicies"
            policy = self._snapshot.get(f"{plural}.{GROUP}", "", spec.get("policyName", ""))
            conditions = value_at(policy, "spec.matchConditions") or ()
            constraints = value_at(policy, "spec.matchConstraints") or {}
            # The rules of a webhook have no ``resourceNames``.
            rules = [without_field(rule, ("resourceNames",)) for rule in constraints.get("resourceRules", ())]
            hook = {"rules": rules, "failurePolicy": "Ignore", "matchConditions": conditions}
            admitter = Admitter(f"policy {spec.get('policyName')}", binding, hook)
            if not constraints:
                self._add_condition(admitter, "the dump has its binding, but not its rules")
            yield admitter, partial(self._review_as_policy, [constraints, spec.get("matchResources") or {}])

    def _check_trust(self, admitters: list[Admitter]) -> None:
        """Raise ValueError if the user vouches for a name that no admitter has."""
        unknown = self._trusted.difference(*(each.names for each in admitters))
        if unknown:
            names = ", ".join(sorted({each.object_name for each in admitters})) or "none"
            raise ValueError(f"trust names {min(unknown)!r}; expected a webhook or policy of the dump, which has {names}")

    def _register(self, address: str, admitter: Admitter, review: Review) -> None:
        """Create the stand-in of an admitter: a validating webhook at a made-up address, which calls ``review``."""

        def respond(document: Object) -> Object:
            review(admitter, document["request"])
            return {**document, "request": None, "response": {"uid": document["request"]["uid"], "allowed": True}}

        hook = admitter.hook
        url = f"https://{address}/"
        # A request must meet all match conditions, so leaving one out takes it as true.
        conditions = [each for each in hook.get("matchConditions", ()) if not _is_about_user(each["expression"])]
        stand_in = {field: hook[field] for field in MATCH_FIELDS if field in hook}
        stand_in |= {"name": hook.get("name", address), "clientConfig": {"url": url}, "matchConditions": conditions}
        stand_in |= {"sideEffects": "None", "admissionReviewVersions": ["v1"]}
        try:
            self._cluster.parts.send(create(VALIDATING_HOOKS, "", {"metadata": {"name": address}, "webhooks": [stand_in]}))
            self._cluster.webhooks.register(url, respond)
        except ApiError as error:
            self._add_condition(admitter, f"its rules cannot be read: {error.message}")

    # Requests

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

    def _review_as_policy(self, matches: list[Object], policy: Admitter, request: Object) -> None:
        """Note a request about a Pod if it meets all ``matches``: the constraints of the policy, and those of its binding."""
        apiserver = self._cluster.apiserver
        if request["resource"]["resource"] != "pods":  # ``_note`` would ignore it
            return
        # Convert the AdmissionReview's request back into the apiserver's own form, to reuse its matching of policies.
        sent = Request("", "pods", request["namespace"], request.get("name", ""), subresource=request.get("subResource", ""))
        operation = Operation(request["operation"], apiserver.registry.by_name["pods"], sent, request["object"], request["oldObject"])
        get_namespace = partial(apiserver.peek, "namespaces", "")
        if all(matched_version(each, operation, ["v1"], get_namespace) for each in matches):
            self._note(policy, request)

    def _note(self, admitter: Admitter, request: Object) -> None:
        """Note a request that an admitter would have seen. It becomes a condition, unless the dump shows that such requests pass.

        Only evictions and new Pods can become conditions. Both are CREATE requests for ``pods``, an eviction with a subresource. A Pod of a
        workload that the dump lacks gives just a warning.
        """
        if request["resource"]["resource"] != "pods" or request["operation"] != "CREATE" or admitter.names & self._trusted:
            return
        if request.get("subResource") == "eviction":
            self._add_condition(admitter, f"it may refuse a request to create pods/eviction; {_how_to_trust(admitter)}")
        if request.get("subResource"):
            return
        workload = workload_key(request["object"])  # (namespace, kind, name)
        last_created = self._snapshot.derived(_last_creations).get(workload)  # ``derived`` calls the function once, and caches it
        if last_created is None:
            self._with_new_pods.add(admitter.name)
        # If the workload's newest Pod is not younger than the admitter, then the admitter has never seen such a Pod.
        elif last_created <= (admitter.source["metadata"].get("creationTimestamp") or ""):
            effect = f"it is no older than the Pods of {'/'.join(workload)}, and may refuse or change their replacements"
            self._add_condition(admitter, f"{effect}; {_how_to_trust(admitter)}")

    def _add_condition(self, admitter: Admitter, effect: str) -> None:
        if not admitter.names & self._trusted:
            self.unchecked.setdefault(admitter.name, effect)

    # Controllers

    def _on_pod_write(self, time_ns: int, request: Request, pod: Object, revision: int) -> None:
        """Make an operator a condition as soon as one of its Pods is replaced by a copy."""
        if request.verb != "create" or request.subresource:
            return
        owner = controller_of(pod)
        if owner is not None and owner["uid"] in self._snapshot.replaced_owners:
            self.unchecked.setdefault(_operator_name(owner, pod), "it is not simulated, and its deleted Pods were replaced by copies")

    def _follow_autoscaler(self) -> None:
        """Let a simulated node autoscaler launch nodes only while its own Deployment, if the cluster has one, has a ready Pod."""
        autoscaler = self._cluster.autoscaler
        if autoscaler is None or not autoscaler.adds_nodes:
            return
        groups = self._cluster._replicas.groups
        # The Pod counts of the autoscaler's own Deployments, which are recognised by their names.
        deployments = [group for (_, kind, name), group in groups.items() if kind == "Deployment" and name.endswith(autoscaler.name)]

        def on_change(pod: Object, serves: bool) -> None:
            """React when one of the autoscaler's Pods becomes ready (``serves``) or stops being so."""
            autoscaler.adds_nodes = any(group.ready for group in deployments)
            # An autoscaler that is back treats the waiting Pods as if they had just become unschedulable.
            autoscaler.wake(has_new_pod=serves)

        for group in deployments:
            group.listeners += (on_change,)


def _last_creations(snapshot: Snapshot) -> dict[Key, str]:
    """Return the creation time of the newest dumped Pod of each workload."""
    pods = sorted(snapshot.all("pods"), key=creation_time)
    return {workload_key(pod): creation_time(pod) for pod in pods}


def _is_about_user(expression: str) -> bool:
    return any(word in expression for word in USER_VARIABLES)


def _how_to_trust(admitter: Admitter) -> str:
    return f"--trust {admitter.object_name} vouches for it"


def _operator_name(owner: Object, pod: Object) -> str:
    return f"controller of {owner['kind']} {namespace_of(pod)}/{owner['name']}"
