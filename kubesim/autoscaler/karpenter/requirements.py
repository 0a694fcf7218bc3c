"""Label requirements, with which Karpenter describes a node that is not launched yet. Upstream: pkg/scheduling/requirements.go."""

from collections.abc import Iterable, Mapping
from typing import Self

from kubesim.api.node_labels import BETA_LABELS, INSTANCE_TYPE, OLD_ZONE, ZONE
from kubesim.scheduler.state import Requirement

# The labels that a cloud also sets under an old key. Karpenter reads each old key as the current one.
OLD_KEYS = {
    **BETA_LABELS,
    INSTANCE_TYPE: "beta.kubernetes.io/instance-type",
    ZONE: OLD_ZONE,
    "topology.kubernetes.io/region": "failure-domain.beta.kubernetes.io/region",
}
_CURRENT_KEYS = {old: current for current, old in OLD_KEYS.items()}


def current_key(key: str) -> str:
    """Translate a deprecated label key to its current name. Return any other key unchanged."""
    return _CURRENT_KEYS.get(key, key)


def requirements_from_labels(labels: Mapping[str, str]) -> list[Requirement]:
    """Return an ``In`` requirement for each label."""
    return [Requirement(key, "In", (value,)) for key, value in labels.items()]


class Requirements(dict[str, tuple[Requirement, ...]]):
    """Requirements by label key, which must all be met. A label without requirements may have any value."""

    def plus(self, added: Iterable[Requirement]) -> Self:
        """Return a copy with more requirements."""
        merged = type(self)(self)
        for requirement in added:
            key = current_key(requirement.key)
            if requirement not in merged.get(key, ()):
                merged[key] = (*merged.get(key, ()), requirement)
        return merged

    def allows(self, key: str, value: str) -> bool:
        """Return whether a label may have this value."""
        return all(each.matches(value) for each in self.get(key, ()))

    def listed_values(self, key: str) -> list[str] | None:
        """Return the values that a label may have, or None if no ``In`` requirement restricts it to a list."""
        values = next((each.values for each in self.get(key, ()) if each.operator == "In"), None)
        return None if values is None else [value for value in values if self.allows(key, value)]

    def may_match(self, requirement: Requirement) -> bool:
        """Return whether the future node could match ``requirement``. A label without requirements counts as absent."""
        key = current_key(requirement.key)
        if key not in self:
            return requirement.matches(None)
        values = self.plus([requirement]).listed_values(key)
        if values is None:  # the label is not restricted to a list, so it can have a value that matches
            return requirement.operator != "DoesNotExist"
        return bool(values)
