"""Fit the Pod templates of submitted jobs into the array loop, which was built before they were known.

The loop reads only a template's priority, its share of a GPU, its topology, and its *mask*, the set of nodes that it allows. So one
*stand-in* serves all templates that agree in these, such as those of jobs with their own labels. ``StandIns`` numbers them for a whole run.

Each of the first few stand-ins needs a new loop. After that, a loop has ``SpareTemplates``, into which further ones are written.
"""

from collections.abc import Hashable
from typing import NamedTuple

import numpy as np

from kubesim.api.gpus import SHARE_LABEL, share_of
from kubesim.api.segments import SEGMENT_LABEL, topology_of
from kubesim.studies.replay import open_trace
from kubesim.studies.replay.arrays.plan import Mask, TemplateInfo, mask_of_template, replace_mask
from kubesim.studies.replay.arrays.player import ArrayPlayer
from kubesim.studies.replay.arrays.supported import Unsupported
from kubesim.studies.replay.batch.capacity import NodeCapacity
from kubesim.studies.replay.submissions.levels import PriorityLevels
from kubesim.workload.traces.trace import Template

MASKLESS_FIELDS = ("priority", "priorityClassName", "restartPolicy", "terminationGracePeriodSeconds")
TEMPLATE_GROWTH = 8  # a loop with spare templates has room for this many times its first ones


class Match(NamedTuple):
    """How a template relates to the stand-ins so far."""

    template: Template
    number: int | None  # of its stand-in, or None if it needs a new one
    peer: int | None  # the first stand-in that allows the same nodes, or None
    mask: Mask | None  # set if it has no peer, unless only a new loop can tell


class StandIns:
    """Numbers the stand-ins in ``templates``. The first is the template of a plain job."""

    def __init__(self, plain: Template) -> None:
        self.templates = [plain]
        self._numbers = {_key(plain, peer=0): 0}
        self._peers: dict[Hashable, int] = {_selectors(plain): 0}  # by the text of selectors, and by ``_mask_key``

    def match(self, template: Template, player: ArrayPlayer | None) -> Match:
        """Look a template up. Without a player, which knows the nodes, only equal selectors count as allowing the same nodes."""
        selectors = _selectors(template)
        peer = self._peers.get(selectors)
        if peer is None:
            mask = None if player is None else mask_of(template, player)
            peer = None if mask is None else self._peers.get(_mask_key(mask))
            if peer is None:
                return Match(template, None, None, mask)
            self._peers[selectors] = peer
        return Match(template, self._numbers.get(_key(template, peer)), peer, None)

    def add(self, match: Match) -> int:
        """Return the number of a template's stand-in. Without one, the template becomes the next."""
        if match.number is not None:
            return match.number
        number = len(self.templates)
        self.templates.append(match.template)
        peer = self._peers.setdefault(_selectors(match.template), number)  # it is its own peer if it allows other nodes
        self._numbers[_key(match.template, peer)] = number
        if match.mask is not None:
            self._peers[_mask_key(match.mask)] = number
        return number


class SpareTemplates:
    """The room for further stand-ins in a loop that has not run yet. ``capacity`` is that of its batch queue, or None."""

    def __init__(self, player: ArrayPlayer, capacity: NodeCapacity | None) -> None:
        trace = player.trace
        self._plan = plan = player.shared_plan
        self._profile = player.engine.profile_set.plain_profile()
        self._capacity = capacity
        self._templates = trace.templates = list(trace.templates)
        self._spare_masks = list(range(len(plan.allowed_MB) - trace.spare_mask_count, len(plan.allowed_MB)))

        # An earlier loop may have had the same plan, and have added infos to it.
        known_info_T = np.asarray(plan.info_T)[: len(self._templates)]
        infos = [TemplateInfo._make(fields) for fields in np.asarray(plan.infos)[: known_info_T.max() + 1].tolist()]
        self._has_preemption = any(info.may_preempt for info in infos)
        self._has_shares = any(SHARE_LABEL in template.labels for template in self._templates)

        # Levels without gaps are faster, since the lowest Pods then never look for victims. But they leave no room for other priorities.
        self._fixed_levels = {info.priority: info.priority_level for info in infos}
        self._levels = PriorityLevels(self._fixed_levels) if len(self._fixed_levels) > open_trace.EXACT_VARIANTS_MAX else None
        infos = [info._replace(priority_level=self._level_of(info.priority) or 0) for info in infos]

        spare_count = (TEMPLATE_GROWTH - 1) * len(self._templates)
        plan.infos = self._infos = np.pad(np.array(infos, np.int64), [(0, spare_count), (0, 0)])
        plan.info_T = self._info_T = np.append(known_info_T, len(infos) + np.arange(spare_count))

    def can_take(self, match: Match) -> bool:
        """Return whether the loop can take a new stand-in. It cannot if it was built without preemption or shares, and needs them now."""
        if SEGMENT_LABEL in match.template.labels:  # the loop may lack the domains of its label
            return False
        priority, policy = _priority_and_policy(match.template)
        has_mask = match.peer is not None or (match.mask is not None and bool(self._spare_masks))
        has_room = has_mask and len(self._templates) < len(self._info_T) and self._level_of(priority) is not None
        is_first_preemptor = not self._has_preemption and self._profile.may_preempt(priority, policy)
        is_first_share = not self._has_shares and SHARE_LABEL in match.template.labels
        return has_room and not is_first_preemptor and not is_first_share

    def add(self, match: Match) -> None:
        """Write a stand-in that the loop ``can_take`` into its plan, its trace and its queue."""
        priority, policy = _priority_and_policy(match.template)
        info = TemplateInfo(
            mask=self._add_mask(match),
            priority=priority,
            priority_level=self._fixed_levels[priority] if self._levels is None else self._levels.add(priority),
            may_preempt=self._profile.may_preempt(priority, policy),
            gpu_share=share_of(match.template.labels) if self._plan.shares_gpus else 0,
        )
        self._infos[self._info_T[len(self._templates)]] = info
        self._templates.append(match.template)

    def _level_of(self, priority: int) -> int | None:
        return self._fixed_levels.get(priority) if self._levels is None else self._levels.level_of(priority)

    def _add_mask(self, match: Match) -> int:
        """Return the plan's number for the mask of a new stand-in, and tell the queue of it."""
        if match.peer is not None:
            if self._capacity is not None:
                self._capacity.add_template_like(match.peer)
            return TemplateInfo._make(self._infos[self._info_T[match.peer]].tolist()).mask
        assert match.mask is not None
        if self._capacity is not None:
            allowed_N = np.unpackbits(match.mask.allowed_B.view(np.uint8), count=self._plan.row_count, bitorder="little")
            self._capacity.add_template(allowed_N.view(bool))
        number = self._spare_masks.pop()
        replace_mask(self._plan, number, match.mask)
        return number


def _priority_and_policy(template: Template) -> tuple[int, str | None]:
    return template.spec.get("priority") or 0, template.spec.get("preemptionPolicy")


def _key(template: Template, peer: int) -> Hashable:
    return peer, _priority_and_policy(template), template.labels.get(SHARE_LABEL), topology_of(template.labels, template.spec)


def _selectors(template: Template) -> str:
    """Return a text that is equal for templates whose specs differ only in fields that select no nodes."""
    return repr([(name, value) for name, value in template.spec.items() if name not in MASKLESS_FIELDS])


def _mask_key(mask: Mask) -> Hashable:
    return mask.allowed_B.tobytes(), *mask.reasons


def mask_of(template: Template, player: ArrayPlayer) -> Mask | None:
    """Return a template's mask, or None if the array loop may refuse the template. Building a new loop then reports the reason."""
    if "beta.kubernetes.io" in _selectors(template):
        return None
    try:
        return mask_of_template(player.shared_plan, player.engine, template)
    except Unsupported:
        return None
    finally:
        player.fixed_nodes.forget_samples()
