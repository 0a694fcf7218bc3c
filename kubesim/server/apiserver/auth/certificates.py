"""The API server's TLS certificates: a self-signed CA, a serving certificate, and client certificates such as the administrator's.

They are generated in a directory on the first start and reused afterwards. Their validity period is in wall-clock time, because real
clients verify them. With ``is_always_valid``, a certificate is valid at any date, for clients that run on the simulation's clock.
"""

import datetime
import ipaddress
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from kubesim._base.filesystem import FileSystem

CA_COMMON_NAME = "kubesim-ca"
VALID_DAYS = 3650
# (not before, not after)
UNLIMITED_VALIDITY = datetime.datetime(1970, 1, 1, tzinfo=datetime.UTC), datetime.datetime(9999, 12, 31, tzinfo=datetime.UTC)
SERVER_DNS_NAMES = ("localhost", "kubernetes", "kubernetes.default", "kubernetes.default.svc", "kubernetes.default.svc.cluster.local")
FRONT_PROXY = "front-proxy-client"  # the apiserver's client identity towards aggregated APIs
Key = ec.EllipticCurvePrivateKey


@dataclass(frozen=True, slots=True)
class KeyPair:
    """A certificate and its key, as PEM."""

    certificate: bytes
    key: bytes


def _x509_name(common_name: str, organizations: Sequence[str] = ()) -> x509.Name:
    parts = [x509.NameAttribute(NameOID.ORGANIZATION_NAME, group) for group in organizations]
    return x509.Name([*parts, x509.NameAttribute(NameOID.COMMON_NAME, common_name)])


def key_pem(key: Key | rsa.RSAPrivateKey) -> bytes:
    """Return a private key as unencrypted PEM."""
    return key.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())


def _builder(subject: x509.Name, issuer: x509.Name, key: Key, is_always_valid: bool = False) -> x509.CertificateBuilder:
    now = datetime.datetime.now(datetime.UTC)
    start, end = UNLIMITED_VALIDITY if is_always_valid else (now - datetime.timedelta(hours=1), now + datetime.timedelta(days=VALID_DAYS))
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(start)
        .not_valid_after(end)
    )


def make_authority(common_name: str = CA_COMMON_NAME, is_always_valid: bool = False) -> KeyPair:
    """Generate a self-signed CA."""
    key = ec.generate_private_key(ec.SECP256R1())
    name = _x509_name(common_name)
    usage = x509.KeyUsage(
        digital_signature=True, content_commitment=False, key_encipherment=True, data_encipherment=False, key_agreement=False,
        key_cert_sign=True, crl_sign=True, encipher_only=False, decipher_only=False,
    )  # fmt: skip
    certificate = (
        _builder(name, name, key, is_always_valid)
        .add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
        .add_extension(usage, critical=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
        .sign(key, hashes.SHA256())
    )
    return KeyPair(certificate.public_bytes(serialization.Encoding.PEM), key_pem(key))


def _issue(authority: KeyPair, subject: x509.Name, extensions: Sequence[x509.ExtensionType], is_always_valid: bool = False) -> KeyPair:
    """Generate a key, and a certificate for it that ``authority`` signs."""
    key = ec.generate_private_key(ec.SECP256R1())
    signer = serialization.load_pem_private_key(authority.key, None)
    assert isinstance(signer, Key)
    signer_certificate = x509.load_pem_x509_certificate(authority.certificate)
    builder = _builder(subject, signer_certificate.subject, key, is_always_valid)
    for extension in extensions:
        builder = builder.add_extension(extension, critical=False)
    identifier = signer_certificate.extensions.get_extension_for_class(x509.SubjectKeyIdentifier).value
    builder = builder.add_extension(x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(identifier), critical=False)
    certificate = builder.add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True).sign(signer, hashes.SHA256())
    return KeyPair(certificate.public_bytes(serialization.Encoding.PEM), key_pem(key))


def make_server(authority: KeyPair, addresses: Sequence[str], is_always_valid: bool = False) -> KeyPair:
    """Issue a serving certificate for loopback, the ``kubernetes`` Service and ``addresses``, which are IPs or DNS names."""
    names: list[x509.GeneralName] = [x509.DNSName(name) for name in SERVER_DNS_NAMES]
    for address in dict.fromkeys(("127.0.0.1", "::1", *addresses)):
        try:
            names.append(x509.IPAddress(ipaddress.ip_address(address)))
        except ValueError:
            names.append(x509.DNSName(address))
    extensions = [x509.SubjectAlternativeName(names), x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH])]
    return _issue(authority, _x509_name("kube-apiserver"), extensions, is_always_valid)


def make_client(authority: KeyPair, common_name: str, organizations: Sequence[str], is_always_valid: bool = False) -> KeyPair:
    """Issue a client certificate. Kubernetes takes the common name as the user, and the organizations as the groups."""
    usage = x509.ExtendedKeyUsage([ExtendedKeyUsageOID.CLIENT_AUTH])
    return _issue(authority, _x509_name(common_name, organizations), [usage], is_always_valid)


def _addresses_for_reissue(server: KeyPair, addresses: Sequence[str]) -> list[str]:
    """Return the addresses that a new serving certificate must cover: the current ones and ``addresses``.

    Return an empty list if the certificate can stay, because it covers all of ``addresses`` or because the user supplied it.
    """
    certificate = x509.load_pem_x509_certificate(server.certificate)
    if certificate.issuer != _x509_name(CA_COMMON_NAME):
        return []
    current_addresses = [str(name.value) for name in certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value]
    return (
        []
        if set(addresses) <= set(current_addresses)
        else [name for name in (*current_addresses, *addresses) if name not in SERVER_DNS_NAMES]
    )


class CertificateDirectory:
    """The certificates and keys of a server, loaded from the directory ``path``. Missing ones are generated. Raises OSError.

    ``authority`` is the cluster's CA, and ``proxy_authority`` is the front proxy's CA, which aggregated API servers trust.
    """

    def __init__(self, path: Path, addresses: Sequence[str] = ()) -> None:
        self.path = path
        path.mkdir(parents=True, exist_ok=True, mode=0o700)
        authority = self._load_or_create("ca", make_authority)
        self.server = self._load_or_create("apiserver", lambda: make_server(authority, addresses))
        if all_addresses := _addresses_for_reissue(self.server, addresses):
            self.file("apiserver.crt").unlink()
            self.server = self._load_or_create("apiserver", lambda: make_server(authority, all_addresses))
        self.admin = self._load_or_create("admin", lambda: make_client(authority, "kubernetes-admin", ["system:masters"]))
        self.authority = authority
        self.proxy_authority = self._load_or_create("front-proxy-ca", lambda: make_authority("front-proxy-ca"))
        self._load_or_create(FRONT_PROXY, lambda: make_client(self.proxy_authority, FRONT_PROXY, []))

    def file(self, name: str) -> Path:
        return self.path / name

    def pair_files(self, name: str) -> tuple[str, str]:
        """The paths of a certificate and its key."""
        return str(self.file(f"{name}.crt")), str(self.file(f"{name}.key"))

    def _load_or_create(self, name: str, make: Callable[[], KeyPair]) -> KeyPair:
        certificate, key = self.file(f"{name}.crt"), self.file(f"{name}.key")
        if certificate.exists() and key.exists():
            return KeyPair(certificate.read_bytes(), key.read_bytes())
        pair = make()
        write_private(key, pair.key)
        write_private(certificate, pair.certificate)
        certificate.chmod(0o644)
        return pair


def write_private(path: Path, data: bytes) -> None:
    """Atomically write a file that only its owner can read."""
    FileSystem().write_atomically(path, data)
