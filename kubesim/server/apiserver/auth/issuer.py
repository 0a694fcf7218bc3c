"""ServiceAccount tokens: JSON Web Tokens that are valid while the account and the object that they are bound to exist.

A successful check is cached for ten seconds, as upstream does. Upstream:
pkg/serviceaccount/{jwt,claims}.go.
"""

from base64 import b64decode
from contextlib import suppress
from typing import Any

import jwt

from kubesim.api.errors import ApiError, conflict
from kubesim.apiserver.server import ApiServer
from kubesim.controllers.service_account_tokens import LEGACY_ISSUER
from kubesim.kernel.time import SECOND, parse_time
from kubesim.server.apiserver.auth.token_keys import TokenKeys, algorithm, web_key
from kubesim.server.apiserver.auth.users import CREDENTIAL, SERVICE_ACCOUNT_PREFIX, User, authenticated
from kubesim.types import Object

REMEMBERED_NS = 10 * SECOND
REMEMBERED_MAX = 4096
LEEWAY_SECONDS = 60
BINDABLE = {("v1", "Pod"): "pods", ("v1", "Secret"): "secrets", ("v1", "Node"): "nodes"}
# PyJWT would compare times with the wall clock, but they are the cluster's. The audience depends on the caller.
DECODE_OPTIONS: Any = {"verify_exp": False, "verify_nbf": False, "verify_iat": False, "verify_aud": False}


class Issuer:
    """Signs and verifies tokens."""

    def __init__(self, server: ApiServer, url: str, keys: TokenKeys | None = None) -> None:
        self.url = url
        self._server = server
        self._keys = keys or TokenKeys()
        self._jti = server.kernel.rng("kube-apiserver/token-id")
        self._good: dict[str, tuple[int, User, tuple[str, ...]]] = {}

    def sign(self, account: Object, audiences: list[str], seconds: int, bound: Object | None) -> str:
        """A token for a service account."""
        now = self._server.kernel.now_ns // SECOND
        metadata = account["metadata"]
        namespace, name = metadata["namespace"], metadata["name"]
        private: Object = {"namespace": namespace, "serviceaccount": {"name": name, "uid": metadata["uid"]}}
        if bound is not None:
            private[bound["kind"].lower()] = {"name": bound["metadata"]["name"], "uid": bound["metadata"]["uid"]}
            node = (bound.get("spec") or {}).get("nodeName")
            found = self._server.peek("nodes", "", node) if node else None
            if found is not None:
                private["node"] = {"name": node, "uid": found["metadata"]["uid"]}
        claims = {
            "aud": audiences,
            "exp": now + seconds,
            "iat": now,
            "iss": self.url,
            "jti": self._jti.uuid(),
            "kubernetes.io": private,
            "nbf": now,
            "sub": f"{SERVICE_ACCOUNT_PREFIX}{namespace}:{name}",
        }
        return self.encode(claims)

    def encode(self, claims: Object) -> str:
        """A token with these claims."""
        key_id, key = next(iter(self._keys.public.items()))
        return jwt.encode(claims, self._keys.signing, algorithm(key), headers={"kid": key_id, "typ": None})

    def claims(self, token: str) -> Object | None:
        """The claims of a token, or None if it is invalid, expired or from another issuer. Legacy Secret tokens do not expire."""
        if token.count(".") != 2:  # not a JWT: avoid generating the key
            return None
        claims = self._decode(token)
        if claims is None:
            return None
        if claims["iss"] == LEGACY_ISSUER:
            return self._legacy_claims(token, claims)
        return claims if claims["nbf"] - LEEWAY_SECONDS <= self._server.kernel.now_ns // SECOND <= claims["exp"] + LEEWAY_SECONDS else None

    def _decode(self, token: str) -> Object | None:
        for key in self._keys.public.values():
            with suppress(jwt.InvalidTokenError):
                return jwt.decode(token, key, [algorithm(key)], DECODE_OPTIONS, issuer=[self.url, LEGACY_ISSUER])
        return None

    def _legacy_claims(self, token: str, claims: Object) -> Object | None:
        """A legacy token's claims in the current format, if its Secret still holds the token."""
        namespace, secret_name, name, uid = (
            claims[f"kubernetes.io/serviceaccount/{each}"]
            for each in ("namespace", "secret.name", "service-account.name", "service-account.uid")
        )
        secret = self._server.peek("secrets", namespace, secret_name)
        if (
            secret is None
            or "deletionTimestamp" in secret["metadata"]
            or b64decode(secret.get("data", {}).get("token", "")) != token.encode()
        ):
            return None
        return {
            "sub": claims["sub"],
            "aud": [self.url],
            "kubernetes.io": {"namespace": namespace, "serviceaccount": {"name": name, "uid": uid}},
        }

    def verify(self, token: str) -> tuple[User, tuple[str, ...]] | None:
        """The user and audiences of a token, or None if it is invalid."""
        now_ns = self._server.kernel.now_ns
        known = self._good.get(token)
        if known is not None and known[0] > now_ns:
            return known[1], known[2]
        claims = self.claims(token)
        if claims is None or not self._is_alive(claims):
            self._good.pop(token, None)
            return None
        user, audiences = _user_of(claims), tuple(claims["aud"])
        if len(self._good) >= REMEMBERED_MAX:
            self._good.clear()
        self._good[token] = (now_ns + REMEMBERED_NS, user, audiences)
        return user, audiences

    def user_of(self, token: str) -> User | None:
        """The user of a token whose audience is this server."""
        found = self.verify(token)
        return found[0] if found is not None and self.url in found[1] else None

    def _is_alive(self, claims: Object) -> bool:
        """Whether the account and the bound object exist, and have not been terminating for a minute. A Pod's node does not count."""
        private = claims["kubernetes.io"]
        for kind in {"serviceaccount", "secret", "pod" if "pod" in private else "node"} & private.keys():
            found = self._server.peek(f"{kind}s", "" if kind == "node" else private["namespace"], private[kind]["name"])
            if found is None or found["metadata"]["uid"] != private[kind]["uid"]:
                return False
            deleted = found["metadata"].get("deletionTimestamp")
            if deleted and parse_time(deleted) < self._server.kernel.now_ns - LEEWAY_SECONDS * SECOND:
                return False
        return True

    def bound_object(self, reference: Object, namespace: str) -> Object:
        """The object that a token is to be bound to. Raises ApiError 400, 404 or 409."""
        version, kind = reference.get("apiVersion", ""), reference.get("kind", "")
        resource = BINDABLE.get((version, kind))
        if resource is None:
            group, _, name = version.rpartition("/")
            raise ApiError(400, "BadRequest", f"cannot bind token to object of type {group}/{name}, Kind={kind}")
        found = self._server.get(resource, "" if kind == "Node" else namespace, reference.get("name", ""))
        if reference.get("uid") and reference["uid"] != found["metadata"]["uid"]:
            why = (
                f"the UID in the bound object reference ({reference['uid']}) does not match the UID in record. The object might have been "
                "deleted and then recreated"
            )
            raise conflict(resource, reference["name"], why)
        return found

    def configuration(self, server_address: str) -> Object:
        """The OpenID configuration."""
        return {
            "issuer": self.url,
            "jwks_uri": f"https://{server_address}/openid/v1/jwks",
            "response_types_supported": ["id_token"],
            "subject_types_supported": ["public"],
            "id_token_signing_alg_values_supported": sorted(set(map(algorithm, self._keys.public.values()))),
        }

    def keys(self) -> Object:
        """The public keys."""
        return {"keys": [web_key(key) for key in self._keys.public.values()]}


def _user_of(claims: Object) -> User:
    private = claims["kubernetes.io"]
    namespace = private["namespace"]
    extra = {CREDENTIAL: (f"JTI={claims['jti']}",)} if "jti" in claims else {}
    for kind in ("node", "pod"):
        if kind in private:
            extra[f"authentication.kubernetes.io/{kind}-name"] = (private[kind]["name"],)
            extra[f"authentication.kubernetes.io/{kind}-uid"] = (private[kind]["uid"],)
    groups = ("system:serviceaccounts", f"system:serviceaccounts:{namespace}")
    return authenticated(User(claims["sub"], groups, private["serviceaccount"]["uid"], extra))
