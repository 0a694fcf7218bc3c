"""Find out which webhooks, admission policies and custom controllers of a dumped cluster would have had a say in a simulation.

None of them can run. So each webhook and policy is registered with its own rules and a function that admits the request and notes the
match. A webhook whose Service has no ready Pod fails instead, and the apiserver applies its ``failurePolicy``.
"""

from collections.abc import Callable, Iterator
from functools import partial

from kubesim.api.errors import ApiError
from kubesim.api.meta import controller_of, name_of, namespace_of
from kubesim.apiserver.dynamic.dispatcher import GROUP, VALIDATING_HOOKS
from kubesim.apiserver.dynamic.matching import matched_version
from kubesim.apiserver.dynamic.operation import Operation
from kubesim.apiserver.requests import Request, create
from kubesim.cluster.cluster import USER, Cluster
from kubesim.observe.listener import WriteListener
from kubesim.observe.replicas import SERVICE
from kubesim.snapshot.model import Snapshot
from kubesim.types import Object

MATCH_FIELDS = ("rules", "namespaceSelector", "objectSelector", "matchPolicy", "failurePolicy")
USER_VARIABLES = ("userInfo", "authorizer")  # a match condition on these is taken as true, since simulated components have other names


class Outsiders:
    """Follows a cluster from the time of construction.

    Attributes:
        exist: Whether the dump has any.
        unchecked: Each webhook, policy or controller that a request concerned, with a sentence about what it might have done.
    """

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._snapshot = cluster.config.snapshot or Snapshot("")
        self.exist = bool(self._snapshot.external_admission or self._snapshot.replaced_owners)
        self.unchecked: dict[str, str] = {}
        self._refusals: dict[str, set[str]] = {}  # by webhook, the operations that failed
        self._failed_evictions: dict[str, tuple[str, tuple[str, str, str]]] = {}  # by Pod, the webhook and its Service
        for number, (name, hook, review) in enumerate([*self._webhooks(), *self._policies()]):
            self._register(f"dumped-{number}.kubesim.dev", name, hook, review)
        if self._snapshot.replaced_owners:
            cluster.apiserver.audit.append(WriteListener(self._on_write, "pods"))

    def blocking(self, pod: str) -> list[str]:
        """Return the webhook that has failed the eviction of a Pod and is still down, or nothing."""
        failure = self._failed_evictions.get(pod)
        return [failure[0]] if failure and self._is_down(failure[1]) else []

    def _webhooks(self) -> Iterator[tuple[str, Object, Callable[[Object], None]]]:
        for configuration in self._snapshot.external_admission:
            for hook in configuration.get("webhooks", ()):
                name, service = f"webhook {name_of(configuration)}", hook.get("clientConfig", {}).get("service") or {}
                key = service.get("namespace", ""), SERVICE, service.get("name", "")
                yield name, hook, partial(self._review_as_webhook, name, hook, key)

    def _policies(self) -> Iterator[tuple[str, Object, Callable[[Object], None]]]:
        for binding in (each for each in self._snapshot.external_admission if "spec" in each):
            spec, resource = binding["spec"], f"{binding['kind'].removesuffix('yBinding').lower()}ies.{GROUP}"
            policy = (self._snapshot.get(resource, "", spec.get("policyName", "")) or {}).get("spec", {})
            name, constraints = f"policy {spec.get('policyName')}", policy.get("matchConstraints")
            if "Deny" not in spec.get("validationActions", ["Deny"]):
                continue
            if constraints is None:
                self.unchecked[name] = "the dump has its binding, but not its rules"
                continue
            rules = [{key: value for key, value in each.items() if key != "resourceNames"} for each in constraints.get("resourceRules", ())]
            hook = {"rules": rules, "failurePolicy": "Ignore", "matchConditions": policy.get("matchConditions", ())}
            yield name, hook, partial(self._review_as_policy, name, [constraints, spec.get("matchResources") or {}])

    def _register(self, address: str, name: str, hook: Object, review: Callable[[Object], None]) -> None:
        def respond(document: Object) -> Object:
            review(document["request"])
            return {**document, "request": None, "response": {"uid": document["request"]["uid"], "allowed": True}}

        url = f"https://{address}/"
        conditions = [each for each in hook.get("matchConditions", ()) if not any(word in each["expression"] for word in USER_VARIABLES)]
        stand_in = {field: hook[field] for field in MATCH_FIELDS if field in hook}
        stand_in |= {"name": hook.get("name", address), "clientConfig": {"url": url}, "matchConditions": conditions}
        stand_in |= {"sideEffects": "None", "admissionReviewVersions": ["v1"]}
        try:
            self._cluster.parts.send(create(VALIDATING_HOOKS, "", {"metadata": {"name": address}, "webhooks": [stand_in]}))
            self._cluster.webhooks.register(url, respond)
        except ApiError as error:
            self.unchecked[name] = f"its rules cannot be read: {error.message}"

    def _is_down(self, service: tuple[str, str, str]) -> bool:
        """Whether a Service has no ready Pod. Nothing is known about one that the dump lacks, or that has no selector."""
        group = self._cluster._replicas.groups.get(service)
        return group is not None and group.desired > 0 and group.ready == 0

    def _review_as_webhook(self, name: str, hook: Object, service: tuple[str, str, str], request: Object) -> None:
        """Note a request, and fail it if ``service`` is down."""
        # The question itself consists of cordoning, adding and removing nodes, so these requests always succeed.
        is_premise = request["userInfo"]["username"] == USER and request["resource"]["resource"] == "nodes"
        if is_premise or not self._is_down(service):
            self._note(name, request)
            return
        if hook.get("failurePolicy") != "Ignore":
            self._refusals.setdefault(name, set()).add(_described(request))
            operations = ", ".join(sorted(self._refusals[name]))
            self.unchecked[name] = f"it fails closed, and refused to {operations} while its Service had no ready Pod"
            if request.get("subResource") == "eviction":
                self._failed_evictions[f"{request['namespace']}/{request['name']}"] = name, service
        raise ApiError(503, "ServiceUnavailable", f'no endpoints available for service "{service[2]}"')

    def _review_as_policy(self, name: str, matches: list[Object], request: Object) -> None:
        apiserver, target = self._cluster.apiserver, request["resource"]
        resource = apiserver.registry.by_name[f"{target['resource']}.{target['group']}".rstrip(".")]
        sent = Request("", resource.name, request.get("namespace", ""), request.get("name", ""), subresource=request.get("subResource", ""))
        operation = Operation(request["operation"], resource, sent, request["object"], request["oldObject"])
        versions = [f"{target['group']}/{target['version']}".lstrip("/")]
        if all(matched_version(each, operation, versions, partial(apiserver.peek, "namespaces", "")) for each in matches):
            self._note(name, request)

    def _note(self, name: str, request: Object) -> None:
        self.unchecked.setdefault(name, f"it may refuse or change a request to {_described(request)}, which the simulation admitted")

    def _on_write(self, time_ns: int, request: Request, obj: Object, revision: int) -> None:
        owner = controller_of(obj) if request.verb == "create" and not request.subresource else None
        if owner is not None and owner["uid"] in self._snapshot.replaced_owners:
            name = f"controller of {owner['kind']} {namespace_of(obj)}/{owner['name']}"
            self.unchecked[name] = "it is not simulated, and its deleted Pods were replaced by copies"


def _described(request: Object) -> str:
    """Name the operation of an AdmissionRequest, as in "create pods/eviction"."""
    return f"{request['operation'].lower()} {request['resource']['resource']}/{request.get('subResource', '')}".rstrip("/")
