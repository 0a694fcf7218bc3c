"""TLS: a self-signed CA, a serving certificate for the loopback names, and the administrator's client certificate.

They are generated in a directory on the first start and reused afterwards. Validity uses the wall clock, because real clients verify them.
"""

import datetime
import ipaddress
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from kubesim.filesystem import FileSystem

AUTHORITY = "kubesim-ca"
VALID_DAYS = 3650
# The validity for clients on the virtual clock, whose date may be any.
ALWAYS = datetime.datetime(1970, 1, 1, tzinfo=datetime.UTC), datetime.datetime(9999, 12, 31, tzinfo=datetime.UTC)
NAMES = ("localhost", "kubernetes", "kubernetes.default", "kubernetes.default.svc", "kubernetes.default.svc.cluster.local")
FRONT_PROXY = "front-proxy-client"  # the apiserver's client identity towards aggregated APIs
Key = ec.EllipticCurvePrivateKey


@dataclass(frozen=True, slots=True)
class Pair:
    """A certificate and its key, as PEM."""

    certificate: bytes
    key: bytes


def _name(common_name: str, organizations: Sequence[str] = ()) -> x509.Name:
    parts = [x509.NameAttribute(NameOID.ORGANIZATION_NAME, group) for group in organizations]
    return x509.Name([*parts, x509.NameAttribute(NameOID.COMMON_NAME, common_name)])


def _pem(key: Key) -> bytes:
    return key.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())


def _builder(subject: x509.Name, issuer: x509.Name, key: Key, is_timeless: bool = False) -> x509.CertificateBuilder:
    now = datetime.datetime.now(datetime.UTC)
    start, end = ALWAYS if is_timeless else (now - datetime.timedelta(hours=1), now + datetime.timedelta(days=VALID_DAYS))
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(start)
        .not_valid_after(end)
    )


def make_authority(common_name: str = AUTHORITY, is_timeless: bool = False) -> Pair:
    """Generate a self-signed CA."""
    key = ec.generate_private_key(ec.SECP256R1())
    name = _name(common_name)
    usage = x509.KeyUsage(True, False, True, False, False, True, True, False, False)
    certificate = (
        _builder(name, name, key, is_timeless)
        .add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
        .add_extension(usage, critical=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
        .sign(key, hashes.SHA256())
    )
    return Pair(certificate.public_bytes(serialization.Encoding.PEM), _pem(key))


def _signed(authority: Pair, builder: x509.CertificateBuilder, key: Key) -> Pair:
    signer = serialization.load_pem_private_key(authority.key, None)
    assert isinstance(signer, ec.EllipticCurvePrivateKey)
    signer_certificate = x509.load_pem_x509_certificate(authority.certificate)
    identifier = signer_certificate.extensions.get_extension_for_class(x509.SubjectKeyIdentifier).value
    builder = builder.add_extension(x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(identifier), critical=False)
    certificate = builder.add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True).sign(signer, hashes.SHA256())
    return Pair(certificate.public_bytes(serialization.Encoding.PEM), _pem(key))


def make_server(authority: Pair, addresses: Sequence[str], is_timeless: bool = False) -> Pair:
    """A server certificate for the loopback names and some addresses or names."""
    key = ec.generate_private_key(ec.SECP256R1())
    issuer = x509.load_pem_x509_certificate(authority.certificate).subject
    names: list[x509.GeneralName] = [x509.DNSName(name) for name in NAMES]
    for address in dict.fromkeys(("127.0.0.1", "::1", *addresses)):
        try:
            names.append(x509.IPAddress(ipaddress.ip_address(address)))
        except ValueError:
            names.append(x509.DNSName(address))
    builder = _builder(_name("kube-apiserver"), issuer, key, is_timeless)
    builder = builder.add_extension(x509.SubjectAlternativeName(names), critical=False)
    return _signed(authority, builder.add_extension(x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH]), critical=False), key)


def make_client(authority: Pair, common_name: str, organizations: Sequence[str]) -> Pair:
    """A client certificate: the common name is the user, the organizations are the groups."""
    key = ec.generate_private_key(ec.SECP256R1())
    issuer = x509.load_pem_x509_certificate(authority.certificate).subject
    builder = _builder(_name(common_name, organizations), issuer, key)
    return _signed(authority, builder.add_extension(x509.ExtendedKeyUsage([ExtendedKeyUsageOID.CLIENT_AUTH]), critical=False), key)


def _with_addresses(server: Pair, addresses: Sequence[str]) -> list[str]:
    """The addresses to reissue a server certificate for; none if it has them all, or if the user supplied it."""
    certificate = x509.load_pem_x509_certificate(server.certificate)
    if certificate.issuer != _name(AUTHORITY):
        return []
    known = [str(name.value) for name in certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value]
    return [] if set(addresses) <= set(known) else [name for name in (*known, *addresses) if name not in NAMES]


class Directory:
    """The certificates of a server in a directory; those that are missing are made. Raises OSError."""

    def __init__(self, path: Path, addresses: Sequence[str] = ()) -> None:
        self.path = path
        path.mkdir(parents=True, exist_ok=True, mode=0o700)
        authority = self._pair("ca", make_authority)
        self.server = self._pair("apiserver", lambda: make_server(authority, addresses))
        if wanted := _with_addresses(self.server, addresses):
            self.file("apiserver.crt").unlink()
            self.server = self._pair("apiserver", lambda: make_server(authority, wanted))
        self.admin = self._pair("admin", lambda: make_client(authority, "kubernetes-admin", ["system:masters"]))
        self.authority = authority
        self.proxy_authority = self._pair("front-proxy-ca", lambda: make_authority("front-proxy-ca"))
        self._pair(FRONT_PROXY, lambda: make_client(self.proxy_authority, FRONT_PROXY, []))

    def file(self, name: str) -> Path:
        """The path of a file of the directory."""
        return self.path / name

    def pair_files(self, name: str) -> tuple[str, str]:
        """The paths of a certificate and its key."""
        return str(self.file(f"{name}.crt")), str(self.file(f"{name}.key"))

    def _pair(self, name: str, make: Callable[[], Pair]) -> Pair:
        certificate, key = self.file(f"{name}.crt"), self.file(f"{name}.key")
        if certificate.exists() and key.exists():
            return Pair(certificate.read_bytes(), key.read_bytes())
        pair = make()
        write_private(key, pair.key)
        write_private(certificate, pair.certificate)
        certificate.chmod(0o644)
        return pair


def write_private(path: Path, data: bytes) -> None:
    """Atomically write a file that only its owner can read."""
    FileSystem().write_whole(path, data)
