"""Look up the kind that an ``apiVersion`` and ``kind`` in a manifest refer to, and the API version in which to send its objects.

This also works for custom resources whose CustomResourceDefinition is in the same manifest and has not been applied yet.
"""

from collections.abc import Callable, Iterable
from typing import NamedTuple

from kubesim.api.crd import conversion
from kubesim.api.crd.custom_kind import kind_of, served_versions, storage_version
from kubesim.api.kinds import podgroup
from kubesim.api.kinds.contract import Kind
from kubesim.api.kinds.registry import built_in_kind
from kubesim.api.problems import WEBHOOKS_NOT_CALLED, Problem
from kubesim.api.views import view_of
from kubesim.apiserver.dynamic.webhooks import webhook_request
from kubesim.apiserver.outbound import OutboundRequest
from kubesim.cluster.plane.api_client import ApiClient
from kubesim.cluster.plane.bundled_crds import DEFINITIONS
from kubesim.types import Object


class Version(NamedTuple):
    """One served API version of a kind.

    Attributes:
        manifest_kind: The kind in the version that the manifest uses.
        stored: The kind in the version that the apiserver takes. For a custom resource, that is ``manifest_kind``.
        convert: Converts an object from ``manifest_kind`` to ``stored``; None if they are the same.
        is_pending: Whether the manifest installs or changes its CustomResourceDefinition, which has not been applied yet.
        skips_webhook: Whether a conversion only replaces the apiVersion, because the user has supplied no implementation (a Python
            function or a real program) of the conversion webhook that it needs.
        has_webhook: Whether the CustomResourceDefinition converts between its versions with a webhook.
    """

    manifest_kind: Kind
    stored: Kind
    convert: Callable[[Object], Object] | None = None
    is_pending: bool = False
    skips_webhook: bool = False
    has_webhook: bool = False


class Versions:
    """Looks up the kinds that a cluster will serve once the ``pending`` CustomResourceDefinitions are applied."""

    def __init__(self, apiserver: ApiClient, pending: Iterable[Object] = ()) -> None:
        self._apiserver = apiserver
        self._pending = _by_kind(pending)
        self._cache: dict[tuple[str, str], Version | None] = {}
        self.warnings: list[Problem] = []

    def of(self, api_version: str, kind: str) -> Version | None:
        """Return the ``Version`` for an apiVersion and kind, or None if the cluster will not serve it."""
        if (api_version, kind) not in self._cache:
            self._cache[api_version, kind] = self._resolve(api_version, kind)
        return self._cache[api_version, kind]

    def find(self, api_version: str, kind: str, namespace: str, name: str) -> Object | None:
        """Return the object of this kind and name that the cluster currently stores, or None."""
        version = self.of(api_version, kind)
        if version is None or not name:
            return None
        return self._apiserver.peek(version.stored.resource, namespace if version.stored.namespaced else "", name)

    def _resolve(self, api_version: str, kind: str) -> Version | None:
        group, _, version_name = api_version.rpartition("/")
        registry = self._apiserver.registry
        if (group, kind) in self._pending:
            return self._custom_version(self._pending[group, kind], version_name, is_pending=True)
        resource = registry.by_type.get((api_version, kind))
        if resource is not None and resource.api_version == api_version:
            return Version(resource.kind, resource.kind)
        # A view is a second API version of a built-in kind, such as autoscaling/v1.
        view = view_of(group, version_name, f"{kind.lower()}s")
        if view is not None and view.kind.kind == kind:
            return Version(view.kind, registry.resource(view.resource).kind, convert=view.stored)  # converts to the stored version
        rule = registry.by_type.get(("resource.k8s.io/v1", kind))
        if rule is not None and (api_version, kind) == ("resource.k8s.io/v1beta2", "DeviceTaintRule"):  # both have the same fields
            self.warnings.append(Problem(kind, "v1beta2 is applied as v1; a real apiserver serves it only with --runtime-config"))
            return Version(rule.kind, rule.kind, convert=lambda obj: obj | {"apiVersion": rule.api_version})
        beta = registry.by_type.get(("scheduling.k8s.io/v1beta1", kind))
        if beta is not None and api_version == "scheduling.k8s.io/v1alpha2" and self._apiserver.release.is_inferred:
            self.warnings.append(Problem(kind, f"{self._apiserver.release} has no v1alpha2, so it is applied as v1beta1"))
            return Version(built_in_kind("v1alpha2", kind), beta.kind, convert=podgroup.to_beta)
        definition = _by_kind(self._apiserver.peek_all(DEFINITIONS)).get((group, kind))
        return None if definition is None else self._custom_version(definition, version_name, is_pending=False)

    def _custom_version(self, definition: Object, version_name: str, is_pending: bool) -> Version | None:
        version = next((each for each in served_versions(definition) if each["name"] == version_name), None)
        if version is None:
            return None
        kind, stored = kind_of(definition, version), storage_version(definition)
        client = None if version is stored else conversion.webhook_client_config(definition)
        skips_webhook = client is not None and not self._has_handler(webhook_request(client, {}, conversion.TIMEOUT_SECONDS))
        if skips_webhook:
            text = f"its conversion webhook is not called; objects keep only the fields that {stored['name']} has too"
            source = f"CustomResourceDefinition {kind.resource}"
            self.warnings.append(Problem(source, text, code=WEBHOOKS_NOT_CALLED, subject=kind.resource))
        has_webhook = conversion.webhook_client_config(definition) is not None
        return Version(kind, kind, is_pending=is_pending, skips_webhook=skips_webhook, has_webhook=has_webhook)

    def _has_handler(self, request: OutboundRequest) -> bool:
        """Whether the user has implemented this webhook, as a registered Python function or as a real program on this machine."""
        functions = self._apiserver.outbound_client.functions
        return functions.knows(request) or functions.simulated.has_program(request)


def _by_kind(definitions: Iterable[Object]) -> dict[tuple[str, str], Object]:
    return {(each["spec"]["group"], each["spec"]["names"]["kind"]): each for each in definitions}
