"""Notice when a plugin's float scores lose their order. As upstream's int64 does, kubesim cuts them to whole numbers.

There are two signs of that. All scores may lie between two neighbouring integers, as fractions from 0 to 1 do. Or the plugin has a
normalization, and relies on that to spread out scores such as -2.31 and -2.48, which are both -2 by then.
"""

import math
import warnings

import numpy as np

from kubesim.scheduler.state import Floats

ADVICE = "or pass the rule as the option `score`, which compares floats"
SAMPLE_SIZE = 100  # the distinct scores that decide about the second sign
SAMPLE_SIZE_MIN = 8  # for a run that ends with fewer
SAMPLED_CALLS_MAX = 1000
LEVELS_MIN = 10  # the whole numbers that the middle half of the sample must span


class CutScoreWatch:
    """Watches the float scores of one plugin.

    Attributes:
        is_watching: Whether further scores can change ``warning``.
    """

    def __init__(self, plugin_name: str, is_normalized: bool) -> None:
        self._name = plugin_name
        self._lowest = math.inf
        self._highest = -math.inf
        self._may_be_fractions = True
        self._fraction_warning = ""
        self._sample: set[float] = set()
        self._calls_left = SAMPLED_CALLS_MAX if is_normalized else 0
        self.is_watching = True

    @property
    def warning(self) -> str:
        """The warning about the scores so far, or ""."""
        return self._fraction_warning or self._sample_warning()

    def add(self, scores_K: Floats) -> None:
        """Look at the finite scores of one call."""
        if self._may_be_fractions:
            self._check_interval(scores_K)
        if self._calls_left:
            self._add_to_sample(scores_K)
        self.is_watching = self._may_be_fractions or self._calls_left > 0

    def _check_interval(self, scores_K: Floats) -> None:
        self._lowest = min(self._lowest, scores_K.min())
        self._highest = max(self._highest, scores_K.max())
        floor = math.floor(self._lowest)
        if self._highest > floor + 1:
            self._may_be_fractions = False
            self._fraction_warning = ""
        elif not self._fraction_warning and (scores_K % 1).any() and (floor == 0 or self._lowest < self._highest):
            # Fractions between 0 and 1 are always suspect. In any other interval, they are suspect only if the scores differ.
            finding = f"the plugin {self._name} scores between {floor} and {floor + 1}"
            self._fraction_warning = f"{finding}, but scores are cut to whole numbers; scale them to 100, {ADVICE}"
            warnings.warn(self._fraction_warning, RuntimeWarning, stacklevel=1)

    def _add_to_sample(self, scores_K: Floats) -> None:
        step = math.ceil(len(scores_K) / SAMPLE_SIZE)  # the nodes of a pool are neighbours, so the first ones are no fair sample
        self._sample.update(scores_K[::step].tolist())
        self._calls_left -= 1
        if len(self._sample) >= SAMPLE_SIZE:
            self._calls_left = 0
        if self._calls_left or self._fraction_warning:
            return
        if warning := self._sample_warning():
            warnings.warn(warning, RuntimeWarning, stacklevel=1)

    def _sample_warning(self) -> str:
        """Return a warning if most of the sampled scores become equal to another, and only a few levels remain."""
        if len(self._sample) < SAMPLE_SIZE_MIN:
            return ""
        scores = sorted(self._sample)
        low = scores[len(scores) // 4]
        high = scores[3 * len(scores) // 4]
        level_count = len(np.unique(np.trunc(scores)))
        is_spread_out = high - low >= LEVELS_MIN
        stays_distinct = 2 * level_count >= len(scores)
        if is_spread_out or stays_distinct:
            return ""
        finding = f"the plugin {self._name} scores mostly between {low:.3g} and {high:.3g}"
        return f"{finding}, but scores are cut to whole numbers before they are normalized; multiply them by 1e6, {ADVICE}"
