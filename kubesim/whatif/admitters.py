"""The webhooks and admission policies of a dumped cluster, together called *admitters*, and the requests that each would see.

The simulation cannot run them, except for some policies (``policies.py``).
``outsiders.py`` registers a *stand-in* for each: a validating webhook that matches the same requests.
"""

import re
from collections.abc import Iterator
from functools import partial
from typing import NamedTuple

from kubesim._base.spelling import spell_option
from kubesim.api.meta import name_of, without_field
from kubesim.api.reading.documents import value_at
from kubesim.apiserver.dynamic.dispatcher import GROUP
from kubesim.apiserver.dynamic.matching import matched_version
from kubesim.apiserver.dynamic.operation import Operation
from kubesim.apiserver.requests import Request
from kubesim.apiserver.users import AUTOSCALER_USERS
from kubesim.cluster.cluster import Cluster
from kubesim.observe.replicas import SERVICE, Key
from kubesim.snapshot.model import Snapshot
from kubesim.types import Object

MATCH_FIELDS = ("rules", "namespaceSelector", "objectSelector", "matchPolicy", "failurePolicy")
NOT_SIMULATED = re.compile(r"authorizer|userInfo\W+(uid|extra)")  # a simulation has neither the real roles nor the real credentials
POLICY_VARIABLE = re.compile(r"(?<![\w.])(params|namespaceObject)\b")  # a stand-in is a webhook, which lacks these
STRING_LITERAL = re.compile(r"'[^']*'|\"[^\"]*\"")
# A dump does not say who will drain a node, or under which account an operator or a node autoscaler runs.
IS_UNKNOWN_USER = f"!request.userInfo.username.startsWith('system:') || request.userInfo.username in {list(AUTOSCALER_USERS.values())}"


class Admitter(NamedTuple):
    """A webhook or a policy of the dump.

    Attributes:
        kind: "webhook" or "policy".
        object_name: The name of the webhook configuration, or of the policy.
        source: The webhook configuration, or the policy's binding.
        hook: Its rules, in the form of a webhook.
        constraints: A policy's ``matchConstraints``, of which ``hook`` can express only a part. Empty if the dump lacks the policy.
    """

    kind: str
    object_name: str
    source: Object
    hook: Object
    constraints: Object = {}  # noqa: RUF012

    @property
    def name(self) -> str:
        """What an answer calls it."""
        return f"{self.kind} {self.object_name}"

    @property
    def trust_names(self) -> set[str]:
        """The names by which a user can vouch for it."""
        return {self.name, self.object_name, self.hook.get("name", self.name)}

    @property
    def how_to_trust(self) -> str:
        """The clause that tells the user how to vouch for it."""
        return f"{spell_option(f'--trust {self.object_name}')} vouches for it"

    @property
    def service(self) -> Key:
        """The Service that answers a webhook's calls, as (namespace, kind, name)."""
        reference = value_at(self.hook, "clientConfig.service") or {}
        return reference.get("namespace", ""), SERVICE, reference.get("name", "")

    def stand_in(self, address: str) -> Object:
        """Return the configuration of a validating webhook with the same rules, which is called at a made-up address."""
        hook = self.hook
        conditions = [{**each, "expression": _true_if_unknown(each["expression"])} for each in hook.get("matchConditions", ())]
        webhook = {field: hook[field] for field in MATCH_FIELDS if field in hook}
        webhook |= {"name": hook.get("name", address), "clientConfig": {"url": f"https://{address}/"}, "matchConditions": conditions}
        webhook |= {"sideEffects": "None", "admissionReviewVersions": ["v1"]}
        return {"metadata": {"name": address}, "webhooks": [webhook]}

    def policy_matches(self, cluster: Cluster, request: Object) -> bool:
        """Whether an AdmissionReview's request about a Pod meets all constraints of a policy and of its binding."""
        apiserver = cluster.apiserver
        # Convert the request back into the apiserver's own form, to reuse its matching of policies.
        sent = Request("", "pods", request["namespace"], request.get("name", ""), subresource=request.get("subResource", ""))
        operation = Operation(request["operation"], apiserver.registry.by_name["pods"], sent, request["object"], request["oldObject"])
        get_namespace = partial(apiserver.peek, "namespaces", "")
        of_binding = self.source["spec"].get("matchResources") or {}
        return all(matched_version(each, operation, ["v1"], get_namespace) for each in (self.constraints, of_binding))


def webhooks_of(sources: list[Object]) -> Iterator[Admitter]:
    """Yield the webhooks. ``sources`` has webhook configurations and policy bindings."""
    for configuration in sources:
        for hook in configuration.get("webhooks") or ():
            yield Admitter("webhook", name_of(configuration), configuration, hook)


def policies_of(sources: list[Object], snapshot: Snapshot) -> Iterator[Admitter]:
    """Yield the policies that the bindings among ``sources`` allow to deny or change a request."""
    for binding in sources:
        spec = binding.get("spec")  # a webhook configuration has none
        if spec is None or "Deny" not in spec.get("validationActions", ["Deny"]):  # a mutating policy has no actions
            continue
        is_mutating = binding["kind"].startswith("Mutating")
        plural = "mutatingadmissionpolicies" if is_mutating else "validatingadmissionpolicies"
        name = str(spec.get("policyName"))
        policy = snapshot.get(f"{plural}.{GROUP}", "", name)
        conditions = value_at(policy, "spec.matchConditions") or ()
        constraints = value_at(policy, "spec.matchConstraints") or {}
        # The rules of a webhook have no ``resourceNames``.
        rules = [without_field(rule, ("resourceNames",)) for rule in constraints.get("resourceRules", ())]
        hook = {"rules": rules, "failurePolicy": "Ignore", "matchConditions": conditions}
        yield Admitter("policy", name, binding, hook, constraints)


def _true_if_unknown(expression: str) -> str:
    """Return a match condition that also holds where the simulation cannot tell, so that an answer names the admitter."""
    if NOT_SIMULATED.search(expression) or POLICY_VARIABLE.search(STRING_LITERAL.sub("", expression)):
        return "true"
    if "userInfo" in expression:
        return f"{IS_UNKNOWN_USER} || ({expression}\n)"  # the expression may end with a comment
    return expression
