"""A model of container behaviour for kubesim's conformance tests, which compare kubesim with recordings of a real control plane.

The recordings were made with fake kubelets, which this model imitates. Every operation is instantaneous, unless the Pod has one of these
``fake/...`` annotations:

- ``start-delay``: the time until a container starts.
- ``ready-after``: the seconds until it is ready, or "never".
- ``run-for``: how long it runs. By default, a regular container runs forever.
- ``exit-code``, or ``exit-codes`` with one code for each completion index of an Indexed Job, and otherwise for each restart.
- ``stop-delay``: the seconds from deletion to removal, or "never".
"""

from dataclasses import dataclass

from kubesim.kernel.rng import Stream
from kubesim.kubelet.facts import INIT, ParsedContainerSpec
from kubesim.kubelet.interfaces.volumes import NEVER_NS
from kubesim.kubelet.models.annotations import DEFAULT_BEHAVIOUR
from kubesim.kubelet.models.contract import ContainerBehaviour, Image, PodBehaviour
from kubesim.kubelet.models.default import DefaultModel, Latencies
from kubesim.kubelet.models.settings import parse_codes, parse_span
from kubesim.types import Object

NO_TIME = (0, 0)  # the (low, high) range of a latency
INSTANT = Latencies(
    sandbox_ns=NO_TIME, start_ns=NO_TIME, resolve_ns=NO_TIME, stop_ns=NO_TIME, hook_ns=NO_TIME, init_run_ns=NO_TIME, work_run_ns=NO_TIME
)
COMPLETION_INDEX = "batch.kubernetes.io/job-completion-index"


@dataclass
class RecordedModel(DefaultModel):
    """Operations take no time, unless an annotation gives one."""

    latencies: Latencies = INSTANT

    def behaviour(self, pod: Object) -> PodBehaviour:
        """Parse the ``fake/`` annotations. Raises ValueError for an invalid one."""
        annotations: dict[str, str] = pod["metadata"].get("annotations") or {}
        settings = {key.removeprefix("fake/"): text for key, text in annotations.items() if key.startswith("fake/")}
        if not settings:
            return DEFAULT_BEHAVIOUR
        behaviour = ContainerBehaviour()
        if "start-delay" in settings:
            behaviour.start_delay_ns = parse_span(settings["start-delay"])
        if "ready-after" in settings:
            behaviour.ready_after_ns = None if settings["ready-after"] == "never" else parse_span(settings["ready-after"])
        if "run-for" in settings:
            behaviour.run_for_ns = parse_span(settings["run-for"])
        if "stop-delay" in settings:
            behaviour.stop_delay_ns = NEVER_NS if settings["stop-delay"] == "never" else parse_span(settings["stop-delay"])
        behaviour.exit_codes = self._exit_codes(settings, annotations.get(COMPLETION_INDEX))
        return PodBehaviour(behaviour, {})

    def _exit_codes(self, settings: dict[str, str], index: str | None) -> tuple[int, ...]:
        if "exit-codes" not in settings:
            return parse_codes(settings.get("exit-code", "0"))
        codes = parse_codes(settings["exit-codes"])
        return codes if index is None else (codes[min(int(index), len(codes) - 1)],)

    def image(self, image: str) -> Image:
        """Return an image of size 0."""
        return Image(0)

    def run(
        self, stream: Stream, behaviour: ContainerBehaviour, container: ParsedContainerSpec, restarts: int, stays: bool
    ) -> tuple[int, int] | None:
        """Return (run time, exit code), or None if the container runs forever. ``stays`` is true if it is expected to keep running.

        Without ``fake/run-for``, only init containers finish.
        """
        if behaviour.run_for_ns is None and container.kind != INIT:
            return None
        return super().run(stream, behaviour, container, restarts, stays)
