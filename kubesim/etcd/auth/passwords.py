"""Password hashing. etcd uses bcrypt; this uses PBKDF2, which is in Python's standard library.

As with bcrypt, the work doubles with each unit of cost, so that ``--bcrypt-cost`` has about the same effect as in etcd.
"""

from hashlib import pbkdf2_hmac
from hmac import compare_digest
from typing import Protocol

from kubesim.etcd.auth.errors import PasswordTooLong

COST = 10
COST_MIN, COST_MAX = 4, 31
ROUNDS_PER_UNIT = 100  # PBKDF2 runs this many rounds times 2 ** cost
SALT_BYTES = 16
PASSWORD_BYTES_MAX = 72


class Random(Protocol):
    """The source of random bits for salts."""

    def u64(self) -> int:
        """Return 64 random bits."""


class Passwords:
    """Hashes passwords. A cost that is out of range is replaced by the default."""

    def __init__(self, cost: int, random: Random) -> None:
        self._rounds = ROUNDS_PER_UNIT << (cost if COST_MIN <= cost <= COST_MAX else COST)
        self._random = random

    def hash_of(self, password: str) -> str:
        """Return what to store for a password: rounds, salt and hash. Raises PasswordTooLong."""
        if len(_encode(password)) > PASSWORD_BYTES_MAX:
            raise PasswordTooLong
        salt = b"".join(self._random.u64().to_bytes(8, "big") for _ in range(SALT_BYTES // 8))
        return f"{self._rounds}${salt.hex()}${_derive_key(password, salt, self._rounds).hex()}"


def matches(password: str, stored: str) -> bool:
    """Whether a password matches a stored hash."""
    rounds, _, rest = stored.partition("$")
    salt, _, expected = rest.partition("$")
    return bool(expected) and compare_digest(_derive_key(password, bytes.fromhex(salt), int(rounds)).hex(), expected)


def _derive_key(password: str, salt: bytes, rounds: int) -> bytes:
    return pbkdf2_hmac("sha256", _encode(password), salt, rounds)


def _encode(password: str) -> bytes:
    return password.encode("utf-8", "surrogateescape")
