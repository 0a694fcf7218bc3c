"""``SchedulingEnv``: a Gymnasium environment for training scheduling policies with reinforcement learning.

It wraps a ``SteppedReplay``, which replays a trace of jobs and pauses at each scheduling decision.
"""

import warnings
from collections.abc import Callable
from typing import Any, Literal, Unpack

import numpy as np

from kubesim.extras import require
from kubesim.kernel.time import HOUR, SECOND
from kubesim.scheduler.state import Bools
from kubesim.studies.replay.observations import JobChoice, NodeChoice, Observation
from kubesim.studies.replay.options import SteppingOptions
from kubesim.studies.replay.stepping import JOB, NODE, SteppedReplay
from kubesim.workload.node_sources import Nodes
from kubesim.workload.traces.csv_rows import Source
from kubesim.workload.traces.trace import Trace

require("gymnasium", extra="gym")  # if the module is missing, the ImportError names the extra that installs it

import gymnasium  # noqa: E402
from gymnasium import spaces  # noqa: E402

Reward = Callable[[SteppedReplay, float], float]
SLOTS_MAX = 100_000
EPISODE_DRAWS_MAX = 100  # attempts to draw a random slice of the trace that leads to at least one decision


def waiting_reward(replay: SteppedReplay, waited_seconds: float) -> float:
    """Return minus the hours that all Pods waited during the step, including Pods that never start. This is the default reward."""
    return -waited_seconds * SECOND / HOUR


class SchedulingEnv(gymnasium.Env[Observation, Any]):
    """One step chooses the node of one Pod, or the job that starts next. docs/guides/policies.md lists actions and observations.

    An action that the action mask forbids sets ``info["invalid_action"]``, and a default is used instead: the scheduler chooses the node,
    or the first feasible job starts. The ``info`` of the last step has the run's ``metrics``. An episode counts as truncated if the time
    limit, the option ``until``, ends it.

    Args:
        trace: The jobs to schedule, as for the function ``replay``.
        nodes: The cluster's nodes, as for the function ``replay``.
        reward: Called after each step with the ``SteppedReplay``, and the seconds that all Pods waited during the step.
        seed: Seeds the episodes, unless ``reset`` is given a seed.
        render_mode: None; nothing is drawn.
        decisions: What a step chooses: ``"node"`` or ``"job"``.
        slots: With ``"job"``, how many waiting jobs an observation shows.
        episode_jobs: Each episode runs this many consecutive jobs, from a random position in the trace. By default it runs all jobs.
        options: Other arguments of ``SteppedReplay``.

    Attributes:
        resources (tuple): The names of the resources, in the order of the columns of an observation.
        replay (SteppedReplay): The underlying replay.
    """

    def __init__(
        self,
        trace: Trace | Source,
        nodes: Nodes | None = None,
        *,
        reward: Reward = waiting_reward,
        seed: int | None = None,
        render_mode: None = None,
        decisions: Literal["node", "job"] = "node",
        slots: int = 32,
        episode_jobs: int | None = None,
        **options: Unpack[SteppingOptions],
    ) -> None:
        if render_mode is not None:
            raise TypeError(f"render_mode is {render_mode!r}; expected None, because this environment draws nothing")
        if options.get("autoscaler") or options.get("faults"):
            raise ValueError("an environment has fixed spaces, so its nodes cannot change; expected no autoscaler and no faults")
        if decisions not in (NODE, JOB):
            raise ValueError(f'decisions is {decisions!r}; expected "node" or "job", since an environment has one action space')
        self.replay = SteppedReplay(trace, nodes, decisions=decisions, **options)
        _check_count("slots", slots, SLOTS_MAX)
        if episode_jobs is not None:
            _check_count("episode_jobs", episode_jobs, self.replay.whole_trace.job_count)
        self._reward = reward
        self._first_seed = seed
        self._episode_jobs = episode_jobs
        self._waited_seconds = 0.0  # the total wait that earlier steps have already been charged for
        self.resources = self.replay.trace.resources
        # Encodes the replay's state as observations, and decodes action numbers into choices.
        self._encoding = NodeChoice(self.replay) if decisions == NODE else JobChoice(self.replay, slots)
        if episode_jobs is None:
            self._start_episode(None)  # so that a trace without any decision raises ValueError here, and not only in ``reset``
        boxes = {name: spaces.Box(0, largest, shape) for name, (largest, shape) in self._encoding.bounds.items()}
        self.observation_space = spaces.Dict({**boxes, "action_mask": spaces.MultiBinary(self._encoding.action_count)})
        self.action_space = spaces.Discrete(self._encoding.action_count)

    def _start_episode(self, seed: int | None) -> slice | None:
        """Run to the first decision of an episode. Return the slice of the trace's jobs that it runs, or None for all jobs."""
        count = self._episode_jobs
        for _ in range(1 if count is None else EPISODE_DRAWS_MAX):
            jobs = None
            if count is not None:
                first = int(self.np_random.integers(self.replay.whole_trace.job_count - count + 1))
                jobs = slice(first, first + count)
            if self.replay.reset(seed, jobs) is not None:
                self._encoding.reset()
                self._waited_seconds = 0.0
                return jobs
        raise ValueError("the trace offers no decision: no job fits the nodes and the quotas, or none arrives before until")

    def reset(self, *, seed: int | None = None, options: dict[str, Any] | None = None) -> tuple[Observation, dict[str, Any]]:
        """Start an episode. The seed decides its jobs (``info["jobs"]``) and the scheduler's ties.

        It also decides the order of Pods if the option ``saturate`` is set, which ignores the trace's times and submits Pods in random
        order.
        """
        if options:
            warnings.warn(f"the options of reset have no effect: {', '.join(options)}; pass them to SchedulingEnv", stacklevel=2)
        if seed is None:
            seed = self._first_seed
        self._first_seed = None  # the constructor's seed applies only to the first reset
        super().reset(seed=seed)
        jobs = self._start_episode(int(self.np_random.integers(2**31)) if seed is None else seed)
        return self._observe(), {} if jobs is None else {"jobs": (jobs.start, jobs.stop)}

    def step(self, action: Any) -> tuple[Observation, float, bool, bool, dict[str, Any]]:
        """Carry out an action, and run to the next decision."""
        replay = self.replay
        last = self._encoding.action_count - 1
        # Unwrap a NumPy scalar or an array of one item.
        number = action
        if type(action) is not int and np.size(action) == 1:
            number = np.asarray(action).item()
        if isinstance(number, float) and number.is_integer():
            number = int(number)
        if not isinstance(number, int) or not 0 <= number <= last:
            raise ValueError(f"the action is {action!r}; expected a whole number from 0 to {last}")
        choice, is_valid = self._encoding.decode_action(number)
        is_over = replay.step(choice) is None
        info: dict[str, Any] = {"invalid_action": not is_valid}
        if is_over:
            info["metrics"] = replay.results().metrics
        before = self._waited_seconds
        self._waited_seconds = replay.total_wait_seconds
        reward = float(self._reward(replay, self._waited_seconds - before))
        return self._observe(), reward, is_over and not replay.truncated, replay.truncated, info

    def action_masks(self) -> Bools:
        """Return which actions are allowed. This is the method that sb3-contrib's MaskablePPO calls."""
        return self._encoding.mask()

    def _observe(self) -> Observation:
        observation = self._encoding.observe()
        observation["action_mask"] = self._encoding.mask().view(np.int8)
        return observation


def _check_count(name: str, value: object, largest: int) -> None:
    if isinstance(value, bool) or not isinstance(value, int | np.integer) or not 1 <= value <= largest:
        raise ValueError(f"{name} is {value!r}; expected a whole number from 1 to {largest:,}")


gymnasium.register("kubesim/Scheduling-v0", entry_point=f"{__name__}:SchedulingEnv")
