"""``SchedulingEnv``: a stepped replay as a Gymnasium environment.

Dimension key: N nodes, R resources of the trace.
"""

import warnings
from collections.abc import Callable
from typing import Any

import numpy as np

from kubesim.kernel.time import HOUR, SECOND
from kubesim.results.table import require
from kubesim.studies.replay.decisions import Decision
from kubesim.studies.replay.stepping import SteppedReplay

require("gymnasium", "gym")

import gymnasium  # noqa: E402
from gymnasium import spaces  # noqa: E402

Observation = dict[str, Any]
Reward = Callable[[SteppedReplay, float], float]


def waiting_reward(replay: SteppedReplay, waited_seconds: float) -> float:
    """Minus the hours waited by the Pods that were bound during the step. An episode's sum is minus their total wait."""
    return -waited_seconds * SECOND / HOUR


class SchedulingEnv(gymnasium.Env[Observation, Any]):
    """One step places one Pod. Action ``n`` is the node of row ``n``, and action N leaves the choice to the scheduler.

    An observation has ``request`` (R,), ``free`` and ``allocatable`` (N, R), each as a share of the largest node, and ``action_mask``
    (N + 1,). A masked action counts as N, and sets ``info["invalid_action"]``. The last ``info`` has the run's ``metrics``.

    Args:
        trace: As in ``replay``.
        nodes: As in ``replay``.
        reward: Called after each step with the ``SteppedReplay``, and the seconds waited by the Pods that were bound during the step.
        seed: Of the episodes, until ``reset`` gets one.
        render_mode: None; nothing is drawn.
        options: Other arguments of ``SteppedReplay``.

    Attributes:
        resources (tuple): The names of the R resources.
        replay (SteppedReplay): The replay.
    """

    def __init__(
        self,
        trace: Any,
        nodes: Any = None,
        *,
        reward: Reward = waiting_reward,
        seed: int | None = None,
        render_mode: None = None,
        **options: Any,
    ) -> None:
        if render_mode is not None:
            raise TypeError(f"render_mode is {render_mode!r}; expected None, because this environment draws nothing")
        self._first_seed = seed
        if options.get("autoscaler") or options.get("faults"):
            raise ValueError("an environment has a fixed set of actions, so its nodes cannot change; expected no autoscaler and no faults")
        self.replay, self._reward = SteppedReplay(trace, nodes, **options), reward
        self.resources = self.replay.trace.resources
        first = self._first(None)
        self._size_NR = allocatable_NR = np.column_stack([first.allocatable(name) for name in self.resources])
        self._columns = np.array([self.replay.table.columns.find(name) for name in self.resources])
        largest_R = np.maximum(allocatable_NR.max(axis=0), 1)
        self._scale_R, self._largest_NR = 1 / largest_R, np.tile(largest_R.astype(np.float32), (len(allocatable_NR), 1))
        self._allocatable_NR = allocatable_NR.astype(np.float32) / self._largest_NR
        count, shape = len(allocatable_NR), allocatable_NR.shape
        shares = {name: spaces.Box(0, 1, size) for name, size in (("request", shape[1:]), ("free", shape), ("allocatable", shape))}
        self.observation_space = spaces.Dict({**shares, "action_mask": spaces.MultiBinary(count + 1)})
        self.action_space = spaces.Discrete(count + 1)

    def _first(self, seed: int | None) -> Decision:
        decision = self.replay.reset(seed)
        if decision is None:
            raise ValueError("the trace offers no decision: it has only gangs, or Pods that fit on no node")
        return decision

    def reset(self, *, seed: int | None = None, options: dict[str, Any] | None = None) -> tuple[Observation, dict[str, Any]]:
        """Start an episode. The seed decides the scheduler's ties, and the order of Pods with ``saturate``."""
        if options:
            warnings.warn(f"the options of reset have no effect: {', '.join(options)}; pass them to SchedulingEnv", stacklevel=2)
        seed, self._first_seed = self._first_seed if seed is None else seed, None
        super().reset(seed=seed)
        return self._observe(self._first(int(self.np_random.integers(2**31)) if seed is None else seed)), {}

    def step(self, action: Any) -> tuple[Observation, float, bool, bool, dict[str, Any]]:
        """Place the Pod, and run to the next decision."""
        replay, count = self.replay, len(self._allocatable_NR)
        row = action if type(action) is int or np.size(action) != 1 else np.asarray(action).item()
        if isinstance(row, float) and row.is_integer():
            row = int(row)
        if not isinstance(row, int) or not 0 <= row <= count:
            raise ValueError(f"the action is {action!r}; expected a whole number from 0 to {count}")
        is_node = row < count and replay.decision is not None and bool(replay.decision.feasible[row])
        waited = replay.wait_seconds
        decision = replay.step(row if is_node else None)
        info: dict[str, Any] = {"invalid_action": row < count and not is_node}
        if decision is None:
            info["metrics"] = replay.results().metrics
        return self._observe(decision), float(self._reward(replay, replay.wait_seconds - waited)), decision is None, False, info

    def action_masks(self) -> Any:
        """Return which actions are allowed; bool (N + 1,). This is the method that sb3-contrib's MaskablePPO calls."""
        mask = np.zeros(len(self._allocatable_NR) + 1, bool)
        mask[-1] = True
        if self.replay.decision is not None:
            mask[:-1] = self.replay.decision.feasible
        return mask

    def _observe(self, decision: Decision | None) -> Observation:
        used_NR = self.replay.table.used_NR[: len(self._size_NR)].take(self._columns, axis=1)
        free_NR = (self._size_NR - used_NR).astype(np.float32)
        free_NR /= self._largest_NR
        if decision is None:
            request_R = np.zeros(len(self.resources), np.float32)
        else:
            request_R = (self.replay.trace.requests_PR[decision.index] * self._scale_R).astype(np.float32)
        mask = self.action_masks().view(np.int8)
        return {"request": request_R, "free": free_NR, "allocatable": self._allocatable_NR.copy(), "action_mask": mask}


gymnasium.register("kubesim/Scheduling-v0", entry_point=f"{__name__}:SchedulingEnv")
