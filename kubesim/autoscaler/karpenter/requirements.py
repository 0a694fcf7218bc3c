"""What is known about the labels of a node that is not launched yet. Upstream: pkg/scheduling/requirements.go."""

from collections.abc import Iterable, Mapping
from typing import Self

from kubesim.api.node_labels import INSTANCE_TYPE, OLD_LABELS, OLD_ZONE, ZONE
from kubesim.scheduler.state import Requirement

# The labels that a cloud also sets under an old key. Karpenter reads each old key as the current one.
OLD_KEYS = {
    **OLD_LABELS,
    INSTANCE_TYPE: "beta.kubernetes.io/instance-type",
    ZONE: OLD_ZONE,
    "topology.kubernetes.io/region": "failure-domain.beta.kubernetes.io/region",
}
_CURRENT_KEYS = {old: current for current, old in OLD_KEYS.items()}


def current_key(key: str) -> str:
    """The key that Karpenter reads for this one."""
    return _CURRENT_KEYS.get(key, key)


def of_labels(labels: Mapping[str, str]) -> list[Requirement]:
    """A requirement for each label."""
    return [Requirement(key, "In", (value,)) for key, value in labels.items()]


class Requirements(dict[str, tuple[Requirement, ...]]):
    """Requirements by label, which must all hold. A label without any may have every value."""

    def plus(self, added: Iterable[Requirement]) -> Self:
        """A copy with more requirements."""
        merged = type(self)(self)
        for requirement in added:
            key = current_key(requirement.key)
            if requirement not in merged.get(key, ()):
                merged[key] = (*merged.get(key, ()), requirement)
        return merged

    def allows(self, key: str, value: str) -> bool:
        """Whether a label may have this value."""
        return all(each.matches(value) for each in self.get(key, ()))

    def listed(self, key: str) -> list[str] | None:
        """The values that a label may have; None unless a requirement lists them."""
        values = next((each.values for each in self.get(key, ()) if each.operator == "In"), None)
        return None if values is None else [value for value in values if self.allows(key, value)]

    def may_match(self, requirement: Requirement) -> bool:
        """Whether the node could turn out to match. A label about which nothing is known counts as absent."""
        key = current_key(requirement.key)
        if key not in self:
            return requirement.matches(None)
        values = self.plus([requirement]).listed(key)
        return requirement.operator != "DoesNotExist" if values is None else bool(values)
