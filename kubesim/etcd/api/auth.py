"""The handlers of etcd's Auth service. Passwords are hashed and checked here, so that no clear-text password reaches the Raft log.

Each handler gets the serving member (``context``), the caller's metadata (``call``) and the gRPC request as a dict (``message``).
``context.propose`` replicates a request through Raft, and returns the result of applying it.

Upstream: etcd ``v3_server.go``.
"""

from collections.abc import Callable, Coroutine
from functools import partial
from typing import Any

from kubesim.etcd.api.context import Call, Context
from kubesim.etcd.auth.errors import LoginFailed
from kubesim.etcd.auth.passwords import matches
from kubesim.etcd.auth.tokens import LETTERS, PREFIX_LENGTH
from kubesim.etcd.wire.codec import Fields


def proposing_handler(kind: str) -> Callable[[Context, Call, Fields], Coroutine[Any, Any, Fields]]:
    """Return a handler that proposes its request unchanged, as the InternalRaftRequest field ``kind``."""

    async def handler(context: Context, call: Call, message: Fields) -> Fields:
        return context.with_header(await context.propose(call, kind, message))

    return handler


async def authenticate(context: Context, call: Call, message: Fields) -> Fields:
    """Check a user's password and return a token. Start again if users or roles change before the login is applied."""
    await context.read_barrier()
    name, password = message.get("name", ""), message.get("password", "")
    while True:
        auth = context.state.auth
        stored_hash, revision = auth.password_hash_of(name), auth.revision
        if not await context.compute(partial(matches, password, stored_hash)):
            raise LoginFailed
        # The token is these random letters, followed by the ID of the login request.
        prefix = "".join(LETTERS[context.random.below(len(LETTERS))] for _ in range(PREFIX_LENGTH))
        # The caller is not logged in yet, so the proposal carries no user.
        response = await context.propose(call, "authenticate", {"name": name, "simple_token": prefix}, as_user=False)
        if context.state.auth.revision == revision:
            return context.with_header(response)


async def user_add(context: Context, call: Call, message: Fields) -> Fields:
    """Add a user, with or without a password."""
    if not message.get("options", {}).get("no_password"):
        message = await _with_hashed_password(context, message)
    return context.with_header(await context.propose(call, "auth_user_add", message))


async def user_change_password(context: Context, call: Call, message: Fields) -> Fields:
    if message.get("password"):
        message = await _with_hashed_password(context, message)
    return context.with_header(await context.propose(call, "auth_user_change_password", message))


async def _with_hashed_password(context: Context, message: Fields) -> Fields:
    hashed = await context.compute(partial(context.passwords.hash_of, message.get("password", "")))
    return {**message, "password": "", "hashedPassword": hashed}
