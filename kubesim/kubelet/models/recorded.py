"""The model of the fake kubelets with which upstream's behaviour was recorded for the tests. Only ``fake/...`` annotations take time.

They are ``start-delay``, ``ready-after`` (seconds or never), ``run-for``, ``exit-code``, ``exit-codes`` (by completion index, else by
restart) and ``stop-delay`` (seconds from deletion to removal, or never). Without ``run-for`` a container runs for ever.
"""

from dataclasses import dataclass

from kubesim.kernel.rng import Stream
from kubesim.kubelet.facts import INIT, ContainerFacts
from kubesim.kubelet.interfaces.volumes import NEVER_NS
from kubesim.kubelet.models.annotations import PLAIN
from kubesim.kubelet.models.contract import ContainerBehaviour, Image, PodBehaviour
from kubesim.kubelet.models.default import DefaultModel, Latencies
from kubesim.kubelet.models.settings import parse_codes, parse_span
from kubesim.types import Object

INSTANT = Latencies((0, 0), (0, 0), (0, 0), (0, 0), (0, 0), (0, 0), (0, 0))
COMPLETION_INDEX = "batch.kubernetes.io/job-completion-index"


@dataclass
class RecordedModel(DefaultModel):
    """Operations take no time, unless an annotation gives one."""

    latencies: Latencies = INSTANT

    def behaviour(self, pod: Object) -> PodBehaviour:
        """Parse the ``fake/`` annotations. Raises ValueError for an invalid one."""
        annotations: dict[str, str] = pod["metadata"].get("annotations") or {}
        ours = {key[5:]: text for key, text in annotations.items() if key.startswith("fake/")}
        if not ours:
            return PLAIN
        behaviour = ContainerBehaviour()
        if "start-delay" in ours:
            behaviour.start_delay_ns = parse_span(ours["start-delay"])
        if "ready-after" in ours:
            behaviour.ready_after_ns = None if ours["ready-after"] == "never" else parse_span(ours["ready-after"])
        if "run-for" in ours:
            behaviour.run_for_ns = parse_span(ours["run-for"])
        if "stop-delay" in ours:
            behaviour.stop_delay_ns = NEVER_NS if ours["stop-delay"] == "never" else parse_span(ours["stop-delay"])
        behaviour.exit_codes = self._codes(ours, annotations.get(COMPLETION_INDEX))
        return PodBehaviour(behaviour, {})

    def _codes(self, ours: dict[str, str], index: str | None) -> tuple[int, ...]:
        if "exit-codes" not in ours:
            return parse_codes(ours.get("exit-code", "0"))
        codes = parse_codes(ours["exit-codes"])
        return codes if index is None else (codes[min(int(index), len(codes) - 1)],)

    def image(self, image: str) -> Image:
        """Every image is empty."""
        return Image(0)

    def run(
        self, stream: Stream, behaviour: ContainerBehaviour, container: ContainerFacts, restarts: int, stays: bool
    ) -> tuple[int, int] | None:
        """A regular container runs for ever, unless it has ``fake/run-for``."""
        if behaviour.run_for_ns is None and container.kind != INIT:
            return None
        return super().run(stream, behaviour, container, restarts, stays)
