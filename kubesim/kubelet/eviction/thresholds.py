"""Parses the kubelet's node-pressure eviction thresholds, such as ``memory.available<100Mi``, and decides which are met.

A threshold is met when less than its amount is available. It stays met until that amount plus the minimum reclaim is available. A hard
threshold triggers evictions at once, and a soft one after its grace period.

Upstream: pkg/kubelet/eviction/helpers.go (ParseThresholdConfig, thresholdsMet, thresholdsFirstObservedAt, thresholdsMetGracePeriod).
"""

from collections.abc import Iterable, Mapping, Sequence
from functools import lru_cache
from typing import NamedTuple

from kubesim.api import quantity
from kubesim.kernel.time import parse_duration

MEMORY, NODE_FS, IMAGE_FS = "memory.available", "nodefs.available", "imagefs.available"
RESOURCES = {MEMORY: "memory", NODE_FS: "ephemeral-storage", IMAGE_FS: "ephemeral-storage"}  # in upstream's order of eviction: memory first
CONDITIONS = {MEMORY: "MemoryPressure", NODE_FS: "DiskPressure", IMAGE_FS: "DiskPressure"}
HARD_DEFAULT: Mapping[str, str] = {MEMORY: "100Mi", NODE_FS: "10%", IMAGE_FS: "15%"}


class Amount(NamedTuple):
    """An absolute amount, or a share of the capacity in millionths."""

    absolute: int
    millionths: int = 0

    def of(self, capacity: int) -> int:
        """The absolute amount for a given capacity."""
        return capacity * self.millionths // 1_000_000 if self.millionths else self.absolute


class Threshold(NamedTuple):
    """One eviction threshold. A hard one has a ``grace_ns`` of 0."""

    signal: str
    min_available: Amount  # the threshold is met when less than this is available
    grace_ns: int = 0
    reclaim: Amount = Amount(0)  # evictionMinimumReclaim


class Observation(NamedTuple):
    """The available amount and the capacity of a resource."""

    available: int
    capacity: int


Observations = Mapping[str, Observation]  # by eviction signal


@lru_cache(64)  # every cluster parses the defaults
def parse_amount(field: str, text: str) -> Amount:
    """Parse a quantity or a percentage. Raises a ValueError that names ``field``."""
    if text.endswith("%"):
        number = text[:-1]
        percent = float(number) if number.replace(".", "", 1).isdigit() else -1.0
        if 0 <= percent <= 100:
            return Amount(absolute=0, millionths=round(percent * 10_000))
    elif quantity.is_quantity(text) and quantity.value(text) >= 0:
        return Amount(quantity.value(text))
    raise ValueError(f'{field}: {text!r}: expected a quantity that is not negative, or a percentage from "0%" to "100%"')


def parse_thresholds(
    hard: Mapping[str, str], soft: Mapping[str, str], soft_grace: Mapping[str, str], reclaim: Mapping[str, str]
) -> tuple[Threshold, ...]:
    """Parse the thresholds of a kubelet configuration into eviction order. Raises a ValueError that names the invalid field."""
    for field, signals in (("evictionHard", hard), ("evictionSoft", soft), ("evictionSoftGracePeriod", soft_grace)):
        for signal in signals:
            if signal not in RESOURCES:
                raise ValueError(f"{field}: {signal!r}: expected one of {', '.join(RESOURCES)}")
    thresholds = []
    for signal in RESOURCES:
        min_reclaim = parse_amount(f"evictionMinimumReclaim[{signal}]", reclaim.get(signal, "0"))
        if signal in hard:
            thresholds.append(Threshold(signal, parse_amount(f"evictionHard[{signal}]", hard[signal]), grace_ns=0, reclaim=min_reclaim))
        if signal in soft:
            if signal not in soft_grace:
                raise ValueError(f"evictionSoftGracePeriod: {signal!r}: missing: a soft threshold needs a grace period")
            grace_ns = parse_duration(soft_grace[signal])
            if grace_ns <= 0:
                raise ValueError(f"evictionSoftGracePeriod[{signal}]: {soft_grace[signal]!r}: expected a positive duration")
            thresholds.append(Threshold(signal, parse_amount(f"evictionSoft[{signal}]", soft[signal]), grace_ns, min_reclaim))
    return tuple(thresholds)


def met(thresholds: Iterable[Threshold], observations: Observations, enforce_reclaim: bool = False) -> list[Threshold]:
    """The thresholds that are met. With ``enforce_reclaim``, also those whose minimum reclaim is not reached yet."""
    met_thresholds = []
    for threshold in thresholds:
        observation = observations[threshold.signal]
        least = threshold.min_available.of(observation.capacity)
        if enforce_reclaim:
            least += threshold.reclaim.of(observation.capacity)
        if observation.available < least:
            met_thresholds.append(threshold)
    return met_thresholds


def usage_at_threshold(threshold: Threshold, capacity: int) -> int:
    """The lowest usage at which a threshold is met."""
    return capacity - threshold.min_available.of(capacity) + 1


def met_since(thresholds: Sequence[Threshold], before: Mapping[Threshold, int], now_ns: int) -> dict[Threshold, int]:
    """Return the time since which each of the met ``thresholds`` has been met. ``before`` is the result of the previous check."""
    return {threshold: before.get(threshold, now_ns) for threshold in thresholds}


def due(since: Mapping[Threshold, int], now_ns: int) -> list[Threshold]:
    """The thresholds that have been met for their whole grace period."""
    return [threshold for threshold, since_ns in since.items() if now_ns - since_ns >= threshold.grace_ns]
