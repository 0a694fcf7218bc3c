"""Which devices, and which shares of them, allocated ResourceClaims hold. A result with admin access holds nothing."""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from kubesim.api.device_claims import allocation_results
from kubesim.scheduler.plugins.devices.capacity import Amounts, share_of
from kubesim.scheduler.plugins.devices.slices import NodePool, Pool
from kubesim.types import Object, ReadOnlyObject


class Usage(NamedTuple):
    """The devices in use among those of a pool or a node. It is hashable, and equal for equal use, whatever the devices are called."""

    exclusive: int = 0  # the set of those that a claim has to itself
    allocated: int = 0  # the set of those that any claim holds
    shares: tuple[tuple[int, tuple[tuple[str, int], ...]], ...] = ()  # the position of each shared one, and what its shares consume


class PoolHoldings:
    """The allocations from one pool, as sums by the name of the device. They outlast the pool's slices."""

    __slots__ = ("_amounts", "_exclusive", "_pool", "_share_counts", "_usage")

    def __init__(self) -> None:
        self._exclusive: dict[str, int] = {}  # more than 1 while two claims stand for one, or after a mistake of another scheduler
        self._share_counts: dict[str, int] = {}
        self._amounts: dict[str, Counter[str]] = {}
        self._pool: Pool | None = None  # the pool for which ``_usage`` was computed; None if it is stale
        self._usage = Usage()

    def add(self, result: ReadOnlyObject, sign: int) -> None:
        """Count one result of an allocation, or release it with ``sign=-1``."""
        name, counts = result["device"], self._share_counts if result.get("shareID") else self._exclusive
        counts[name] = counts.get(name, 0) + sign
        if counts is self._share_counts:
            amounts = self._amounts.setdefault(name, Counter())
            for capacity, amount in share_of(result).items():
                amounts[capacity] += sign * amount
        if not counts[name]:
            del counts[name]
            if counts is self._share_counts:
                del self._amounts[name]
        self._pool = None

    def is_empty(self) -> bool:
        """Whether no claim holds a device."""
        return not self._exclusive and not self._share_counts

    def usage_in(self, pool: Pool) -> Usage:
        """Return the usage by the positions in a generation of the pool."""
        if self._pool is not pool:
            positions = pool.positions
            exclusive = sum([1 << positions[name] for name in self._exclusive if name in positions])
            self._pool, self._usage = pool, Usage(exclusive, exclusive)
            if self._amounts:
                shares = [(positions[name], tuple(amounts.items())) for name, amounts in self._amounts.items() if name in positions]
                allocated = exclusive | sum([1 << position for position, _ in shares])
                self._usage = Usage(exclusive, allocated, tuple(sorted(shares)))
        return self._usage


class Holdings:
    """The allocations from all pools."""

    def __init__(self, claims: Iterable[Object]) -> None:
        self._by_pool: dict[str, PoolHoldings] = {}
        for claim in claims:
            self.add(allocation_results(claim), 1)

    def add(self, results: Iterable[ReadOnlyObject], sign: int) -> dict[str, None]:
        """Count the results of an allocation, or release them with ``sign=-1``. Return the ids of their pools."""
        pool_ids: dict[str, None] = {}
        for result in results:
            if not result.get("adminAccess"):
                pool_id = f"{result['driver']}/{result['pool']}"
                holdings = self._by_pool.get(pool_id) or self._by_pool.setdefault(pool_id, PoolHoldings())
                holdings.add(result, sign)
                if sign < 0 and holdings.is_empty():
                    del self._by_pool[pool_id]
                pool_ids[pool_id] = None
        return pool_ids

    def usage_of(self, pools: Sequence[NodePool]) -> Usage:
        """Return the usage of a node's pools, by the positions of its layout."""
        total, start = UNUSED, 0
        for pool, _ in pools:
            if holdings := self._by_pool.get(pool.id):
                usage = holdings.usage_in(pool)
                if start:
                    shares = tuple([(start + position, amounts) for position, amounts in usage.shares])
                    usage = Usage(
                        total.exclusive | usage.exclusive << start, total.allocated | usage.allocated << start, total.shares + shares
                    )
                total = usage
            start += len(pool.objs)
        return total


UNUSED = Usage()


class DevicesInUse(NamedTuple):
    """The ids of exclusively allocated devices, and the shares of the others."""

    exclusive: Sequence[str]
    shares: Mapping[str, Sequence[Amounts]]


def devices_in_use(claims: Iterable[Object]) -> DevicesInUse:
    """Return the devices that these claims hold, by their ids."""
    exclusive = []
    shares: dict[str, list[Amounts]] = {}
    for result in (result for claim in claims for result in allocation_results(claim) if not result.get("adminAccess")):
        device_id = f"{result['driver']}/{result['pool']}/{result['device']}"
        if result.get("shareID"):
            shares.setdefault(device_id, []).append(share_of(result))
        else:
            exclusive.append(device_id)
    return DevicesInUse(exclusive, shares)
