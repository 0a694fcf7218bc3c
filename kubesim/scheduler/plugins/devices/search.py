"""Choose devices for a Pod's ResourceClaims on one node, for Dynamic Resource Allocation.

As upstream, the result is the first solution of a backtracking search. It goes through claims, requests and devices in order, and tries
combinations, not permutations. ``firstAvailable`` takes the first sub-request that leads to a solution.

Two shortcuts change no result. After a device fails, the devices that are like it are skipped. And if several requests want more devices
than are free, nothing is tried.

A set of devices is an integer with a bit for each position of the layout. A negative integer includes all high positions.

Upstream: k8s.io/dynamic-resource-allocation/structured/internal/incubating/allocator_incubating.go.
"""

from functools import reduce
from itertools import groupby
from operator import or_
from typing import NamedTuple

from kubesim.scheduler.plugins.devices.capacity import Amounts, fits
from kubesim.scheduler.plugins.devices.requests import DEVICES_MAX, DeviceRequest, Match, Option
from kubesim.scheduler.plugins.devices.slices import DeviceError, NodeFailure, positions_in
from kubesim.scheduler.plugins.devices.usage import Usage

TRIES_MAX = 100_000  # the most devices that are tried on one node; this replaces upstream's filterTimeout
EVERY_DEVICE = -1


class Assignment(NamedTuple):
    """One device for one request."""

    request: DeviceRequest
    position: int
    share: Amounts | None  # the capacity that it consumes, if the device is shared


class Search:
    """One search for the claims of a ``Match``, while other claims have a ``Usage`` of its layout."""

    def __init__(self, match: Match, usage: Usage) -> None:
        self._match, self._layout, self._usage = match, match.layout, usage
        self._try_count = 0
        self._all_devices: dict[Option, int] = {}  # what each request for ``All`` must get
        # The partial solution:
        self._chosen: list[Assignment] = []
        self._chosen_counts = [0] * match.claims.claim_count
        self._taken = [0] * match.claims.claim_count  # the devices of each claim that are not shared
        self._busy = usage.exclusive  # those of all claims, of this Pod or another
        self._allowed = [each.with_attribute for each in match.groups]  # the devices that each constraint still allows
        self._shares = {position: [dict(amounts)] for position, amounts in usage.shares}
        self._counters_left: list[list[int]] | None = None  # computed for the first partition

    def run(self) -> list[Assignment] | None:
        """Return the devices in the order of the requests, or None if there is no solution.

        Raises NodeFailure if the search fails on this node only, and DeviceError for a problem that would occur on any node.
        """
        if self._match.needs_sizes:
            self._find_sizes()
        for devices, count in self._match.demands:
            if (devices & ~self._busy).bit_count() < count:
                break
        else:
            if self._serve_request(0):
                return self._chosen
        if self._layout.invalid_pools:
            raise NodeFailure("invalid resource pools were encountered")
        return None

    def _find_sizes(self) -> None:
        """Find the devices of each request for ``All``. Raises the first claim's DeviceError, also if it wants too many."""
        for _, requests in groupby(self._match.options, lambda options: options[0].request.claim_index):
            count = 0
            for options in requests:
                self._all_devices |= {each: self._all_devices_for(each) for each in options if each.request.takes_all}
                count += min(map(self._count_of, options))
            if count > DEVICES_MAX:
                claim_key = options[0].request.claim_key
                raise DeviceError(f"claim {claim_key}: number of requested devices {count} exceeds the claim limit of {DEVICES_MAX}")

    def _all_devices_for(self, option: Option) -> int:
        """Return the devices of a request for ``All``. Raises the DeviceError of the first pool that has one."""
        end = 0
        for pool in self._layout.pools:
            if not pool.is_complete or pool in self._layout.invalid_pools:
                problem = "invalid" if pool.is_complete else "being updated"
                raise option.request.error(f"asks for all devices, but resource pool {pool.id} is currently {problem}")
            end += len(pool.objs)
            for position in positions_in(option.failing & ((1 << end) - 1)):
                option.request.raise_failure_on(self._layout.devices[position])
        return option.selected & ~sum([1 << position for position in self._shares if not self._has_room(option, position)])

    def _count_of(self, option: Option) -> int:
        return self._all_devices[option].bit_count() if option.request.takes_all else option.request.count

    def _serve_request(self, index: int) -> bool:
        """Serve this request and all later ones. Return whether a solution was found."""
        if index == len(self._match.options):
            return True
        for option in self._match.options[index]:
            count = self._count_of(option)
            is_possible = self._chosen_counts[option.request.claim_index] + count <= DEVICES_MAX and (count or not option.request.takes_all)
            if is_possible and self._choose(index, option, count, EVERY_DEVICE):
                return True
        return False

    def _choose(self, index: int, option: Option, missing_count: int, untried: int) -> bool:
        """Choose the missing devices of a request among the ``untried`` ones, and then those of all later requests."""
        if missing_count <= 0:
            return self._serve_request(index + 1)
        request = option.request
        if request.takes_all:
            untried &= self._all_devices[option]
            candidates = untried & -untried & option.suitable  # the lowest bit: ``All`` may skip no device
        else:
            candidates = option.suitable
            for constraint in option.constraints:
                candidates &= self._allowed[constraint]
            candidates = (candidates | option.failing) & untried
        # Admin access may use an allocated device, but not twice in one claim.
        candidates &= ~(self._taken[request.claim_index] if request.has_admin_access else self._busy)
        while candidates:
            bit = candidates & -candidates
            if bit & option.failing:
                request.raise_failure_on(self._layout.devices[bit.bit_length() - 1])
            if self._try(index, option, missing_count, bit):
                return True
            candidates &= ~self._interchangeable_with(bit)
        return False

    def _interchangeable_with(self, bit: int) -> int:
        """Return the devices that could take the place of one device in any solution."""
        alike = self._match.alike(bit.bit_length() - 1)
        if alike == bit:
            return bit
        with_shares = self._usage.allocated & ~self._usage.exclusive  # claims may hold shares of a device that is no longer shareable
        for used in (self._busy, self._usage.exclusive, *self._taken):
            alike &= used if used & bit else ~used
        return bit if bit & with_shares else alike & ~with_shares

    def _try(self, index: int, option: Option, missing_count: int, bit: int) -> bool:
        """Take a device and continue the search; release it if no solution follows."""
        self._try_count += 1
        if self._try_count > TRIES_MAX:
            raise NodeFailure("timed out trying to allocate devices")
        layout, claim_index, position = self._layout, option.request.claim_index, bit.bit_length() - 1
        is_shared = bit & layout.shared
        if (is_shared or position in self._shares) and not self._has_room(option, position):
            return False
        before = self._busy, self._taken[claim_index], self._allowed, self._counters_left
        # A shared device consumes its counters only once, with its first share.
        if bit & layout.partitions and not (is_shared and self._shares.get(position)) and not self._take_counters(position):
            return False
        if option.constraints:
            self._narrow_constraints(option, position)
        share = option.share_at(position) if is_shared else None
        if share is None:
            self._busy |= bit
            self._taken[claim_index] |= bit
        else:
            self._shares.setdefault(position, []).append(share)
        self._chosen.append(Assignment(option.request, position, share))
        self._chosen_counts[claim_index] += 1
        if self._choose(index, option, missing_count - 1, untried=-(bit << 1)):
            return True
        self._chosen_counts[claim_index] -= 1
        self._chosen.pop()
        if share is not None:
            self._shares[position].pop()
        self._busy, self._taken[claim_index], self._allowed, self._counters_left = before
        return False

    def _has_room(self, option: Option, position: int) -> bool:
        share, taken = option.share_at(position), self._shares.get(position)
        return share is not None and (not taken or fits(self._layout.devices[position], share, taken))

    def _take_counters(self, position: int) -> bool:
        """Consume the counters of a partition, unless any counter of its pool would then be overdrawn."""
        counters = self._layout.counters
        by_pool = self._counters_left = self._counters_left or counters.left_by(self._usage.allocated)
        pool_index, needs = counters.needs[position]
        left = by_pool[pool_index].copy()
        for index, amount in needs:
            left[index] -= amount
            if left[index] < 0:
                return False
        if min(left, default=0) < 0:
            return False
        self._counters_left = [*by_pool[:pool_index], left, *by_pool[pool_index + 1 :]]
        return True

    def _narrow_constraints(self, option: Option, position: int) -> None:
        self._allowed = allowed = self._allowed.copy()
        for index in option.constraints:
            if not allowed[index] >> position & 1:  # only a request for ``All`` tries such a device
                device_id = self._layout.devices[position].id
                raise option.request.error(f"cannot add device {device_id} because a claim constraint would not be satisfied")
            constraint = self._match.claims.constraints[index]
            holders = self._match.groups[index].holders[position]
            if constraint.is_match and len(holders) > 1:  # a value of a list counts only if all earlier devices have it too
                earlier = [each.position for each in self._chosen if constraint.applies_to(each.request)]
                holders = [devices for devices in holders if all(devices >> each & 1 for each in earlier)]
            overlapping = reduce(or_, holders, 0)
            allowed[index] &= overlapping if constraint.is_match else ~overlapping


def score_of(chosen: list[Assignment]) -> int:
    """Return the score of a solution, which is higher for the earlier sub-requests of ``firstAvailable``."""
    return sum([request.score for request in {each.request: None for each in chosen}])


def copies_max(match: Match, usage: Usage, limit: int) -> int:
    """Return an upper bound of how often some claims can be allocated, by counting the free devices of each request."""
    for option, *alternatives in match.options:
        request = option.request
        count = (option.selected & ~usage.allocated).bit_count() if request.takes_all else request.count
        if count and not (alternatives or request.has_admin_access or option.failing or option.suitable & match.layout.shared):
            limit = min(limit, (option.suitable & ~usage.exclusive).bit_count() // count)
    return limit
