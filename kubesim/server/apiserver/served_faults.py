"""The faults of a served cluster, from HTTP, the pytest fixture and ``--api-faults``."""

from collections.abc import Callable, Iterable
from functools import cache
from typing import Any, cast

from kubesim.api.problems import Problem
from kubesim.faults import api
from kubesim.faults.contract import Fault, Target
from kubesim.faults.injector import Injector
from kubesim.faults.interceptor import Faults
from kubesim.faults.registry import all_kinds
from kubesim.faults.scenario import from_value, read_scenario
from kubesim.kernel.loop import Kernel


class ServedFaults:
    """Injects faults into the served ``Cluster``. A server that lacks components has no Cluster and supports only API faults."""

    def __init__(self, kernel: Kernel, rules: Faults, injector: Callable[[], Injector] | None, warn: Callable[[Iterable[str]], None]):
        self.kernel, self.api, self._warn = kernel, rules, warn
        self._injector = injector or cache(lambda: Injector(cast(Target, self)))
        self._kinds = None if injector else {name: kind for name, kind in all_kinds().items() if name in api.KINDS}
        self._numbers: dict[int, int] = {}  # the id of a rule -> the number of its fault

    def warn(self, problem: Problem) -> None:
        """Print a warning from the fault parser."""
        self._warn([str(problem)])

    def add(self, document: Any) -> list[Any]:
        """Inject faults. Returns the rule for each untimed API fault, and the fault number for the others. Raises ValueError."""
        return self._inject(from_value(document, self._injector().target, self._kinds, self.warn))

    def add_file(self, path: str) -> None:
        """Inject the faults of a file, if one is named. Raises ValueError."""
        if path:
            self._inject(read_scenario(path, self._injector().target, self._kinds, self.warn))

    def _inject(self, faults: list[Fault]) -> list[Any]:
        self.api.check_room(sum(fault.kind.name in api.KINDS and not fault.at_ns for fault in faults))
        return [self._injector().schedule(fault) if fault.at_ns else self._begin(fault) for fault in faults]

    def _begin(self, fault: Fault) -> Any:
        number = self._injector().begin(fault)
        if fault.kind.name in api.KINDS:
            self._numbers[self.api.faults[-1].id] = number
        return self.api.faults[-1] if fault.is_rule else number

    def remove(self, rule_id: int) -> int:
        """End the API fault with this rule; return how many there were."""
        count = self.api.remove(rule_id)
        self._injector().end(self._numbers.pop(rule_id, 0))
        return count

    def clear(self) -> int:
        """End all faults; return how many API faults there were."""
        count = self.api.remove()
        self._injector().end_all()
        self._numbers.clear()
        return count
