"""``SchedulingEnv``: a Gymnasium environment for training scheduling policies with reinforcement learning.

It wraps a ``SteppedReplay``, which replays a trace of jobs and pauses at each scheduling decision.
"""

import operator
import warnings
from collections.abc import Callable, Sequence
from copy import copy
from typing import Any, Literal, Self, SupportsIndex, Unpack

import numpy as np

from kubesim._base.extras import require
from kubesim._core.replay.episodes import Episode
from kubesim.kernel.time import HOUR, SECOND
from kubesim.scheduler.state import Bools
from kubesim.studies.configuration import plain_number
from kubesim.studies.replay.decision_run import JOB, NODE
from kubesim.studies.replay.observations import JobChoice, NodeChoice, Observation, Reward, shown_resources
from kubesim.studies.replay.options import SteppingOptions
from kubesim.studies.replay.stepping import SteppedReplay
from kubesim.studies.workload import Workload
from kubesim.workload.node_sources import Nodes
from kubesim.workload.traces.csv_rows import Source
from kubesim.workload.traces.trace import PODS_MAX, Trace

require("gymnasium", extra="gym")  # if the module is missing, the ImportError names the extra that installs it

import gymnasium  # noqa: E402
from gymnasium import spaces  # noqa: E402

TraceFunction = Callable[[np.random.Generator], Trace | Source]
SLOTS_MAX = 100_000
EPISODE_DRAWS_MAX = 100  # attempts to draw a workload or a slice of the trace that leads to at least one decision


def waiting_reward(replay: SteppedReplay, waited_seconds: float) -> float:
    """Return minus the hours that all Pods waited during the step, including Pods that never start. This is the default reward."""
    return -waited_seconds * SECOND / HOUR


class SchedulingEnv(gymnasium.Env[Observation, Any]):
    """One step chooses the node of one Pod, or the job that starts next. docs/guides/episodes.md lists actions and observations.

    An action that the action mask forbids sets ``info["invalid_action"]``, and a default is used instead: the scheduler chooses the node,
    or the first feasible job starts. The ``info`` of the last step has the run's ``metrics``. An episode counts as truncated if the time
    limit, the option ``until``, ends it. Each warning of the runs is given once, as a Python warning.

    A column of GPUs counts whole GPUs and fractions, in every episode. If there are two such columns, that of ``"nvidia.com/gpu"`` counts
    only whole ones. An episode that requests a resource which the observations lack gives a warning.

    Args:
        trace: The jobs to schedule, as for the function ``replay``. Or a function that draws the jobs of each episode from the
            environment's ``numpy.random.Generator``. The constructor also calls it once, to learn the resources.
        nodes: The cluster's nodes, as for the function ``replay``.
        reward: Called after each step with the ``SteppedReplay``, and the seconds that all Pods waited during the step.
        seed: Seeds the episodes, unless ``reset`` is given a seed.
        render_mode: None; nothing is drawn.
        decisions: What a step chooses: ``"node"`` or ``"job"``.
        slots: With ``"job"``, how many waiting jobs an observation shows.
        episode_jobs: Each episode runs this many consecutive jobs, from a random position in the trace. By default it runs all jobs.
        resources: The resources that an observation shows, such as ``["cpu", "gpu"]``. By default, those of the first trace.
        metrics: Whether the ``info`` of the last step has the ``metrics``.
        options: Other arguments of ``SteppedReplay``.

    Attributes:
        resources (tuple): The names of the resources, in the order of the columns of an observation.
        replay (SteppedReplay): The underlying replay.
    """

    def __init__(
        self,
        trace: Trace | Source | TraceFunction,
        nodes: Nodes | None = None,
        *,
        reward: Reward = waiting_reward,
        seed: SupportsIndex | None = None,
        render_mode: None = None,
        decisions: Literal["node", "job"] = "node",
        slots: int = 32,
        episode_jobs: int | None = None,
        resources: Sequence[str] | None = None,
        metrics: bool = True,
        **options: Unpack[SteppingOptions],
    ) -> None:
        if render_mode is not None:
            raise TypeError(f"render_mode is {render_mode!r}; expected None, because this environment draws nothing")
        if options.get("autoscaler") or options.get("faults"):
            raise ValueError("an environment has fixed spaces, so its nodes cannot change; expected no autoscaler and no faults")
        if decisions not in (NODE, JOB):
            raise ValueError(f'decisions is {decisions!r}; expected "node" or "job", since an environment has one action space')
        if metrics not in (False, True):
            raise ValueError(f"metrics is {metrics!r}; expected True or False")
        self.__reports_metrics = metrics
        self.__draw = trace if callable(trace) else None
        first_trace = _drawn(trace, np.random.default_rng(0)) if callable(trace) else trace
        self.replay = SteppedReplay(first_trace, nodes, decisions=decisions, **options)
        player = self.replay._run.player
        check_count("slots", slots, SLOTS_MAX)
        if episode_jobs is not None:
            check_count("episode_jobs", episode_jobs, _job_count(self.replay._run.workload) if self.__draw is None else PODS_MAX)
        self.__reward = None if reward is waiting_reward else reward  # compiled code has the default
        self.__first_seed = seed
        self.__episode_jobs = episode_jobs
        self.resources = player.trace.resources if resources is None else shown_resources(resources, player.trace)
        self.__shows_all_resources = resources is None
        self._kubesim_choice = NodeChoice(player, self.resources) if decisions == NODE else JobChoice(player, self.resources, int(slots))
        self.__has_nodes_of_trace = bool(player.trace.nodes)
        self.__lacks_results = True  # the warnings about the nodes show only in results
        self.__follow_replay()
        if episode_jobs is None and self.__draw is None:
            self.__start_episode(None)  # so that a trace without any decision raises ValueError here, and not only in ``reset``
        boxes = {name: spaces.Box(0, largest, shape) for name, (largest, shape) in self._kubesim_choice.bounds.items()}
        self.observation_space = spaces.Dict({**boxes, "action_mask": spaces.MultiBinary(self._kubesim_choice.action_count)})
        self._kubesim_key_order: dict[str, None] = dict.fromkeys(self.observation_space.spaces)  # as in Gymnasium's vector environments
        self.action_space = spaces.Discrete(self._kubesim_choice.action_count)

    def _kubesim_sibling(self, index: int) -> Self:
        """Return another environment like this new one, whose seed is higher by ``index``.

        The two share what was read from the options, and give each warning once.
        """
        other = copy(self)
        if self.__first_seed is not None:
            other.__first_seed = operator.index(self.__first_seed) + index
        other.replay = self.replay._sibling()
        other.__lacks_results = False
        other.__follow_replay()
        return other

    def __start_episode(self, seed: int | None) -> slice | None:
        """Run to the first decision of an episode. Return the slice of the trace's jobs that it runs, or None for all jobs."""
        replay = self.replay
        is_random = self.__episode_jobs is not None or self.__draw is not None
        skipped_warnings: list[str] = []
        for _ in range(EPISODE_DRAWS_MAX if is_random else 1):
            workload = replay._run.workload if self.__draw is None else replay._runs.read(_drawn(self.__draw, self.np_random))
            jobs = None if self.__episode_jobs is None else self.__draw_slice(_job_count(workload), int(self.__episode_jobs))
            replay._kubesim_change(replay._reset, workload, seed, jobs)
            if not replay._kubesim_decision_run().has_ended:
                self.__follow_replay()
                self.replay._kubesim_warnings.give(skipped_warnings)
                return jobs
            skipped_warnings += replay._kubesim_read("results").warnings
        problem = "the trace offers no decision: no job fits the nodes and the quotas, or none arrives before until"
        raise ValueError("\n  ".join([problem, *replay._kubesim_read("results").warnings]))

    def __draw_slice(self, job_count: int, wanted_count: int) -> slice:
        count = min(wanted_count, job_count)
        first = int(self.np_random.integers(job_count - count + 1))
        return slice(first, first + count)

    def __follow_replay(self) -> None:
        """Make the replay's current run the episode."""
        if self.replay._run.player.trace.nodes or self.__has_nodes_of_trace:
            self._kubesim_choice.check_nodes(self.replay._run.player)
        self._kubesim_episode = self._kubesim_choice.episode(self.replay, self.__reward)

    def _kubesim_current_episode(self) -> Episode:
        if self.replay._run.player is not self._kubesim_episode.player:  # the caller has reset the replay itself
            self.__follow_replay()
            self.__warn_of_input()
        return self._kubesim_episode

    def __warn_of_input(self) -> None:
        texts = list(self.replay._kubesim_decision_run().prepared.input_warnings())
        if self.__shows_all_resources and (hidden := self._kubesim_choice.hidden_resources(self.replay._run.player.trace)):
            advice = f"pass resources={[*self.resources, *hidden]} to SchedulingEnv"
            texts.append(f"observations do not show {', '.join(hidden)}, which the first trace did not request; {advice}")
        self.replay._kubesim_warnings.give(texts)

    def reset(self, *, seed: SupportsIndex | None = None, options: dict[str, Any] | None = None) -> tuple[Observation, dict[str, Any]]:
        """Start an episode. The seed decides its jobs (``info["jobs"]``) and the scheduler's ties.

        It also decides the order of Pods if the option ``saturate`` is set, which ignores the trace's times and submits Pods in random
        order.
        """
        info = self._kubesim_reset(seed, options)
        return self._kubesim_episode.observe(self._kubesim_choice.blank, self._kubesim_key_order), info

    def _kubesim_reset(self, seed: SupportsIndex | None, options: dict[str, Any] | None) -> dict[str, Any]:
        if options:
            warnings.warn(f"the options of reset have no effect: {', '.join(options)}; pass them to SchedulingEnv", stacklevel=3)
        number = plain_number(self.__first_seed if seed is None else seed)
        self.__first_seed = None  # the constructor's seed applies only to the first reset
        super().reset(seed=number)
        jobs = self.__start_episode(int(self.np_random.integers(2**31)) if number is None else number)
        self.__warn_of_input()
        return {} if jobs is None else {"jobs": (jobs.start, jobs.stop)}

    def step(self, action: Any) -> tuple[Observation, float, bool, bool, dict[str, Any]]:
        """Carry out an action, and run to the next decision."""
        episode = self._kubesim_current_episode()
        number = action_number(action, self._kubesim_choice.action_count)
        outcome = episode.step(number, self._kubesim_choice.blank, self._kubesim_key_order)
        if episode.has_ended:
            outcome[-1].update(self._kubesim_finish())
        return outcome

    def _kubesim_finish(self) -> dict[str, Any]:
        """Give the warnings of an episode that has ended, and return what its last info has in addition."""
        run = self.replay._kubesim_decision_run().prepared
        player = self.replay._run.player
        may_results_warn = self.__lacks_results or not player.is_played_whole
        if not self.__reports_metrics and not may_results_warn:
            self.replay._kubesim_warnings.give(run.play_warnings())
            return {}
        self.__lacks_results = False
        results = self.replay.results()
        return {"metrics": results.metrics} if self.__reports_metrics else {}

    def action_masks(self) -> Bools:
        """Return which actions are allowed. This is the method that sb3-contrib's MaskablePPO calls."""
        return self._kubesim_current_episode().observe(self._kubesim_choice.blank, self._kubesim_key_order)["action_mask"].view(bool)


def _drawn(draw: TraceFunction, generator: np.random.Generator) -> Trace | Source:
    trace = draw(generator)
    if trace is None:
        raise ValueError("the function given as trace returned None; expected the jobs of an episode")
    return trace


def _job_count(workload: Workload) -> int:
    assert workload.trace is not None
    return workload.trace.job_count


def action_number(action: Any, count: int) -> int:
    """Return an action as an int. It may be a numpy scalar, a whole float, or an array of one item."""
    try:
        number = operator.index(action)
    except TypeError:
        item = np.asarray(action).item() if np.size(action) == 1 else None
        number = int(item) if isinstance(item, int) or (isinstance(item, float) and item.is_integer()) else -1
    if not 0 <= number < count:
        raise ValueError(f"the action is {action!r}; expected a whole number from 0 to {count - 1}")
    return number


def check_count(name: str, value: object, largest: int) -> None:
    """Raise ValueError unless an argument is a whole number from 1 to ``largest``."""
    if isinstance(value, bool) or not isinstance(value, int | np.integer) or not 1 <= value <= largest:
        raise ValueError(f"{name} is {value!r}; expected a whole number from 1 to {largest:,}")


gymnasium.register("kubesim/Scheduling-v0", entry_point=f"{__name__}:SchedulingEnv")
gymnasium.register(
    "kubesim/SchedulingVector-v0",  # an id of its own, because ``make_vec`` takes no wrappers for one with a vector entry point
    entry_point=f"{__name__}:SchedulingEnv",
    vector_entry_point="kubesim.studies.vector_environment:SchedulingVectorEnv",
)
