"""Validation of a webhook's ``clientConfig``, which is a URL or a Service, and of the review versions that it accepts.

Upstream: apiserver/pkg/util/webhook/validation.go.
"""

from collections.abc import Sequence
from urllib.parse import urlsplit

from kubesim.api import field, names
from kubesim.api.errors import FieldError
from kubesim.api.kinds.parts.checks import syntax_errors
from kubesim.types import Object

_FORMAT_HINT = "; desired format: https://host[/path]"


def client_config_errors(client: Object, path: str) -> list[FieldError]:
    """Validate a client configuration."""
    url, service = client.get("url"), client.get("service")
    if url is not None and service is None:
        return _url_errors(url, f"{path}.url")
    if service is not None and url is None:
        return _service_errors(service, f"{path}.service")
    return [field.required(path, "exactly one of url or service is required")]


def review_version_errors(versions: Sequence[str], path: str, when_empty: str = "") -> list[FieldError]:
    """Validate the versions of AdmissionReview or ConversionReview that a webhook accepts."""
    if not versions:
        return [field.required(path, when_empty)]
    errs: list[FieldError] = []
    for index, version in enumerate(versions):
        if version in versions[:index]:
            errs.append(field.invalid(f"{path}[{index}]", version, "duplicate version"))
        else:
            errs += syntax_errors(version, f"{path}[{index}]", names.check_dns_1035_label)
    if not any(version in ("v1", "v1beta1") for version in versions):
        errs.append(field.invalid(path, list(versions), "must include at least one of v1, v1beta1"))
    return errs


def _url_errors(url: str, path: str) -> list[FieldError]:
    parts = urlsplit(url)
    user, _, host = parts.netloc.rpartition("@")
    errs: list[FieldError] = []
    if parts.scheme != "https":
        errs.append(field.invalid(path, parts.scheme, f"'https' is the only allowed URL scheme{_FORMAT_HINT}"))
    if not host:
        errs.append(field.invalid(path, host, f"host must be specified{_FORMAT_HINT}"))
    for text, what in ((user, "user information is"), (parts.fragment, "fragments are"), (parts.query, "query parameters are")):
        if text:
            errs.append(field.invalid(path, text, f"{what} not permitted in the URL"))
    return errs


def _service_errors(service: Object, path: str) -> list[FieldError]:
    errs: list[FieldError] = []
    # As in upstream, which swaps the two, a missing namespace is reported as a missing name, and the other way round.
    for name, checked_field in (("name", "namespace"), ("namespace", "name")):
        if not service.get(checked_field):
            errs.append(field.required(f"{path}.{name}", f"service {name} is required"))
    port = service.get("port", 443)
    errs += [field.invalid(f"{path}.port", port, f"port is not valid: {message}") for message in names.check_port_number(port)]
    return errs + _path_errors(service.get("path") or "", f"{path}.path")


def _path_errors(text: str, path: str) -> list[FieldError]:
    if text in ("", "/"):
        return []
    errs = [] if text.startswith("/") else [field.invalid(path, text, "must start with a '/'")]
    for index, segment in enumerate(text[1:].removesuffix("/").split("/")):
        if not segment:
            errs.append(field.invalid(path, text, f"segment[{index}] may not be empty"))
        else:
            errs += [field.invalid(path, text, f"segment[{index}]: {message}") for message in names.check_dns_subdomain(segment)]
    return errs
