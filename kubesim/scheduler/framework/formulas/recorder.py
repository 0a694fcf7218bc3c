"""Call a user's score function with symbols."""

from collections.abc import Callable
from typing import Any

import numpy as np

from kubesim.interruptions import raise_if_interruption
from kubesim.scheduler.framework.formulas.recording import NotRecorded, Recording
from kubesim.scheduler.framework.formulas.symbols import Symbol
from kubesim.scheduler.framework.formulas.terms import Term
from kubesim.scheduler.framework.formulas.values import constant_of, is_symbol


class SymbolicPod:
    """A ``ScoredPod`` that returns symbols."""

    def __init__(self, recording: Recording, pod: Any) -> None:
        self._recording = recording
        self._pod = pod

    def request(self, resource: str) -> Symbol:
        """As in ``ScoredPod``."""
        amount = self._pod.request(resource)
        return Symbol(self._recording, [self._recording.graph("request", detail=str.__str__(resource))], amount)


class SymbolicNodes:
    """A ``ScoredNodes`` that returns symbols."""

    def __init__(self, recording: Recording, nodes: Any) -> None:
        self._recording = recording
        self._nodes = nodes

    def __len__(self) -> int:
        return len(self._nodes)

    def free(self, resource: str) -> Symbol:
        """As in ``ScoredNodes``."""
        return self._field("free", resource)

    def used(self, resource: str) -> Symbol:
        """As in ``ScoredNodes``."""
        return self._field("used", resource)

    def allocatable(self, resource: str) -> Symbol:
        """As in ``ScoredNodes``."""
        return self._field("allocatable", resource)

    @property
    def gpu_free(self) -> Symbol:
        """As in ``ScoredNodes``."""
        free_KG = self._nodes.gpu_free
        terms = [self._recording.graph("field", detail=("gpu_free", device)) for device in range(free_KG.shape[1])]
        return Symbol(self._recording, terms, free_KG)

    def _field(self, kind: str, resource: str) -> Symbol:
        amounts_K = getattr(self._nodes, kind)(resource)
        return Symbol(self._recording, [self._recording.graph("field", detail=(kind, str.__str__(resource)))], amounts_K)


def record(function: Callable[..., Any], pod: Any, nodes: Any) -> Recording:
    """Return what a call shows. The function's errors and numpy's warnings are dropped, so a plain call must raise them."""
    recording = Recording(len(nodes))
    without_warnings: dict[str, Any] = {kind: "ignore" for kind, action in np.geterr().items() if action == "warn"}
    try:
        with np.errstate(**without_warnings):
            answer = function(SymbolicPod(recording, pod), SymbolicNodes(recording, nodes))
        term = _term_of_answer(recording, answer)
        if not recording.refusal:
            recording.set_score(term)
    except Exception as error:
        raise_if_interruption(error)
        recording.refuse(str(error) if isinstance(error, NotRecorded) else f"a call that needs real arrays ({type(error).__name__})")
    finally:
        recording.is_over = True
    return recording


def _term_of_answer(recording: Recording, answer: Any) -> Term:
    if not is_symbol(answer):
        return constant_of(recording, answer, ndim=1)
    if answer._recording is not recording or answer._mask is not None or np.ndim(answer._real) != 1:
        raise NotRecorded("an answer that is not an array of the nodes")
    return answer._terms[0]
