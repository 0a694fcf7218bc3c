"""``Embedded.cluster`` and ``Embedded.faults``, which pass each call to the server's thread."""

from collections.abc import Callable
from functools import partial
from operator import attrgetter, methodcaller
from types import FunctionType
from typing import TYPE_CHECKING, Any, Self

from kubesim.cluster.cluster import Cluster
from kubesim.cluster.config import Duration, duration_ns
from kubesim.drive.session import check_intact
from kubesim.faults.api import Fault

if TYPE_CHECKING:
    from kubesim.server.embedded import Embedded

    _ClusterMethods = Cluster  # so that editors know the proxy's methods
else:
    _ClusterMethods = object


class ClusterInThread(_ClusterMethods):
    """A proxy with all methods and properties of ``Cluster``, which it calls in the server's thread.

    ``run_for`` is the same as ``advance``. ``run_until`` and ``run_until_converged`` do not wait for clients; ``Embedded.wait_for`` does.
    """

    def __init__(self, served: "Embedded") -> None:
        self._served = served

    def __repr__(self) -> str:
        return f"<the cluster of {self._served!r}>"

    def advance(self, duration: Duration) -> Self:
        """Advance the clock by a duration such as ``"5m"``. Clients receive their watch events in time order."""
        served = self._served
        served.wait(served._process.driver.advance(duration_ns("duration", duration)))
        check_intact(served._process.driver.kernel)  # checked afterwards, since an event may break the kernel during the advance
        return self

    run_for = advance  # type: ignore[assignment]  # it shows no progress

    def __getattr__(self, name: str) -> Any:
        # A switch of threads costs more than most reads, so a method is looked up and called in one switch.
        if isinstance(getattr(Cluster, name, None), FunctionType):
            return partial(self._call_method, name)
        value = self._served._with_cluster(attrgetter(name))
        return partial(self._call_in_thread, value) if callable(value) else value

    def _call_method(self, name: str, /, *arguments: Any, **options: Any) -> Any:
        result = self._served._with_cluster(methodcaller(name, *arguments, **options))
        return self if isinstance(result, Cluster) else result

    def _call_in_thread(self, method: Callable[..., Any], *arguments: Any, **options: Any) -> Any:
        result = self._served.call(method, *arguments, **options)
        return self if isinstance(result, Cluster) else result


class FaultsInThread:
    """Injects faults into an ``Embedded`` server: ``add("conflict", resource="configmaps", times=2)``, ``random(rate=0.1)``."""

    def __init__(self, served: "Embedded") -> None:
        self._served = served

    def __repr__(self) -> str:
        return f"<the faults of {self._served!r}>"

    def add(self, kind: str, **fields: Any) -> Any:
        """Add a fault of any kind. Raises ValueError if it is invalid.

        For an API fault without a schedule, return the fault, whose ``hits`` counts the affected requests. Otherwise return the fault's
        number.
        """
        return self.read({"kind": kind, **fields})[0]

    def read(self, document: Any) -> list[Any]:
        """Add the faults of a parsed ``--api-faults`` file, and return what ``add`` would for each. Raises ValueError if it is invalid."""
        return self._served.call(self._control.add_faults, document)

    def random(self, rate: float = 0.1, **fields: Any) -> list[Fault]:
        """Add one fault of each kind (or of ``kinds``), each with this probability. Raises ValueError."""
        return self.read({"random": {"rate": rate, **fields}})

    def clear(self) -> None:
        """Remove all faults."""
        self._served.call(self._control.clear_faults)

    @property
    def log(self) -> list[tuple[int, str, str, str, str, str]]:
        """The affected requests, as (time in nanoseconds, fault kind, verb, resource, namespace, name)."""
        return self._served.call(list, self._faults.log)

    @property
    def _control(self) -> Any:
        return self._served._process.app.control

    @property
    def _faults(self) -> Any:
        return self._served._process.app.faults
