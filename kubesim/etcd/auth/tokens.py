"""etcd's "simple" auth tokens: random letters, a dot, and the ID of the login request.

Every member derives the same token when it applies the login, and expires it by its own clock.
Upstream: etcd ``server/auth/simple_token.go``.
"""

TOKEN_TTL_NS = 300 * 1_000_000_000
LETTERS = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ"
PREFIX_LENGTH = 16


class Tokens:
    """The valid tokens of one member. A token expires when it has not been used for ``ttl_ns``."""

    __slots__ = ("_expiry_ns", "_users", "ttl_ns")

    def __init__(self, ttl_ns: int = TOKEN_TTL_NS) -> None:
        self.ttl_ns = ttl_ns
        self._users: dict[str, str] = {}  # token -> user name
        self._expiry_ns: dict[str, int] = {}  # token -> expiry time, in order of expiry: a token that is used moves to the end

    def __len__(self) -> int:
        return len(self._users)

    def add(self, token: str, user: str, now_ns: int) -> None:
        """Add a user's token."""
        self._drop_expired(now_ns)
        self._users[token] = user
        self._expiry_ns[token] = now_ns + self.ttl_ns

    def user_of(self, token: str, now_ns: int) -> str | None:
        """Return a token's user and restart its TTL; None if it is unknown or has expired."""
        self._drop_expired(now_ns)
        user = self._users.get(token)
        if user is not None:
            del self._expiry_ns[token]
            self._expiry_ns[token] = now_ns + self.ttl_ns
        return user

    def log_out(self, user: str) -> None:
        """Invalidate the tokens of a user, or all tokens for ""."""
        for token in [token for token, owner in self._users.items() if owner == user or not user]:
            del self._users[token], self._expiry_ns[token]

    def _drop_expired(self, now_ns: int) -> None:
        while self._expiry_ns:
            token = next(iter(self._expiry_ns))
            if self._expiry_ns[token] > now_ns:
                return
            del self._expiry_ns[token], self._users[token]
