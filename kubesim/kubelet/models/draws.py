"""The random values that a Pod gets once, such as its ``ready-after``, and keeps while the distributions stay the same."""

from collections.abc import Iterator

from kubesim.kernel.rng import keyed_stream
from kubesim.kubelet.models.contract import DRAWN_ONCE, ContainerBehaviour, PodBehaviour
from kubesim.kubelet.models.distribution import Distribution
from kubesim.kubelet.shell.environment import CONTAINER_LISTS
from kubesim.types import Object

DEFAULT = ""  # stands for ``PodBehaviour.default`` among the names of containers
_Key = tuple[str, str, Distribution]  # the name of a container, one of its fields, and the distribution in that field


def has_distributions(behaviour: PodBehaviour) -> bool:
    """Whether there is anything to draw for a Pod."""
    for each in (behaviour.default, *behaviour.by_container.values()):
        for field in DRAWN_ONCE:
            if isinstance(getattr(each, field), Distribution):
                return True
    return False


class Draws:
    """The values that were drawn for one Pod. Each has its own stream, which depends on ``seed`` and the Pod's uid."""

    def __init__(self, seed: int) -> None:
        self.seed = seed
        self._values: dict[_Key, int] = {}

    def sample(self, behaviour: PodBehaviour, pod: Object) -> PodBehaviour:
        """Return a copy of ``behaviour`` with a value for each distribution. Only those that are new to a container are drawn."""
        sampled = behaviour.copy()
        values: dict[_Key, int] = {}
        for key in _keys_of(behaviour, pod):
            name, field, distribution = key
            owner = name if name in behaviour.by_container else DEFAULT  # containers without settings of their own share a value
            value = self._values.get(key)
            if value is None and owner != name:
                value = values[DEFAULT, field, distribution]
            if value is None:
                value = distribution.draw(keyed_stream(self.seed, f"{pod['metadata']['uid']}/{owner}/{field}", 0))
            values[key] = value
        for (name, field, _), value in values.items():
            if getattr(sampled.of(name), field) != value:
                setattr(_unshared(sampled, name), field, value)
        self._values = values
        return sampled


def _keys_of(behaviour: PodBehaviour, pod: Object) -> Iterator[_Key]:
    """Yield a key for each value that a Pod needs."""
    # Containers without settings of their own are listed too, since an edit of any setting can give them some, or take them away.
    containers = [each["name"] for group in CONTAINER_LISTS for each in pod["spec"].get(group) or ()]
    for name in dict.fromkeys((DEFAULT, *containers, *behaviour.by_container)):
        for field in DRAWN_ONCE:
            value = getattr(behaviour.of(name), field)
            if isinstance(value, Distribution):
                # A user's model may give its parameters in lists or arrays, which cannot be hashed.
                yield name, field, Distribution(value.kind, tuple(value.values), tuple(value.shares))


def _unshared(behaviour: PodBehaviour, name: str) -> ContainerBehaviour:
    """Return the behaviour of a container. One that had the default gets a copy, so that it can be edited alone."""
    return behaviour.default if name == DEFAULT else behaviour.by_container.setdefault(name, behaviour.default.copy())
