"""Runs a request through the configured admission policies and webhooks, which are compiled once after each change.

Handlers check ``is_on`` first, and skip the rest while nothing is configured. ``mutate`` and ``validate`` are generators that yield webhook
requests.

Upstream: pkg/kubeapiserver/options/plugins.go (the order), apiserver/pkg/admission/reinvocation.go.
"""

from collections.abc import Callable, Generator, Sequence
from typing import Any

from kubesim.api import schema
from kubesim.api.cel.authorizer import Authorizer, Decision
from kubesim.apiserver.admission.chain import AdmissionChain
from kubesim.apiserver.dynamic import mutating, validating, webhooks
from kubesim.apiserver.dynamic.expressions import bindings_of
from kubesim.apiserver.dynamic.invocations import Invocation, Policy, compiled, invocations
from kubesim.apiserver.dynamic.operation import DELETE, Operation, user_of
from kubesim.apiserver.outside import Question
from kubesim.apiserver.registry import CONFIGURED
from kubesim.apiserver.storage import Storage
from kubesim.types import Object

GROUP = "admissionregistration.k8s.io"
VALIDATING_POLICIES, VALIDATING_BINDINGS = f"validatingadmissionpolicies.{GROUP}", f"validatingadmissionpolicybindings.{GROUP}"
MUTATING_POLICIES, MUTATING_BINDINGS = f"mutatingadmissionpolicies.{GROUP}", f"mutatingadmissionpolicybindings.{GROUP}"
VALIDATING_HOOKS, MUTATING_HOOKS = f"validatingwebhookconfigurations.{GROUP}", f"mutatingwebhookconfigurations.{GROUP}"
PLUGINS = {
    MUTATING_HOOKS: "MutatingAdmissionWebhook",
    MUTATING_POLICIES: "MutatingAdmissionPolicy",
    VALIDATING_HOOKS: "ValidatingAdmissionWebhook",
    VALIDATING_POLICIES: "ValidatingAdmissionPolicy",
}
NAMESPACE_FIELDS = ("metadata", "spec", "status")
Versions = Callable[[str], Sequence[str]]


class Dynamic:
    """The dynamic admission of one server. ``versions_of`` returns the served versions of a custom resource."""

    def __init__(self, storage: Storage, versions_of: Versions, admission: AdmissionChain) -> None:
        self._admission = admission
        self.skips: Callable[[Question], bool] = lambda question: False  # whether a webhook is not to be called
        self._storage = storage
        self._versions_of = versions_of
        self._uids = storage.kernel.rng(f"{storage.name}/admission-review")
        self.is_on = False
        self.decide: Callable[..., Decision] = lambda user, facts: Decision(True)  # the HTTP server sets its authorizer here
        self._is_stale = True
        self._validating: tuple[Policy, ...] = ()
        self._mutating: tuple[Policy, ...] = ()
        self._validating_hooks: tuple[webhooks.Hook, ...] = ()
        self._mutating_hooks: tuple[webhooks.Hook, ...] = ()

    def changed(self) -> None:
        """Recompile before the next request, because a policy, binding or webhook configuration may have changed."""
        self._is_stale = True
        self.is_on = True

    def _refresh(self) -> None:
        """Compile what is configured. O(configuration)."""
        self._is_stale = False

        def every(resource: str) -> list[Object]:
            return [] if PLUGINS.get(resource) in self._admission.disabled else self._storage.peek_all(resource)

        self._validating = compiled(every(VALIDATING_POLICIES), every(VALIDATING_BINDINGS), validating.validations_of)
        self._mutating = compiled(every(MUTATING_POLICIES), every(MUTATING_BINDINGS), mutating.mutations_of)
        self._validating_hooks = webhooks.hooks_of(every(VALIDATING_HOOKS), False)
        self._mutating_hooks = webhooks.hooks_of(every(MUTATING_HOOKS), True)
        self.is_on = bool(self._validating or self._mutating or self._validating_hooks or self._mutating_hooks)

    # -- mutating and validating --

    def mutate(self, operation: Operation, builtin: Callable[[Object], Object] | None = None) -> Generator[Any, Any, Object]:
        """Return the object after the mutating policies and webhooks. Raises the ApiError of the first that denies it.

        If they change it, there is a second round: ``builtin`` runs the built-in plugins again, followed by the policies and webhooks with
        ``reinvocationPolicy: IfNeeded`` that have not seen the latest change.
        """
        if self._is_stale:
            self._refresh()
        if operation.resource.name not in CONFIGURED and (self._mutating or self._mutating_hooks):
            rounds, hook_rounds = mutating.Rounds(), mutating.Rounds()
            is_changed = yield from self._mutate_once(operation, rounds, hook_rounds, False)
            if is_changed and operation.obj is not None:
                after = operation.obj
                if builtin is not None:
                    operation.obj = builtin(operation.obj)
                if operation.obj != after:
                    rounds.changed()
                    hook_rounds.changed()
                yield from self._mutate_once(operation, rounds, hook_rounds, True)
        obj: Object = operation.obj
        return obj

    def validate(self, operation: Operation) -> Generator[Any, Any, None]:
        """Run the validating policies and webhooks. Raises the ApiError of the first that denies the request."""
        if self._is_stale:
            self._refresh()
        if operation.resource.name in CONFIGURED:
            return
        versions = self._versions(operation)
        if self._validating:
            found = invocations(self._storage, self._validating, operation, versions)
            validating.validate(operation, found, lambda invocation: self._bind(operation, invocation))
        concerned = [(hook, version) for hook in self._validating_hooks if (version := self._version_to_call(hook, operation, versions))]
        if concerned:
            yield from webhooks.call_all(concerned, operation, self._uids.uuid)
        self._add_audit_annotations(operation)

    def admit(self, operation: Operation) -> Generator[Any, Any, None]:
        """Run both phases for a request that stores no object: a DELETE or a CONNECT."""
        yield from self.mutate(operation)
        yield from self.validate(operation)

    # -- helpers --

    def _mutate_once(
        self, operation: Operation, rounds: mutating.Rounds, hook_rounds: mutating.Rounds, is_reinvocation: bool
    ) -> Generator[Any, Any, bool]:
        versions, is_changed = self._versions(operation), False
        kind = operation.resource.kind

        def complete(obj: Object) -> Object:
            if operation.part is not None:
                return schema.clean(obj, operation.part.schema) if operation.part.schema else obj
            return kind.default(schema.clean(obj, kind.schema))

        if self._mutating:
            found = invocations(self._storage, self._mutating, operation, versions)
            is_changed = mutating.mutate(operation, found, lambda each: self._bind(operation, each), complete, rounds, is_reinvocation)
            if is_changed:
                hook_rounds.changed()
        for hook in self._mutating_hooks:
            if is_reinvocation and hook.identity not in hook_rounds.again:
                continue
            version = self._version_to_call(hook, operation, versions)
            if not version:
                continue
            verdict = yield from webhooks.call(hook, operation, version, self._uids.uuid())
            if verdict is not None and verdict.patch:
                before = operation.obj
                patched = webhooks.patched(hook, operation.shown(before, version), verdict.patch)
                operation.obj = complete(patched if operation.part is not None else {**patched, "apiVersion": before["apiVersion"]})
                if operation.obj != before:
                    is_changed = True
                    hook_rounds.changed()
                    rounds.changed()
            if hook.given.get("reinvocationPolicy") == "IfNeeded":
                hook_rounds.invoked.add(hook.identity)
        return is_changed

    def _versions(self, operation: Operation) -> Sequence[str]:
        """The versions of the resource, that of the request first."""
        kind = operation.resource.kind
        if not kind.is_custom:
            return (kind.version,)
        return (kind.version, *(each for each in self._versions_of(kind.resource) if each != kind.version))

    def _version_to_call(self, hook: webhooks.Hook, operation: Operation, versions: Sequence[str]) -> str:
        def bind(version: str) -> Object:
            return bindings_of(
                operation.shown(operation.obj, version), operation.shown(operation.old, version), operation.admission_request(version),
                authorizer=self._authorizer(operation),
            )  # fmt: skip

        version = webhooks.concerned(hook, operation, versions, self._namespace, bind)
        return "" if version and self.skips(webhooks.question_of(hook, {})) else version

    def _namespace(self, name: str) -> Object | None:
        return self._storage.peek("namespaces", "", name)

    def _bind(self, operation: Operation, invocation: Invocation) -> Object:
        version = invocation.version
        namespace = self._namespace(operation.namespace) if operation.namespace and not operation.is_namespace else None
        return bindings_of(
            operation.shown(operation.obj, version), operation.shown(operation.old, version), operation.admission_request(version),
            params=invocation.params, namespace=namespace and _plain(namespace), authorizer=self._authorizer(operation),
            variables=invocation.policy.variables,
        )  # fmt: skip

    def _authorizer(self, operation: Operation) -> Authorizer:
        kind = operation.resource.kind
        facts = {
            "group": kind.group, "resource": kind.plural, "subresource": operation.subresource, "namespace": operation.namespace,
            "name": operation.name,
        }  # fmt: skip
        return Authorizer(self.decide, user_of(operation.request), facts)

    def _add_audit_annotations(self, operation: Operation) -> None:
        notes = operation.request.options.get("annotations")
        if notes is not None:
            notes.update(operation.annotations)


def _plain(namespace: Object) -> Object:
    """A Namespace as CEL expressions see it, without ``managedFields`` and ``ownerReferences``."""
    metadata = {key: value for key, value in namespace["metadata"].items() if key not in ("managedFields", "ownerReferences")}
    return {**{key: namespace[key] for key in NAMESPACE_FIELDS if key in namespace}, "metadata": metadata}


__all__ = ["DELETE", "Dynamic", "Operation"]
