"""Tell whether the host of a real connection is an IP address or loopback, without a DNS lookup."""

from ipaddress import IPv4Address, IPv6Address, ip_address

Address = IPv4Address | IPv6Address


def parse_address(host: str) -> Address | None:
    """Parse an IP address, unwrapping an IPv4-mapped one. Return None for a host name."""
    try:
        address = ip_address(host)
    except ValueError:
        return None
    return getattr(address, "ipv4_mapped", None) or address


def is_loopback(host: str) -> bool:
    address = parse_address(host)
    return address.is_loopback if address else host.lower().rstrip(".") == "localhost"
