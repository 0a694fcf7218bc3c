"""``SchedulingEnv``: a Gymnasium environment for training scheduling policies with reinforcement learning.

It wraps a ``SteppedReplay``, which replays a trace of jobs and pauses at each scheduling decision.
"""

import operator
import warnings
from collections.abc import Callable, Sequence
from typing import Any, Literal, SupportsIndex, Unpack

import numpy as np

from kubesim.api.resources import PODS
from kubesim.extras import require
from kubesim.kernel.time import HOUR, SECOND
from kubesim.scheduler.state import Bools
from kubesim.studies.replay.amounts import resolve
from kubesim.studies.replay.observations import JobChoice, NodeChoice, Observation
from kubesim.studies.replay.options import SteppingOptions
from kubesim.studies.replay.stepping import JOB, NODE, SteppedReplay
from kubesim.studies.workload import plain_number
from kubesim.workload.node_sources import Nodes
from kubesim.workload.traces.csv_rows import Source
from kubesim.workload.traces.trace import Trace

require("gymnasium", extra="gym")  # if the module is missing, the ImportError names the extra that installs it

import gymnasium  # noqa: E402
from gymnasium import spaces  # noqa: E402

Reward = Callable[[SteppedReplay, float], float]
TraceFunction = Callable[[np.random.Generator], Trace | Source]
SLOTS_MAX = 100_000
EPISODE_DRAWS_MAX = 100  # attempts to draw a workload or a slice of the trace that leads to at least one decision


def waiting_reward(replay: SteppedReplay, waited_seconds: float) -> float:
    """Return minus the hours that all Pods waited during the step, including Pods that never start. This is the default reward."""
    return -waited_seconds * SECOND / HOUR


class SchedulingEnv(gymnasium.Env[Observation, Any]):
    """One step chooses the node of one Pod, or the job that starts next. docs/guides/policies.md lists actions and observations.

    An action that the action mask forbids sets ``info["invalid_action"]``, and a default is used instead: the scheduler chooses the node,
    or the first feasible job starts. The ``info`` of the last step has the run's ``metrics``. An episode counts as truncated if the time
    limit, the option ``until``, ends it.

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
        **options: Unpack[SteppingOptions],
    ) -> None:
        if render_mode is not None:
            raise TypeError(f"render_mode is {render_mode!r}; expected None, because this environment draws nothing")
        if options.get("autoscaler") or options.get("faults"):
            raise ValueError("an environment has fixed spaces, so its nodes cannot change; expected no autoscaler and no faults")
        if decisions not in (NODE, JOB):
            raise ValueError(f'decisions is {decisions!r}; expected "node" or "job", since an environment has one action space')
        self._draw = trace if callable(trace) else None
        first_trace = _drawn(trace, np.random.default_rng(0)) if callable(trace) else trace
        self.replay = SteppedReplay(first_trace, nodes, decisions=decisions, **options)
        _check_count("slots", slots, SLOTS_MAX)
        if episode_jobs is not None:
            _check_count("episode_jobs", episode_jobs, self.replay.whole_trace.job_count)
        self._reward = reward
        self._first_seed = seed
        self._episode_jobs = episode_jobs
        self.resources = self.replay.trace.resources if resources is None else _shown_resources(resources, self.replay.trace)
        self._shows_all_resources = resources is None
        player = self.replay._player
        self._encoding = NodeChoice(player, self.resources) if decisions == NODE else JobChoice(player, self.resources, int(slots))
        self._encode_episode()
        if episode_jobs is None and self._draw is None:
            self._start_episode(None)  # so that a trace without any decision raises ValueError here, and not only in ``reset``
        boxes = {name: spaces.Box(0, largest, shape) for name, (largest, shape) in self._encoding.bounds.items()}
        self.observation_space = spaces.Dict({**boxes, "action_mask": spaces.MultiBinary(self._encoding.action_count)})
        self.action_space = spaces.Discrete(self._encoding.action_count)

    def _start_episode(self, seed: int | None) -> slice | None:
        """Run to the first decision of an episode. Return the slice of the trace's jobs that it runs, or None for all jobs."""
        is_random = self._episode_jobs is not None or self._draw is not None
        for _ in range(EPISODE_DRAWS_MAX if is_random else 1):
            if self._draw is not None:
                self.replay._load(_drawn(self._draw, self.np_random))
            jobs = self._draw_slice()
            if self.replay.reset(seed, jobs) is not None:
                self._encode_episode()
                return jobs
        raise ValueError("the trace offers no decision: no job fits the nodes and the quotas, or none arrives before until")

    def _draw_slice(self) -> slice | None:
        if self._episode_jobs is None:
            return None
        job_count = self.replay.whole_trace.job_count
        count = min(int(self._episode_jobs), job_count)
        first = int(self.np_random.integers(job_count - count + 1))
        return slice(first, first + count)

    def _encode_episode(self) -> None:
        """Prepare the observations and the rewards of the replay's current run."""
        player = self.replay._player
        if player.trace.nodes:
            self._encoding.check_nodes(player)
        hidden = [name for name in player.trace.resources if name not in self.resources]
        if hidden and self._shows_all_resources:
            advice = f"pass resources={[*self.resources, *hidden]} to SchedulingEnv"
            warnings.warn(f"observations do not show {', '.join(hidden)}, which the first trace did not request; {advice}", stacklevel=4)
        self._encoder = self._encoding.encoder(player)
        self._encoded_player = player
        self._waited_seconds = 0.0  # the total wait that earlier steps have already been charged for

    def reset(self, *, seed: SupportsIndex | None = None, options: dict[str, Any] | None = None) -> tuple[Observation, dict[str, Any]]:
        """Start an episode. The seed decides its jobs (``info["jobs"]``) and the scheduler's ties.

        It also decides the order of Pods if the option ``saturate`` is set, which ignores the trace's times and submits Pods in random
        order.
        """
        if options:
            warnings.warn(f"the options of reset have no effect: {', '.join(options)}; pass them to SchedulingEnv", stacklevel=2)
        number = plain_number(self._first_seed if seed is None else seed)
        self._first_seed = None  # the constructor's seed applies only to the first reset
        super().reset(seed=number)
        jobs = self._start_episode(int(self.np_random.integers(2**31)) if number is None else number)
        return self._encoder.observe(self.replay.decision), {} if jobs is None else {"jobs": (jobs.start, jobs.stop)}

    def step(self, action: Any) -> tuple[Observation, float, bool, bool, dict[str, Any]]:
        """Carry out an action, and run to the next decision."""
        replay = self.replay  # its properties are bypassed here, to save their calls
        if replay._player is not self._encoded_player:  # the caller has reset the replay itself
            self._encode_episode()
        choice, is_valid = self._encoder.decode(replay._decisions.current, _action_number(action, self._encoding.action_count))
        decision = replay.step(choice)
        before, self._waited_seconds = self._waited_seconds, replay._wait_tracker.total_seconds
        reward = self._reward(replay, self._waited_seconds - before)
        if reward is None:
            raise TypeError("the function given as reward returned None; expected a number, also at the last step")
        reward = float(reward)
        observation = self._encoder.observe(decision)
        if decision is not None:
            return observation, reward, False, False, {"invalid_action": not is_valid}
        info = {"invalid_action": not is_valid, "metrics": replay.results().metrics}
        return observation, reward, not replay.truncated, replay.truncated, info

    def action_masks(self) -> Bools:
        """Return which actions are allowed. This is the method that sb3-contrib's MaskablePPO calls."""
        if self.replay._player is not self._encoded_player:
            self._encode_episode()
        return self._encoder.observe(self.replay.decision)["action_mask"].view(bool)


def _drawn(draw: TraceFunction, generator: np.random.Generator) -> Trace | Source:
    trace = draw(generator)
    if trace is None:
        raise ValueError("the function given as trace returned None; expected the jobs of an episode")
    return trace


def _shown_resources(names: Sequence[str], trace: Trace) -> tuple[str, ...]:
    """Return the resources under the names that Pods have for them. Raises ValueError, or KeyError for an unknown one."""
    if isinstance(names, str) or not len(names) or PODS in names:
        raise ValueError(f'resources is {names!r}; expected a list of what jobs request, such as ["cpu", "memory", "gpu"]')
    return tuple(resolve(name, trace)[0] for name in names)


def _action_number(action: Any, count: int) -> int:
    """Return an action as an int. It may be a numpy scalar, a whole float, or an array of one item."""
    try:
        number = operator.index(action)
    except TypeError:
        item = np.asarray(action).item() if np.size(action) == 1 else None
        number = int(item) if isinstance(item, int) or (isinstance(item, float) and item.is_integer()) else -1
    if not 0 <= number < count:
        raise ValueError(f"the action is {action!r}; expected a whole number from 0 to {count - 1}")
    return number


def _check_count(name: str, value: object, largest: int) -> None:
    if isinstance(value, bool) or not isinstance(value, int | np.integer) or not 1 <= value <= largest:
        raise ValueError(f"{name} is {value!r}; expected a whole number from 1 to {largest:,}")


gymnasium.register("kubesim/Scheduling-v0", entry_point=f"{__name__}:SchedulingEnv")
