"""The handlers of SelfSubjectReview, TokenReview, TokenRequest and the authorization reviews.

A client creates one of these objects and gets it back with its ``status`` filled in. Nothing is stored.

Upstream: pkg/registry/{authentication,authorization}, pkg/registry/core/serviceaccount/storage/token.go and the validation of their types.
"""

from collections.abc import Callable, Mapping
from typing import Any

from kubesim.api import field
from kubesim.api.errors import bad_request, invalid
from kubesim.api.meta import without_keys
from kubesim.apiserver.dynamic.operation import CREATE
from kubesim.apiserver.metadata import check_namespace
from kubesim.apiserver.server import ApiServer
from kubesim.kernel.time import SECOND, format_time
from kubesim.server.apiserver.admitting import admit_body, operation_of, run_admission
from kubesim.server.apiserver.auth.access_checks import check_review
from kubesim.server.apiserver.auth.issuer import Issuer
from kubesim.server.apiserver.auth.rbac import Attributes
from kubesim.server.apiserver.auth.users import Authenticator, User
from kubesim.server.apiserver.call import Call
from kubesim.server.apiserver.encoding import bodies, media
from kubesim.server.apiserver.encoding.encoder import Encoder
from kubesim.server.apiserver.responses import Response
from kubesim.types import Object

AUTHENTICATION, AUTHORIZATION = "authentication.k8s.io", "authorization.k8s.io"
EXPIRATION_SECONDS = 3600
EXPIRATION_SECONDS_MIN, EXPIRATION_SECONDS_MAX = 600, 2**32


class Reviews:
    """Handles review and token requests. A ``Call`` is one HTTP request: ``target`` is its parsed path, and ``route`` gives its kind.

    Args:
        encoder: Serializes the responses.
        authenticator: Has the users of static tokens.
        authorizer: Decides whether a user may do something, and lists a user's rules.
        issuer: Signs and verifies ServiceAccount tokens.
    """

    def __init__(self, server: ApiServer, encoder: Encoder, authenticator: Authenticator, authorizer: Any, issuer: Issuer) -> None:
        self._server = server
        self._encoder = encoder
        self._authenticator = authenticator
        self._authorizer = authorizer
        self._issuer = issuer
        self._handlers: Mapping[tuple[str, str], Callable[[Call, Object], Object]] = {
            (AUTHENTICATION, "selfsubjectreviews"): self._self_subject_review,
            (AUTHENTICATION, "tokenreviews"): self._token_review,
            (AUTHORIZATION, "selfsubjectaccessreviews"): self._self_access_review,
            (AUTHORIZATION, "subjectaccessreviews"): self._subject_access_review,
            (AUTHORIZATION, "localsubjectaccessreviews"): self._local_access_review,
            (AUTHORIZATION, "selfsubjectrulesreviews"): self._rules_review,
        }

    def respond(self, call: Call) -> Response | None:
        """The response to a review or token request, or None for any other call. Raises ApiError."""
        target, route = call.target, call.route
        assert route is not None
        if target.group == "" and target.resource == "serviceaccounts" and target.subresource == "token":
            return self._created_response(call, self._token_request(call, self._decode_body(call, "TokenRequest", f"{AUTHENTICATION}/v1")))
        handler = self._handlers.get((target.group, target.resource))
        if handler is None:
            return None
        body = admit_body(self._server, call, CREATE, self._decode_body(call, route.kind, route.api_version))
        return self._created_response(call, handler(call, body))

    def _decode_body(self, call: Call, kind: str, api_version: str) -> Object:
        fmt = media.negotiate(call.headers.get("accept", ""), transforms=(media.PARTIAL,))  # these kinds have no table
        if fmt is None:
            raise media.not_acceptable()
        call.response_format = fmt
        body = bodies.decode_subresource_body(call, api_version, kind)
        sent_api_version = body.get("apiVersion") or api_version
        sent_kind = body.get("kind") or kind
        if (sent_api_version, sent_kind) != (api_version, kind):
            version = sent_api_version.rpartition("/")[2]
            raise bad_request(
                f'{sent_kind} in version "{version}" cannot be handled as a {kind}: no kind "{sent_kind}" is registered for version '
                f'"{sent_api_version}" in scheme "k8s.io/kubernetes/pkg/api/legacyscheme/scheme.go:30"'
            )
        check_namespace(call.target.namespace, (body.get("metadata") or {}).get("namespace"))
        return {"kind": kind, "apiVersion": api_version, **without_keys(body, "kind", "apiVersion")}

    def _created_response(self, call: Call, obj: Object) -> Response:
        return Response(201, self._encoder.encode_object(obj, call.response_format.media), call.response_format.media)

    # -- authentication --

    def _self_subject_review(self, call: Call, body: Object) -> Object:
        metadata = {"creationTimestamp": self._server.now_text()}
        return {"kind": body["kind"], "apiVersion": body["apiVersion"], "metadata": metadata, "status": {"userInfo": call.user.info}}

    def _token_review(self, call: Call, body: Object) -> Object:
        spec = body.get("spec") or {}
        token = spec.get("token", "")
        requested_audiences = spec.get("audiences") or [self._issuer.url]
        if not token:
            raise bad_request("token is required for TokenReview in authentication")
        static_user = self._authenticator.tokens.get(token)  # from --token-auth-file
        verified = None if static_user is not None else self._issuer.verify(token)
        status: Object
        if static_user is not None:
            status = {
                "authenticated": True,
                "user": static_user.info,
                "audiences": [each for each in requested_audiences if each == self._issuer.url],
            }
        elif verified is not None:
            user, audiences = verified
            common = [each for each in audiences if each in requested_audiences]
            if common:
                status = {"authenticated": True, "user": user.info, "audiences": common}
            else:
                actual, expected = _go_list(audiences), _go_list(requested_audiences)
                status = {"error": f"[invalid bearer token, token audiences {actual} is invalid for the target audiences {expected}]"}
        else:
            status = {"error": "invalid bearer token"}
        return {**body, "status": status}

    def _token_request(self, call: Call, body: Object) -> Object:
        """Issue a ServiceAccount token. Mutating admission runs before the request is validated, and validating admission after."""
        target = call.target
        operation = None
        if self._server.dynamic.is_on:  # admission webhooks or policies are configured
            spec = {"expirationSeconds": EXPIRATION_SECONDS, **(body.get("spec") or {})}
            operation = operation_of(self._server, call, CREATE, {**body, "metadata": body.get("metadata") or {}, "spec": spec})
            body = run_admission(self._server, call, self._server.dynamic.mutate(operation))
        account = self._server.get("serviceaccounts", target.namespace, target.name)
        name = (body.get("metadata") or {}).get("name")
        if name and name != target.name:
            problem = field.invalid("metadata.name", name, "must match the service account name if specified")
            raise invalid("TokenRequest", target.name, [problem], AUTHENTICATION)
        spec = body.get("spec") or {}
        seconds = spec.get("expirationSeconds", EXPIRATION_SECONDS)
        if seconds < EXPIRATION_SECONDS_MIN:
            raise _invalid_expiration(seconds, "may not specify a duration less than 10 minutes")
        if seconds > EXPIRATION_SECONDS_MAX:
            raise _invalid_expiration(seconds, "may not specify a duration larger than 2^32 seconds")
        audiences = spec.get("audiences") or [self._issuer.url]
        reference = spec.get("boundObjectRef")
        bound = self._issuer.bound_object(reference, target.namespace) if reference else None
        now_ns = self._server.kernel.now_ns
        metadata = {
            "name": target.name,
            "namespace": target.namespace,
            "uid": account["metadata"]["uid"],
            "creationTimestamp": format_time(now_ns),
        }
        result_spec = {"audiences": audiences, "expirationSeconds": seconds}
        if reference:
            result_spec["boundObjectRef"] = reference
        result = {"kind": "TokenRequest", "apiVersion": f"{AUTHENTICATION}/v1", "metadata": metadata, "spec": result_spec}
        if operation is not None:
            operation.obj = {**result, "status": {"token": "", "expirationTimestamp": None}}
            run_admission(self._server, call, self._server.dynamic.validate(operation))
        token = "" if call.is_dry_run else self._issuer.sign(account, audiences, seconds, bound)
        return {**result, "status": {"token": token, "expirationTimestamp": format_time(now_ns + seconds * SECOND)}}

    # -- authorization --

    def _self_access_review(self, call: Call, body: Object) -> Object:
        check_review(body, has_user=False)
        spec = body["spec"]
        return {**body, "metadata": {}, "status": self._access_status(call.user, spec)}

    def _subject_access_review(self, call: Call, body: Object) -> Object:
        check_review(body, has_user=True)
        spec = body["spec"]
        return {**body, "metadata": {}, "status": self._access_status(_user_of(spec), spec)}

    def _local_access_review(self, call: Call, body: Object) -> Object:
        check_review(body, has_user=True, namespace=call.target.namespace)
        spec = body["spec"]
        return {**body, "metadata": {"namespace": call.target.namespace}, "status": self._access_status(_user_of(spec), spec)}

    def _access_status(self, user: User, spec: Object) -> Object:
        decision = self._authorizer.decide(user, _attributes_of(spec))
        status: Object = {"allowed": decision.allowed}
        if decision.reason:
            status["reason"] = decision.reason
        if decision.error:
            status["evaluationError"] = decision.error
        return status

    def _rules_review(self, call: Call, body: Object) -> Object:
        namespace = (body.get("spec") or {}).get("namespace", "")
        if not namespace:
            raise bad_request("no namespace on request")
        rules, errors = self._authorizer.rules_of(call.user, namespace)
        resource_rules = [{key: rule[key] for key in ("verbs", "apiGroups", "resources", "resourceNames") if rule.get(key)}
                          for rule in rules if rule.get("resources")]  # fmt: skip
        path_rules = [{key: rule[key] for key in ("verbs", "nonResourceURLs")} for rule in rules if rule.get("nonResourceURLs")]
        status: Object = {"resourceRules": resource_rules, "nonResourceRules": path_rules, "incomplete": bool(errors)}
        if errors:
            status["evaluationError"] = ", ".join(dict.fromkeys(errors))
        return {"kind": body["kind"], "apiVersion": body["apiVersion"], "metadata": {}, "spec": {}, "status": status}


def _go_list(values: Any) -> str:
    return "[" + " ".join(f'"{value}"' for value in values) + "]"


def _invalid_expiration(seconds: int, why: str) -> Exception:
    return invalid("TokenRequest", "", [field.invalid("spec.expirationSeconds", seconds, why)], AUTHENTICATION)


def _attributes_of(spec: Object) -> Attributes:
    resource, path = spec.get("resourceAttributes"), spec.get("nonResourceAttributes") or {}
    if resource is None:
        return Attributes(path.get("verb", ""), is_resource=False, path=path.get("path", ""))
    names = ("verb", "group", "resource", "subresource", "namespace", "name")
    values = {name: resource.get(name, "") for name in names}
    return Attributes(**values)


def _user_of(spec: Object) -> User:
    return User(spec.get("user", ""), tuple(spec.get("groups") or ()), spec.get("uid", ""), spec.get("extra") or {})
