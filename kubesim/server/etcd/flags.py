"""The flags of ``kubesim etcd``, with etcd's names and defaults, and their validation.

Upstream: etcd ``server/embed/config.go``.
"""

from collections.abc import Iterable
from dataclasses import dataclass, field
from ipaddress import ip_address
from pathlib import Path
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

from kubesim._core.etcd.backend import QUOTA_BYTES
from kubesim.etcd.api.urls import check_url
from kubesim.etcd.auth.passwords import COST
from kubesim.etcd.txn import OPERATIONS_MAX
from kubesim.kernel.time import HOUR, MILLISECOND, SECOND, parse_duration

if TYPE_CHECKING:  # --help should not import the member
    from kubesim.etcd.api.context import ApiSettings
    from kubesim.etcd.members.member_settings import MemberSettings
    from kubesim.etcd.members.membership import MemberInfo

CLIENT_URL = "http://localhost:2379"
PEER_URL = "http://localhost:2380"
ELECTION_MS_MAX = 50_000
SNAPSHOT_TIMEOUT_NS = 60 * SECOND  # a snapshot of a million keys takes 10 s on an idle machine
PERIODIC, REVISION = "periodic", "revision"


class BadFlags(Exception):
    """The flags are invalid; the message is for the user."""


@dataclass(slots=True)
class Tls:
    """The TLS flags for either client or peer connections."""

    cert_file: str = ""
    key_file: str = ""
    trusted_ca_file: str = ""
    client_cert_auth: bool = False

    @property
    def is_given(self) -> bool:
        """Whether there is a certificate."""
        return bool(self.cert_file or self.key_file)

    def check(self, prefix: str) -> None:
        """Raise BadFlags for an incomplete set of certificate flags."""
        if bool(self.cert_file) != bool(self.key_file):
            raise BadFlags(f"--{prefix}cert-file and --{prefix}key-file belong together; one is missing")
        if self.client_cert_auth and not (self.trusted_ca_file and self.is_given):
            raise BadFlags(f"--{prefix}client-cert-auth needs --{prefix}trusted-ca-file, --{prefix}cert-file and --{prefix}key-file")


@dataclass(slots=True)
class Flags:
    """All flags as they were given; ``check`` validates them."""

    name: str = "default"
    data_dir: str = ""
    listen_client_urls: str = CLIENT_URL
    advertise_client_urls: str = ""
    listen_peer_urls: str = PEER_URL
    initial_advertise_peer_urls: str = PEER_URL
    initial_cluster: str = ""
    initial_cluster_state: str = "new"
    initial_cluster_token: str = "etcd-cluster"
    quota_backend_bytes: int = 0  # 0 selects the default, and a negative number disables the quota
    max_txn_ops: int = OPERATIONS_MAX
    max_request_bytes: int = 3 << 19  # 1.5 MiB
    auto_compaction_mode: str = PERIODIC
    auto_compaction_retention: str = "0"
    unsafe_no_fsync: bool = False
    strict_reconfig_check: bool = True
    auth_token_ttl: int = 300  # seconds
    bcrypt_cost: int = COST
    heartbeat_interval: int = 100  # milliseconds
    election_timeout: int = 1000  # milliseconds
    snapshot_count: int = 10_000
    watch_progress_notify_interval: str = "10m"
    client_tls: Tls = field(default_factory=Tls)
    peer_tls: Tls = field(default_factory=Tls)

    # -- validation, and values derived from the flags

    @property
    def directory(self) -> Path:
        return Path(self.data_dir or f"{self.name}.etcd")

    def check(self) -> None:
        """Validate the flags. Raises BadFlags."""
        for name in ("listen_client_urls", "listen_peer_urls", "initial_advertise_peer_urls", "advertise_client_urls"):
            if getattr(self, name) or name != "advertise_client_urls":  # only this flag may be empty
                parsed = urls(getattr(self, name), name.replace("_", "-"))
                if name.startswith("listen_"):
                    _check_listen_hosts(parsed, name.replace("_", "-"))
        if not self.name:
            raise BadFlags("--name is empty; expected a unique member name")
        if self.initial_cluster_state not in ("new", "existing"):
            raise BadFlags(f"--initial-cluster-state is {self.initial_cluster_state!r}; expected new or existing")
        if self.auto_compaction_mode not in (PERIODIC, REVISION):
            raise BadFlags(f"--auto-compaction-mode is {self.auto_compaction_mode!r}; expected periodic or revision")
        self._check_numbers()
        self.client_tls.check("")
        self.peer_tls.check("peer-")
        # The next three calls parse flags only to raise BadFlags; their results are not needed.
        self.compaction()
        _parse_duration_flag(self.watch_progress_notify_interval, "watch-progress-notify-interval")
        self.members()

    def _check_numbers(self) -> None:
        for name in ("max_txn_ops", "max_request_bytes", "auth_token_ttl", "heartbeat_interval", "election_timeout", "snapshot_count"):
            if getattr(self, name) <= 0:
                raise BadFlags(f"--{name.replace('_', '-')} is {getattr(self, name)}; expected a number above 0")
        if 5 * self.heartbeat_interval > self.election_timeout:
            raise BadFlags(
                f"--election-timeout is {self.election_timeout} ms and --heartbeat-interval {self.heartbeat_interval} ms; "
                "expected an election timeout of at least 5 heartbeats"
            )
        if self.election_timeout > ELECTION_MS_MAX:
            raise BadFlags(f"--election-timeout is {self.election_timeout} ms; expected at most {ELECTION_MS_MAX}")

    def members(self) -> dict[str, tuple[str, ...]]:
        """Return the initial members: name -> peer URLs. Raises BadFlags unless this member is among them with its advertised URLs."""
        advertised_urls = urls(self.initial_advertise_peer_urls, "initial-advertise-peer-urls")
        if not self.initial_cluster:
            return {self.name: advertised_urls}
        urls_by_name: dict[str, list[str]] = {}
        for entry in self.initial_cluster.split(","):
            name, equals, url = entry.strip().partition("=")
            if not equals or not name:
                raise BadFlags(f"--initial-cluster has {entry!r}; expected name=URL")
            urls_by_name.setdefault(name, []).extend(urls(url, "initial-cluster"))
        if self.name not in urls_by_name:
            raise BadFlags(f"--initial-cluster does not name this member, {self.name!r}; it names {', '.join(urls_by_name)}")
        if tuple(sorted(urls_by_name[self.name])) != advertised_urls:
            raise BadFlags(
                f"--initial-cluster says that {self.name} is at {','.join(sorted(urls_by_name[self.name]))}, "
                f"--initial-advertise-peer-urls says {','.join(advertised_urls)}"
            )
        url_sets = [tuple(sorted(addresses)) for addresses in urls_by_name.values()]
        if len(set(url_sets)) < len(url_sets):
            raise BadFlags("--initial-cluster has two members at the same address")
        return {name: tuple(sorted(addresses)) for name, addresses in urls_by_name.items()}

    def member_infos(self) -> list["MemberInfo"]:
        """Return the initial members with their IDs. A member's ``host`` is its comma-separated peer URLs."""
        from kubesim.etcd.members.membership import MemberInfo, member_id_of

        hosts = {name: ",".join(peer_urls) for name, peer_urls in self.members().items()}
        return [MemberInfo(member_id_of(host, self.initial_cluster_token), host, name) for name, host in hosts.items()]

    def advertised_client_urls(self) -> tuple[str, ...]:
        """Return the URLs at which clients reach this member."""
        return urls(self.advertise_client_urls or self.listen_client_urls, "advertise-client-urls")

    def compaction(self) -> tuple[str, int] | None:
        """Return the mode of automatic compaction and its retention, in nanoseconds or revisions; None if it is off. Raises BadFlags."""
        text = self.auto_compaction_retention
        if self.auto_compaction_mode == REVISION:
            if not text.isascii() or not text.isdigit():
                raise BadFlags(f"--auto-compaction-retention is {text!r}; expected a number of revisions")
            return (REVISION, int(text)) if int(text) else None
        duration_ns = int(text) * HOUR if text.isascii() and text.isdigit() else _parse_duration_flag(text, "auto-compaction-retention")
        return (PERIODIC, duration_ns) if duration_ns else None

    def api_settings(self) -> "ApiSettings":
        from kubesim.etcd.api.context import ApiSettings

        return ApiSettings(
            operations_max=self.max_txn_ops,
            request_bytes_max=self.max_request_bytes,
            quota_bytes=max(self.quota_backend_bytes or QUOTA_BYTES, 0),  # here, 0 means no quota
            progress_ns=max(_parse_duration_flag(self.watch_progress_notify_interval, "watch-progress-notify-interval"), 100 * MILLISECOND),
            password_cost=self.bcrypt_cost,
            token_ttl_ns=self.auth_token_ttl * SECOND,
        )

    def member_settings(self) -> "MemberSettings":
        from kubesim.etcd.members.member_settings import MemberSettings

        return MemberSettings(
            heartbeat_ns=self.heartbeat_interval * MILLISECOND,
            election_ticks=max(self.election_timeout // self.heartbeat_interval, 1),
            snapshot_count=self.snapshot_count,
            snapshot_timeout_ns=SNAPSHOT_TIMEOUT_NS,
        )


def urls(text: str, flag: str) -> tuple[str, ...]:
    """Parse a comma-separated list of URLs, and sort it. Raises BadFlags."""
    try:
        parsed = tuple(sorted(check_url(url.strip()) for url in text.split(",")))
    except ValueError as error:
        raise BadFlags(f"--{flag}: {error}") from None
    unserved = next((url for url in parsed if url.startswith("unix")), "")
    if unserved:
        raise BadFlags(f"--{flag}: {unserved!r} is a unix socket, which kubesim does not serve; expected http or https")
    return parsed


def _check_listen_hosts(parsed: Iterable[str], flag: str) -> None:
    """Raise BadFlags for a host name in a URL to listen on, since the address that it resolves to may change."""
    for url in parsed:
        host = urlsplit(url).hostname or ""
        try:
            if host != "localhost":
                ip_address(host)
        except ValueError:
            raise BadFlags(f"--{flag}: the host of {url!r} is {host!r}; expected an IP address to listen on, or localhost") from None


def _parse_duration_flag(text: str, flag: str) -> int:
    try:
        return parse_duration(text)
    except ValueError:
        raise BadFlags(f"--{flag} is {text!r}; expected a duration like 10m or 1h30m") from None
