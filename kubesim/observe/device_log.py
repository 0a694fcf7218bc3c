"""What the recorder keeps of Dynamic Resource Allocation: each version of the ResourceSlices and DeviceClasses, and each Pod's devices."""

from collections.abc import Callable, Iterable, Mapping
from typing import NamedTuple

from kubesim._core.observe.pod_history import PodRecord
from kubesim.api.device_claims import CLAIMS, CLASSES, SLICES
from kubesim.api.meta import name_of
from kubesim.scheduler.plugins.devices import held_devices
from kubesim.scheduler.state import consumers_of
from kubesim.types import Object


class Version(NamedTuple):
    """The state of a slice or a class from ``time_ns`` on. ``obj`` is None once it is removed."""

    time_ns: int
    resource: str
    name: str
    obj: Object | None


class DeviceLog:
    """Takes in the writes of slices, classes and claims. ``pods`` has the recorder's records by uid.

    Attributes:
        versions: In the order of time.
        devices_by_pod: A Pod's record ``number`` -> the name of a claim that was reserved for it -> the ids of the claim's devices.
    """

    def __init__(self, pods: Mapping[str, PodRecord]) -> None:
        self._pods = pods
        self._latest: dict[tuple[str, str], Object] = {}
        self.versions: list[Version] = []
        self.devices_by_pod: dict[int, dict[str, list[str]]] = {}

    def on_write(self, time_ns: int, resource: str, obj: Object, is_removed: bool = False) -> None:
        key = resource, name_of(obj)
        if resource == CLAIMS:
            for record in filter(None, (self._pods.get(each["uid"]) for each in consumers_of(obj))):
                self.devices_by_pod.setdefault(record.number, {})[name_of(obj)] = held_devices(obj)
        elif is_removed:
            if self._latest.pop(key, None) is not None:
                self.versions.append(Version(time_ns, *key, None))
        elif key not in self._latest or self._latest[key].get("spec") != obj.get("spec"):
            self._latest[key] = obj
            self.versions.append(Version(time_ns, *key, obj))

    def resync(self, now_ns: int, objects: Callable[[str], Iterable[Object]]) -> None:
        """Catch up with the store."""
        gone = dict(self._latest)
        for resource in (CLASSES, SLICES, CLAIMS):
            for obj in objects(resource):
                gone.pop((resource, name_of(obj)), None)
                self.on_write(now_ns, resource, obj)
        for (resource, _), obj in gone.items():
            self.on_write(now_ns, resource, obj, is_removed=True)
