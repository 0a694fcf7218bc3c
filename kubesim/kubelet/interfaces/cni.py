"""CNI: the Pod CIDRs and addresses of nodes, and the allocation of Pod IPs. ``kubesim.network`` models reachability.

Each node has a /24. Its addresses are allocated round-robin, as by the host-local plugin, so a freed address is reused as late as possible.
``.0``, ``.1`` (the bridge) and ``.255`` are never allocated.

Upstream: containernetworking/plugins (host-local, bridge), cluster CIDR 10.244.0.0/16 of kubeadm and flannel.
"""

from kubesim.api.names import is_plain_ipv4

NODE_COUNT_MAX = 262_144
PRIVATE_RANGE_COUNT = 256 + 127 * 256  # the /24 ranges in 10.244.0.0/16, and in the 127 other /16 ranges of 10.128.0.0/9
FIRST_HOST = 2  # the last octet of the first Pod address in a /24


def pod_cidr(node_index: int) -> str:
    """The Pod range of the n-th node: 10.244.n.0/24 for the first 256, then 10.128.0.0/9 in order without 10.244.

    Nodes after the first 32,768 continue in the reserved range 240.0.0.0/6. Raises ValueError from ``NODE_COUNT_MAX`` on.
    """
    if node_index < 256:
        return f"10.244.{node_index}.0/24"
    if node_index >= NODE_COUNT_MAX:
        raise ValueError(f"node_index: {node_index}: expected less than {NODE_COUNT_MAX}: there are no more /24 ranges for Pods")
    if node_index >= PRIVATE_RANGE_COUNT:
        first, second, third = (node_index - PRIVATE_RANGE_COUNT).to_bytes(3)
        return f"{240 + first}.{second}.{third}.0/24"
    second_octet, third_octet = divmod(node_index - 256, 256)
    second_octet += 128
    return f"10.{second_octet if second_octet < 244 else second_octet + 1}.{third_octet}.0/24"


def node_address(node_index: int) -> str:
    """Return the address of the n-th node, from 172.16.0.0/12. Its last octet is never 0 or 255."""
    subnet_index, host_index = divmod(node_index, 254)
    second_octet, third_octet = divmod(subnet_index, 256)
    return f"172.{16 + second_octet}.{third_octet}.{host_index + 1}"


CniOutcome = tuple[str, str]  # the result of ADD: (address, "") or ("", error)


class CniPlugin:
    """Allocates the Pod IPs of one node, from an IPv4 CIDR with at least four addresses."""

    __slots__ = ("_address_count", "_base", "_next_offset", "_offset_by_owner", "_prefix", "_used_offsets")

    def __init__(self, cidr: str) -> None:
        address, _, bits = cidr.partition("/")
        if not bits.isdigit() or not 0 < int(bits) <= 30:
            raise ValueError(f"podCIDR: {cidr!r}: expected an IPv4 range with at least four addresses, for example 10.244.0.0/24")
        if not is_plain_ipv4(address):
            raise ValueError(f"podCIDR: {cidr!r}: expected an IPv4 range, for example 10.244.0.0/24")
        size = 1 << (32 - int(bits))
        # A /24 is the common case, and its addresses are formatted from a string prefix. Other ranges use the integer ``_base``.
        self._prefix = address.rpartition(".")[0] + "." if bits == "24" else ""
        self._base = 0 if self._prefix else int.from_bytes(bytes(map(int, address.split(".")))) & ~(size - 1)
        self._address_count = size - 3  # without the network, the bridge and the broadcast address
        # Addresses are stored as offsets from the first one that can be allocated.
        self._next_offset = 0
        self._used_offsets: set[int] = set()
        self._offset_by_owner: dict[str, int] = {}  # by the uid of the Pod that owns the sandbox

    def add(self, owner: str) -> CniOutcome:
        """Allocate an address for a sandbox, or return the one that it has. O(1) unless the range is nearly full."""
        existing_offset = self._offset_by_owner.get(owner)
        if existing_offset is not None:
            return self._address_at(existing_offset), ""
        used = self._used_offsets
        if len(used) >= self._address_count:
            bridge_address, last_address = self._address_at(-1), self._address_at(self._address_count - 1)
            return "", f"no IP addresses available in range set: {bridge_address}-{last_address}"
        offset = self._next_offset
        while offset in used:
            offset = offset + 1 if offset + 1 < self._address_count else 0
        self._next_offset = offset + 1 if offset + 1 < self._address_count else 0
        used.add(offset)
        self._offset_by_owner[owner] = offset
        return (f"{self._prefix}{offset + FIRST_HOST}" if self._prefix else self._address_at(offset)), ""

    def reserve(self, owner: str, address: str) -> None:
        """Mark the address of an existing sandbox as used, if it is in this range."""
        if is_plain_ipv4(address):
            number = int.from_bytes(bytes(map(int, address.split("."))))
            offset = (number & 255 if self._prefix else number - self._base) - FIRST_HOST
            if 0 <= offset < self._address_count and offset not in self._used_offsets and self._address_at(offset) == address:
                self._used_offsets.add(offset)
                self._offset_by_owner[owner] = offset

    def delete(self, owner: str) -> None:
        """Free a sandbox's address. As the CNI specification requires, an unknown sandbox is no error."""
        offset = self._offset_by_owner.pop(owner, None)
        if offset is not None:
            self._used_offsets.remove(offset)

    def reset(self) -> None:
        """Free all addresses, after a reboot."""
        self._offset_by_owner.clear()
        self._used_offsets.clear()

    @property
    def is_full(self) -> bool:
        """Whether every address is in use."""
        return len(self._used_offsets) >= self._address_count

    def _address_at(self, offset: int) -> str:
        if self._prefix:
            return f"{self._prefix}{offset + FIRST_HOST}"
        number = self._base + offset + FIRST_HOST
        return f"{number >> 24}.{number >> 16 & 255}.{number >> 8 & 255}.{number & 255}"
