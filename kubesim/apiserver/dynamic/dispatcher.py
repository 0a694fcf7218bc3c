"""Runs a request through the configured admission policies and webhooks, which are compiled once after each change.

An ``Operation`` is the request under admission. Its ``body_kind`` is set if the body is not the resource itself, as with a Scale. Its
``external_form`` method returns an object in the API version that a policy or webhook expects.

Request handlers ask ``concerns`` first, and skip dynamic admission for a request that no rule can match. ``mutate`` and ``validate`` are
generators that yield the HTTP requests to webhooks and are resumed with the replies.

Upstream: pkg/kubeapiserver/options/plugins.go (the order), apiserver/pkg/admission/reinvocation.go.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterator, Sequence
from typing import TYPE_CHECKING, Any

from kubesim.api.memo import evict_if_full
from kubesim.api.meta import without_keys
from kubesim.api.selectors import Selector
from kubesim.apiserver.admission.chain import AdmissionChain
from kubesim.apiserver.dynamic import webhooks
from kubesim.apiserver.dynamic.matching import namespace_selectors
from kubesim.apiserver.dynamic.operation import Operation
from kubesim.apiserver.dynamic.versions import VersionConverter
from kubesim.apiserver.outbound import OutboundRequest
from kubesim.apiserver.registry import ADMISSION_CONFIG, EVENTS, Resource
from kubesim.apiserver.requests import Request
from kubesim.apiserver.storage import Storage
from kubesim.apiserver.users import user_info
from kubesim.types import Object

if TYPE_CHECKING:
    from kubesim.api.cel.authorizer import Authorizer, Decision
    from kubesim.apiserver.dynamic import mutating
    from kubesim.apiserver.dynamic.invocations import Invocation, Policy
    from kubesim.apiserver.dynamic.validating import Waiver

GROUP = "admissionregistration.k8s.io"
VALIDATING_POLICIES, VALIDATING_BINDINGS = f"validatingadmissionpolicies.{GROUP}", f"validatingadmissionpolicybindings.{GROUP}"
MUTATING_POLICIES, MUTATING_BINDINGS = f"mutatingadmissionpolicies.{GROUP}", f"mutatingadmissionpolicybindings.{GROUP}"
VALIDATING_HOOKS, MUTATING_HOOKS = f"validatingwebhookconfigurations.{GROUP}", f"mutatingwebhookconfigurations.{GROUP}"
PLUGINS = {  # configuration resource -> the admission plugin that uses it, which may be disabled
    MUTATING_HOOKS: "MutatingAdmissionWebhook",
    MUTATING_POLICIES: "MutatingAdmissionPolicy",
    VALIDATING_HOOKS: "ValidatingAdmissionWebhook",
    VALIDATING_POLICIES: "ValidatingAdmissionPolicy",
}
NAMESPACE_FIELDS = ("metadata", "spec", "status")
CANDIDATES_MAX = 4096


def _allow(user: object, attributes: object) -> Decision:
    from kubesim.api.cel.authorizer import Decision

    return Decision(allowed=True)


class DynamicAdmission:
    """The dynamic admission of one server. It calls ``on_refresh`` whenever it reads its configuration again."""

    def __init__(self, storage: Storage, converter: VersionConverter, admission: AdmissionChain, on_refresh: Callable[[], object]) -> None:
        self._admission = admission
        self._on_refresh = on_refresh
        self.skips: Callable[[OutboundRequest], bool] = lambda call: False  # returns True for a webhook that is not to be called
        # A what-if question enforces a dump's policy bindings without storing them, and only on some requests.
        self.unstored_bindings: Sequence[Object] = ()
        self.waives: Waiver = lambda operation, invocation, message: False
        self._storage = storage
        self._converter = converter
        self._uids = storage.kernel.rng(f"{storage.name}/admission-review")
        self.is_on = False  # whether any policy or webhook may be configured
        # Backs the CEL variable ``authorizer``. It allows everything until the HTTP server installs its authorizer here.
        self.decide: Callable[..., Decision] = _allow
        self.controller_users: dict[str, str] = {}  # by the name of each built-in controller that runs
        self._is_stale = True
        self._candidates: dict[tuple[str, str, str], list[list[Selector]]] = {}  # by (operation, resource, subresource)
        self._validating: tuple[Policy, ...] = ()
        self._mutating: tuple[Policy, ...] = ()
        self._validating_hooks: tuple[webhooks.Hook, ...] = ()
        self._mutating_hooks: tuple[webhooks.Hook, ...] = ()

    def mark_stale(self) -> None:
        """Recompile before the next request, because a policy, a binding, a webhook configuration or the served kinds may have changed."""
        self._is_stale = True
        self.is_on = True

    def concerns(self, operation: str, resource: Resource, request: Request) -> bool:
        """Whether a policy or webhook may match a request, judging by its rules and its namespace selector. O(those whose rules match)."""
        if self._is_stale:
            self._refresh()
        # ``debug`` tries every rule, except on Events: one that runs the pipeline wakes the watch cache, which reorders shuffled ties.
        if not self.is_on or (self._storage.debug and resource.name != EVENTS):
            return self.is_on
        key = (operation, resource.name, request.subresource)
        candidates = self._candidates.get(key)
        if candidates is None:
            evict_if_full(self._candidates, CANDIDATES_MAX)
            candidates = self._candidates[key] = namespace_selectors(self._criteria(), operation, resource, request.subresource)
        namespace = self._namespace(request.namespace) if candidates and resource.namespaced else None
        if namespace is None:
            return bool(candidates)
        labels = namespace["metadata"].get("labels") or {}
        return any(all(selector.matches(labels) for selector in each) for each in candidates)

    def _criteria(self) -> Iterator[tuple[Object, ...]]:
        """Yield, for each webhook and each binding of a policy, the MatchResources that a request must all match."""
        for policy in (*self._validating, *self._mutating):
            spec, kind = policy.obj["spec"], policy.obj["spec"].get("paramKind")
            for binding in policy.bindings:  # an unknown ``paramKind`` is an error even where no binding matches
                bound = None if kind and self._storage.registry.of(kind) is None else binding["spec"].get("matchResources")
                yield spec.get("matchConstraints") or {}, bound or {}
        for hook in (*self._validating_hooks, *self._mutating_hooks):
            if hook.config.get("rules"):
                yield ({"resourceRules": hook.config["rules"], "namespaceSelector": hook.config.get("namespaceSelector")},)

    def _refresh(self) -> None:
        """Compile what is configured. O(configuration)."""
        self._is_stale = False
        self._candidates.clear()
        self._on_refresh()

        def objects_of(resource: str) -> list[Object]:
            return [] if PLUGINS.get(resource) in self._admission.disabled else self._storage.peek_all(resource)

        if not any(map(objects_of, PLUGINS)):  # as in most clusters, which then never import CEL
            self._validating = self._mutating = self._validating_hooks = self._mutating_hooks = ()
            self.is_on = False
            return
        from kubesim.apiserver.dynamic import mutating, validating
        from kubesim.apiserver.dynamic.invocations import compile_policies

        bindings = [*objects_of(VALIDATING_BINDINGS), *self.unstored_bindings]
        self._validating = compile_policies(objects_of(VALIDATING_POLICIES), bindings, validating.validations_of)
        self._mutating = compile_policies(objects_of(MUTATING_POLICIES), objects_of(MUTATING_BINDINGS), mutating.mutations_of)
        self._validating_hooks = webhooks.hooks_of(objects_of(VALIDATING_HOOKS), is_mutating=False)
        self._mutating_hooks = webhooks.hooks_of(objects_of(MUTATING_HOOKS), is_mutating=True)
        self.is_on = bool(self._validating or self._mutating or self._validating_hooks or self._mutating_hooks)

    # -- mutating and validating --

    def mutate(self, operation: Operation, builtin: Callable[[Object], Object] | None = None) -> Generator[Any, Any, Object]:
        """Return the object after the mutating policies and webhooks. Raises the ApiError of the first that denies it.

        If they change it, there is a second round: ``builtin`` runs the built-in plugins again, followed by the policies and webhooks with
        ``reinvocationPolicy: IfNeeded`` that have not seen the latest change.
        """
        self._prepare(operation)
        if operation.resource.name not in ADMISSION_CONFIG and (self._mutating or self._mutating_hooks):
            from kubesim.apiserver.dynamic import mutating

            # These track which policies and which webhooks must run again in the second round.
            policy_state, hook_state = mutating.ReinvocationState(), mutating.ReinvocationState()
            is_changed = yield from self._mutate_once(operation, policy_state, hook_state, is_reinvocation=False)
            if is_changed and operation.obj is not None:
                before_builtin = operation.obj
                if builtin is not None:
                    operation.obj = builtin(operation.obj)
                if operation.obj != before_builtin:
                    policy_state.note_change()
                    hook_state.note_change()
                yield from self._mutate_once(operation, policy_state, hook_state, is_reinvocation=True)
        obj: Object = operation.obj
        return obj

    def validate(self, operation: Operation) -> Generator[Any, Any]:
        """Run the validating policies and webhooks. Raises the ApiError of the first that denies the request."""
        self._prepare(operation)
        if operation.resource.name in ADMISSION_CONFIG:  # policies, bindings and webhook configurations are themselves exempt
            return
        versions = self._converter.versions_of(operation)
        if self._validating:
            from kubesim.apiserver.dynamic import validating
            from kubesim.apiserver.dynamic.invocations import invocations, with_converted_objects

            policy_invocations = invocations(self._storage, self._validating, operation, versions)
            for index, each in enumerate(policy_invocations):
                policy_invocations[index] = yield from with_converted_objects(each, operation, self._converter)
            validating.validate(operation, policy_invocations, lambda invocation: self._cel_variables(operation, invocation), self.waives)
        matching = []
        for hook in self._validating_hooks:
            version = yield from self._version_to_call(hook, operation, versions)
            if version:
                matching.append((hook, version))
        if matching:
            yield from webhooks.call_all(matching, operation, self._uids.uuid)
        self._add_audit_annotations(operation)

    def admit(self, operation: Operation) -> Generator[Any, Any]:
        """Run both phases for a request that stores no object: a DELETE or a CONNECT."""
        yield from self.mutate(operation)
        yield from self.validate(operation)

    # -- helpers --

    def _prepare(self, operation: Operation) -> None:
        """Bring the configuration up to date, and identify the user."""
        if self._is_stale:
            self._refresh()
        if not operation.user:
            operation.user = user_info(operation.request, operation.obj, self.controller_users)

    def _mutate_once(
        self, operation: Operation, policy_state: mutating.ReinvocationState, hook_state: mutating.ReinvocationState, is_reinvocation: bool
    ) -> Generator[Any, Any, bool]:
        """Run one round of the mutating policies and then the mutating webhooks. Return whether the object has changed."""
        from kubesim.apiserver.dynamic import mutating
        from kubesim.apiserver.dynamic.invocations import invocations

        versions = self._converter.versions_of(operation)
        is_changed = False
        if self._mutating:
            policy_invocations = invocations(self._storage, self._mutating, operation, versions)
            is_changed = yield from mutating.mutate(
                operation,
                policy_invocations,
                lambda each: self._cel_variables(operation, each),
                self._converter,
                policy_state,
                is_reinvocation,
            )
            if is_changed:
                hook_state.note_change()
        for hook in self._mutating_hooks:
            if is_reinvocation and hook.identity not in hook_state.to_reinvoke:
                continue
            version = yield from self._version_to_call(hook, operation, versions)
            if not version:
                continue
            verdict = yield from webhooks.call(hook, operation, version, self._uids.uuid())
            if verdict is not None and verdict.patch:
                before = operation.obj
                patched = webhooks.patched(hook, operation.external_form(before, version), verdict.patch)
                operation.obj = yield from self._converter.to_stored(operation, patched, version)
                if operation.obj != before:
                    is_changed = True
                    hook_state.note_change()
                    policy_state.note_change()
            if hook.config.get("reinvocationPolicy") == "IfNeeded":
                hook_state.invoked.add(hook.identity)
        return is_changed

    def _version_to_call(self, hook: webhooks.Hook, operation: Operation, versions: Sequence[str]) -> Generator[Any, Any, str]:
        """Return the API version in which a webhook gets the objects, and convert them to it. Return "" if it is not to be called."""
        from kubesim.apiserver.dynamic.expressions import bindings_of

        version = webhooks.matching_version(hook, operation, versions, self._namespace)
        if not version:
            return ""
        if hook.conditions:
            yield from self._converter.prepare(operation, version)
            cel_variables = bindings_of(
                operation.external_form(operation.obj, version), operation.external_form(operation.old, version),
                operation.admission_request(version), authorizer=self._authorizer(operation),
            )  # fmt: skip
            if not webhooks.meets_conditions(hook, operation, cel_variables):
                return ""
        if self.skips(webhooks.http_request_of(hook, {})):
            return ""
        yield from self._converter.prepare(operation, version)
        return version

    def _namespace(self, name: str) -> Object | None:
        return self._storage.peek("namespaces", "", name)

    def _cel_variables(self, operation: Operation, invocation: Invocation) -> Object:
        """Return the CEL variables for one invocation of a policy."""
        from kubesim.apiserver.dynamic.expressions import bindings_of

        version = invocation.version
        namespace = self._namespace(operation.namespace) if operation.namespace and not operation.is_namespace else None
        return bindings_of(
            operation.external_form(operation.obj, version), operation.external_form(operation.old, version),
            operation.admission_request(version), params=invocation.params, namespace=namespace and _namespace_for_cel(namespace),
            authorizer=self._authorizer(operation), variables=invocation.policy.variables,
        )  # fmt: skip

    def _authorizer(self, operation: Operation) -> Authorizer:
        from kubesim.api.cel.authorizer import Authorizer

        requested = operation.resource_in(operation.request_version)
        attributes = {
            "group": requested["group"], "resource": requested["resource"], "subresource": operation.subresource,
            "namespace": operation.namespace, "name": operation.name,
        }  # fmt: skip
        return Authorizer(self.decide, operation.user, attributes)

    def _add_audit_annotations(self, operation: Operation) -> None:
        annotations = operation.request.options.get("annotations")
        if annotations is not None:
            annotations.update(operation.annotations)


def _namespace_for_cel(namespace: Object) -> Object:
    """A Namespace as CEL expressions see it, without ``managedFields`` and ``ownerReferences``."""
    metadata = without_keys(namespace["metadata"], "managedFields", "ownerReferences")
    return {**{key: namespace[key] for key in NAMESPACE_FIELDS if key in namespace}, "metadata": metadata}


__all__ = ["DynamicAdmission", "Operation"]
