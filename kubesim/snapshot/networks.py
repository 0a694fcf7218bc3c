"""Reconstruct the Service network of a cluster dump: its CIDR, and the cluster IPs that are already allocated."""

from ipaddress import IPv4Address, IPv4Network

from kubesim.api.meta import key_of, name_of, namespace_of
from kubesim.api.names import is_plain_ipv4
from kubesim.apiserver.bootstrap import APISERVER_PORT
from kubesim.snapshot.model import Snapshot

SERVICE_CIDRS, IP_ADDRESSES = "servicecidrs.networking.k8s.io", "ipaddresses.networking.k8s.io"
PREFIX_MAX = 20  # an inferred CIDR is at least as large as a /20


def add_service_network(snapshot: Snapshot) -> None:
    """Set the Service CIDR, and reserve the addresses of the dumped Services."""
    services = snapshot.all("services")
    taken = {ip for service in services for ip in service["spec"].get("clusterIPs", ()) if is_plain_ipv4(ip)}
    ranges = sorted(snapshot.all(SERVICE_CIDRS), key=lambda each: name_of(each) != "kubernetes")
    dumped = [cidr for each in ranges for cidr in each["spec"]["cidrs"] if ":" not in cidr]
    if dumped:
        snapshot.service_cidr = dumped[0]
    elif taken:
        snapshot.service_cidr = _covering_cidr([int(IPv4Address(ip)) for ip in taken])
        snapshot.warn("the Service CIDR is taken to be the range that covers the dumped Services", [snapshot.service_cidr], minor=True)
    ipv6_services = (key_of(service) for service in services if any(":" in ip for ip in service["spec"].get("clusterIPs", ())))
    snapshot.warn("new Pods and Services get IPv4 addresses only, although Services have IPv6 ones", ipv6_services, minor=True)
    first_free_ip = next((str(ip) for ip in IPv4Network(snapshot.service_cidr).hosts() if str(ip) not in taken), "None")
    ports = [{"name": "https", "port": 443, "targetPort": APISERVER_PORT}]
    spec = {
        "clusterIP": first_free_ip,
        "clusterIPs": [first_free_ip],
        "ports": ports,
        "ipFamilies": ["IPv4"],
        "ipFamilyPolicy": "SingleStack",
    }
    snapshot.stand_in("services", "default", "kubernetes", spec=spec)
    for service in snapshot.all("services"):
        parent = {"resource": "services", "namespace": namespace_of(service), "name": name_of(service)}
        for ip in filter(is_plain_ipv4, service["spec"].get("clusterIPs", ())):
            snapshot.stand_in(IP_ADDRESSES, "", ip, spec={"parentRef": parent})


def _covering_cidr(addresses: list[int]) -> str:
    common_bits = 32 - (min(addresses) ^ max(addresses)).bit_length()
    return str(IPv4Network((min(addresses), min(common_bits, PREFIX_MAX)), strict=False))
