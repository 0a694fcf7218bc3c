"""Reconstruct the Service network of a cluster dump: its CIDR, and the cluster IPs that are already allocated.

The CIDR is that of a dumped ServiceCIDR, or else a range that covers the dumped Services. Each cluster IP gets an IPAddress object, so that
the simulated apiserver does not give it to a new Service.
"""

from ipaddress import IPv4Address, IPv4Network

from kubesim.api.meta import key_of, name_of, namespace_of
from kubesim.api.names import is_plain_ipv4
from kubesim.apiserver.bootstrap import APISERVER_PORT
from kubesim.snapshot.model import Snapshot

SERVICE_CIDRS = "servicecidrs.networking.k8s.io"
IP_ADDRESSES = "ipaddresses.networking.k8s.io"
PREFIX_MAX = 20  # an inferred CIDR is at least as large as a /20


def add_service_network(snapshot: Snapshot) -> None:
    """Set the Service CIDR, and reserve the addresses of the dumped Services."""
    services = snapshot.all("services")
    allocated_ips = {ip for service in services for ip in service["spec"].get("clusterIPs", ()) if is_plain_ipv4(ip)}
    # The default ServiceCIDR, "kubernetes", comes first.
    service_cidrs = sorted(snapshot.all(SERVICE_CIDRS), key=lambda each: name_of(each) != "kubernetes")
    ipv4_cidrs = [cidr for each in service_cidrs for cidr in each["spec"]["cidrs"] if ":" not in cidr]
    if ipv4_cidrs:
        snapshot.service_cidr = ipv4_cidrs[0]
    elif allocated_ips:
        snapshot.service_cidr = _covering_cidr([int(IPv4Address(ip)) for ip in allocated_ips])
        snapshot.warn("the Service CIDR is taken to be the range that covers the dumped Services", [snapshot.service_cidr], minor=True)
    ipv6_services = (key_of(service) for service in services if any(":" in ip for ip in service["spec"].get("clusterIPs", ())))
    snapshot.warn("new Pods and Services get IPv4 addresses only, although Services have IPv6 ones", ipv6_services, minor=True)

    # The API server's own Service, "kubernetes", gets the first free address if the dump lacks it, or is headless if none is free.
    all_ips = map(str, IPv4Network(snapshot.service_cidr).hosts())
    first_free_ip = next((ip for ip in all_ips if ip not in allocated_ips), "None")
    ports = [{"name": "https", "port": 443, "targetPort": APISERVER_PORT}]
    spec = {
        "clusterIP": first_free_ip,
        "clusterIPs": [first_free_ip],
        "ports": ports,
        "ipFamilies": ["IPv4"],
        "ipFamilyPolicy": "SingleStack",
    }
    snapshot.get_or_add_placeholder("services", "default", "kubernetes", spec=spec)

    # Reserve the addresses.
    for service in snapshot.all("services"):
        parent = {"resource": "services", "namespace": namespace_of(service), "name": name_of(service)}
        for ip in filter(is_plain_ipv4, service["spec"].get("clusterIPs", ())):
            snapshot.get_or_add_placeholder(IP_ADDRESSES, "", ip, spec={"parentRef": parent})


def _covering_cidr(addresses: list[int]) -> str:
    """Return the smallest CIDR, of at least a /20, that contains all these IPv4 addresses."""
    common_bits = 32 - (min(addresses) ^ max(addresses)).bit_length()  # the leading bits in which all addresses agree
    return str(IPv4Network((min(addresses), min(common_bits, PREFIX_MAX)), strict=False))
