"""The state and helpers that all handlers of etcd's API share: authentication, response headers, proposals and linearizable reads.

Every handler takes the member's ``Context``, the ``Call`` with the client's metadata, and the request message as a dict (``Fields``).
Upstream: etcd ``server/etcdserver/v3_server.go`` (processInternalRaftRequestOnce, linearizableReadNotify), ``api/v3rpc/header.go``.
"""

from collections.abc import Callable
from dataclasses import dataclass
from functools import cache, partial
from operator import attrgetter
from typing import Any

from kubesim._core.api.protobuf import Layout
from kubesim._core.etcd.backend import QUOTA_BYTES, quota_cost
from kubesim._core.etcd.calls import CallQueue
from kubesim._core.etcd.kv_wire import WireRequest, message_fields
from kubesim._core.etcd.watch_responses import WatchResponses
from kubesim.etcd.alarms import NOSPACE, NoSpace
from kubesim.etcd.api.calls import Future, start
from kubesim.etcd.api.forward import Forwarder
from kubesim.etcd.api.transport import Exchange, Sink
from kubesim.etcd.auth import rules
from kubesim.etcd.auth.errors import InvalidToken, UserEmpty
from kubesim.etcd.auth.passwords import COST, Passwords
from kubesim.etcd.auth.store import Caller
from kubesim.etcd.auth.tokens import TOKEN_TTL_NS
from kubesim.etcd.errors import EtcdError
from kubesim.etcd.members.member import Member
from kubesim.etcd.members.replicated import has_own_put
from kubesim.etcd.members.service import Service
from kubesim.etcd.members.sliced_work import SlicedWork, Steps
from kubesim.etcd.raft import NONE
from kubesim.etcd.requests import Api, Done, Request
from kubesim.etcd.state import State
from kubesim.etcd.txn import OPERATIONS_MAX
from kubesim.etcd.unavailable import LeaderChanged, NoLeader, NotSupportedForLearner, RequestTooLarge
from kubesim.etcd.watch import WatchHub
from kubesim.etcd.wire.codec import Fields
from kubesim.etcd.wire.schema import MESSAGES, Method
from kubesim.kernel.time import SECOND

VERSION = "3.7.5"
CLUSTER_VERSION = "3.7"
OVERHEAD_BYTES = 512 << 10  # a gRPC message may exceed the request limit by this much
INTERNAL_RAFT_REQUEST = MESSAGES["InternalRaftRequest"]


@dataclass(frozen=True, slots=True)
class ApiSettings:
    """The settings of the API; the defaults are etcd's."""

    operations_max: int = OPERATIONS_MAX
    request_bytes_max: int = 3 << 19  # 1.5 MiB
    quota_bytes: int = QUOTA_BYTES  # 0: no quota
    progress_ns: int = 600 * SECOND  # the interval between progress notifications of an idle watch
    password_cost: int = COST
    token_ttl_ns: int = TOKEN_TTL_NS

    @property
    def message_bytes_max(self) -> int:
        """The largest gRPC message that is accepted. Fragmented watch responses are split at this size."""
        return self.request_bytes_max + OVERHEAD_BYTES


@dataclass(slots=True, eq=False)
class Call:
    """The metadata of a call: its auth token, whether it requires a leader, and the common name of the client's certificate."""

    token: str | None = None
    needs_leader: bool = False
    common_name: str = ""


Opener = Callable[[Call, Sink], Exchange]  # begins a call of one method


@cache
def _envelope() -> Layout:
    """Return the layout of an InternalRaftRequest whose KV request is a ``WireRequest``."""
    layout, fields = Layout(), INTERNAL_RAFT_REQUEST.by_name
    for kind in ("put", "delete_range", "txn"):
        layout.add(kind, fields[kind].number, "bytes", convert=(attrgetter("encoded"), None))
    layout.add("header", fields["header"].number, "message", message=MESSAGES["RequestHeader"].layout)
    return layout


class Context(CallQueue):
    """One member and the state of its API. There is one context per member, which all calls share.

    ``service`` executes the member's requests.
    """

    member: Member
    settings: ApiSettings
    too_large_error = RequestTooLarge

    def __init__(self, member: Member, service: Service, settings: ApiSettings, cluster_id: int) -> None:
        super().__init__(member, settings, cluster_id, Api, INTERNAL_RAFT_REQUEST.layout.encode, _envelope().encode)
        self.service = service
        self.random = member.kernel.rng(f"etcd/{member.name}/api")
        self.passwords = Passwords(settings.password_cost, self.random)
        self.forwarder = Forwarder(member, service)
        self.hub: WatchHub  # the watches on the member's current store
        self.watch_responses: WatchResponses
        self.on_state: dict[Callable[[], object], None] = {}  # called after a start or a snapshot has replaced the state
        # A real server sets ``work.schedule`` and ``run_in_thread`` before the member starts, to keep long work from blocking its loop.
        self.work = SlicedWork()  # the watches that catch up
        self.run_in_thread: Callable[[Callable[[], Any], Done], object] | None = None
        self.old_storage_version_until_ns = 0  # until this time the member reports storage version 3.5, as etcd does right after joining
        self.leader_changes = 0
        self.disk_error: EtcdError | None = None  # set while the log cannot be written
        self._last_leader_id = NONE
        member.before_batch.append(self.flush)
        member.on_state.append(self._configure_new_state)
        member.on_leader.append(self._count_leader_change)

    def _configure_new_state(self) -> None:
        """Apply the API's settings to the member's new state, and create a watch hub for its store."""
        state = self.member.state
        state.backend.quota_bytes = self.settings.quota_bytes
        state.tokens.ttl_ns = self.settings.token_ttl_ns
        state.work.schedule = self.work.schedule
        self.hub = WatchHub(self.member.kernel, state.store)
        self.watch_responses = WatchResponses(state.store, self.header_at)
        for listener in list(self.on_state):
            listener()

    def _count_leader_change(self) -> None:
        lead = self.member.node.raft.lead
        if lead not in (NONE, self._last_leader_id):
            self._last_leader_id = lead
            self.leader_changes += 1

    def refuse_writes(self, error: EtcdError | None) -> None:
        """Fail all writes with an error, including those in flight, until this is called with None."""
        self.disk_error = error
        if error is not None:
            self.service.fail_proposals(error)

    @property
    def state(self) -> State:
        """The member's applied state."""
        return self.member.state

    # -- authentication

    def caller(self, call: Call) -> Caller:
        """Return the user of a call, who is anonymous if authentication is off or there are no credentials. Raises InvalidToken."""
        auth = self.state.auth
        if not auth.enabled:
            return Caller()
        if call.token is not None:
            name = self.state.tokens.user_of(call.token, self.member.clock.now_ns)
            if name is None:
                raise InvalidToken
            return Caller(name, auth.revision)
        if call.common_name:
            return Caller(call.common_name, auth.revision)
        return Caller()

    def require_user(self, call: Call) -> None:
        """Require an authenticated user, if authentication is on. Raises InvalidToken, UserEmpty."""
        if self.state.auth.enabled and not self.caller(call).name:
            raise UserEmpty

    def require_admin(self, call: Call) -> None:
        """Require the root role, if authentication is on. Raises InvalidToken, UserEmpty, PermissionDenied."""
        if self.state.auth.enabled:
            self.state.auth.check_admin(self.caller(call))

    def check_permissions(self, call: Call, kind: str, message: Fields | WireRequest) -> None:
        """Check a request of the KV service. Raises InvalidToken, UserEmpty, PermissionDenied."""
        rules.check_kv(self.state.auth, self.state.leases, self.caller(call), kind, message_fields(message))

    def check_member(self, call: Call, serves_learner: bool) -> None:
        """Raise NotSupportedForLearner if a learner may not serve the call, and NoLeader if it requires a leader and there is none."""
        raft = self.member.node.raft
        if raft.learner and not serves_learner:
            raise NotSupportedForLearner
        if call.needs_leader and raft.lead == NONE:
            raise NoLeader

    # -- responses

    @property
    def storage_version(self) -> str:
        """The version of the storage, as etcd would report it."""
        return "3.5.0" if self.member.clock.now_ns < self.old_storage_version_until_ns else f"{CLUSTER_VERSION}.0"

    # -- the log

    async def propose(self, call: Call, kind: str, message: Fields, as_user: bool = True) -> Any:
        """Propose a request and return its response. Raises RequestTooLarge, and the errors of applying it.

        With ``as_user`` false the request has no user, as for a login or an internal one.
        """
        future = Future()
        self.queue_write(call if as_user else None, kind, message, future.resolve)
        return await future

    def submit_writes(self, requests: list[Api], callbacks: list[Done]) -> None:
        """Propose the writes of a batch."""
        if self.disk_error is None:
            self.service.submit_writes(requests, callbacks)
            return
        for done in callbacks:
            done(None, self.disk_error)

    def refuse_for_space(self, done: Done) -> None:
        """Fail a request with NoSpace, after activating this member's NOSPACE alarm if it is not active yet."""
        member_id = self.member.member_id
        if (NOSPACE, member_id) in self.state.alarms.active:
            done(None, NoSpace())
            return
        alarm = {"action": "ACTIVATE", "alarm": NOSPACE, "memberID": member_id}
        self.queue_write(None, "alarm", alarm, lambda _, error: done(None, error or NoSpace()))

    def check_nested_puts(self, message: Fields | WireRequest) -> None:
        """Raise NoSpace under the NOSPACE alarm for a transaction whose puts are all nested.

        It cannot be refused when it is applied, like other puts: the logs of releases up to 0.8.0 hold such writes that were acknowledged.
        """
        txn = message_fields(message)
        if self.state.alarms.has(NOSPACE) and quota_cost("txn", txn) and not has_own_put(txn):
            raise NoSpace

    def tap(self, method: Method, opener: Opener) -> Opener:
        """Return what begins the calls of a method. A subclass overrides this to stand between each call and its transport."""
        return opener

    @property
    def is_tapped(self) -> bool:
        """Whether a subclass sees the messages of each call, which must then be dicts."""
        return type(self).tap is not Context.tap

    def listed_name(self, name: str) -> str:
        """Return a member's published name as clients see it. A subclass overrides this."""
        return name

    def caller_urls(self) -> dict[str, str]:
        """Return a map from the members' published client URLs to those that the current caller must use. A subclass overrides this.

        Call it before the handler's first ``await``, since the current caller may change there.
        """
        return {}

    async def read_barrier(self) -> None:
        """Wait until this member has applied everything that is committed now, so that a local read is linearizable.

        While the log cannot be written, the disk's error is raised at once and not after a timeout. After a leader change the read is
        retried until the request times out; etcd leaves that to its clients.
        """
        member, start_ns = self.member, self.member.clock.now_ns
        while True:
            if self.disk_error is not None:
                raise self.disk_error
            future = Future()
            member.reads.add(partial(future.resolve, None))
            try:
                await future
            except LeaderChanged:
                if member.clock.now_ns - start_ns >= member.settings.request_timeout_ns:
                    raise
            else:
                return

    def after_read_barrier(self, done: Done) -> None:
        """Call ``done(None, error)`` after a ``read_barrier``."""
        start(self.read_barrier(), done)

    async def call_service(self, request: Request) -> Any:
        """Submit a request to the member's ``Service`` and return the result."""
        future = Future()
        self.service.submit(request, future.resolve)
        return await future

    async def run_after_compactions(self, steps: Steps) -> Any:
        """Run a job once the store's compactions so far have finished, and return its result."""
        future = Future()
        self.state.work.add(steps, future.resolve)
        return await future

    async def compute(self, function: Callable[[], Any]) -> Any:
        """Return the result of a slow function that may run in another thread."""
        if self.run_in_thread is None:
            return function()
        future = Future()
        self.run_in_thread(function, future.resolve)
        return await future

    async def wait(self, interval_ns: int) -> None:
        """Sleep for an interval of the member's clock."""
        future = Future()
        self.member.after(interval_ns, future.resolve)
        await future
