"""The random values that a Pod gets once, such as its ``ready-after``, and keeps while the distributions stay the same."""

from collections.abc import Iterator

from kubesim.kernel.rng import Stream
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
    """The values that were drawn for one Pod."""

    def __init__(self) -> None:
        self._values: dict[_Key, int] = {}

    def sample(self, behaviour: PodBehaviour, pod: Object, stream: Stream) -> PodBehaviour:
        """Return a copy of ``behaviour`` with a value for each distribution. Only those that are new to a container are drawn."""
        keys = list(_keys_of(behaviour, pod))
        partly_drawn = behaviour.copy()
        for key in keys:
            if key in self._values:
                name, field, _ = key
                setattr(_unshared(partly_drawn, name), field, self._values[key])
        sampled = partly_drawn.sample(stream)
        self._values = {(name, field, distribution): getattr(sampled.of(name), field) for name, field, distribution in keys}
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
