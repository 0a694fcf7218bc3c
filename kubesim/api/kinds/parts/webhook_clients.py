"""Validation of a webhook's ``clientConfig``: a URL or a Service.

Upstream: apiserver/pkg/util/webhook/validation.go.
"""

from urllib.parse import urlsplit

from kubesim.api import field, names
from kubesim.api.errors import FieldError
from kubesim.types import Object

_FORM = "; desired format: https://host[/path]"


def client_errors(client: Object, path: str) -> list[FieldError]:
    """Errors of a client configuration."""
    url, service = client.get("url"), client.get("service")
    if url is not None and service is None:
        return _url_errors(url, f"{path}.url")
    if service is not None and url is None:
        return _service_errors(service, f"{path}.service")
    return [field.required(path, "exactly one of url or service is required")]


def _url_errors(url: str, path: str) -> list[FieldError]:
    parts = urlsplit(url)
    user, _, host = parts.netloc.rpartition("@")
    wrong: list[FieldError] = []
    if parts.scheme != "https":
        wrong.append(field.invalid(path, parts.scheme, f"'https' is the only allowed URL scheme{_FORM}"))
    if not host:
        wrong.append(field.invalid(path, host, f"host must be specified{_FORM}"))
    for text, what in ((user, "user information is"), (parts.fragment, "fragments are"), (parts.query, "query parameters are")):
        if text:
            wrong.append(field.invalid(path, text, f"{what} not permitted in the URL"))
    return wrong


def _service_errors(service: Object, path: str) -> list[FieldError]:
    wrong: list[FieldError] = []
    for name, given in (("name", "namespace"), ("namespace", "name")):  # upstream swaps these two arguments
        if not service.get(given):
            wrong.append(field.required(f"{path}.{name}", f"service {name} is required"))
    port = service.get("port", 443)
    wrong += [field.invalid(f"{path}.port", port, f"port is not valid: {message}") for message in names.check_port_number(port)]
    return wrong + _path_errors(service.get("path") or "", f"{path}.path")


def _path_errors(text: str, path: str) -> list[FieldError]:
    if text in ("", "/"):
        return []
    wrong = [] if text.startswith("/") else [field.invalid(path, text, "must start with a '/'")]
    for index, step in enumerate(text[1:].removesuffix("/").split("/")):
        if not step:
            wrong.append(field.invalid(path, text, f"segment[{index}] may not be empty"))
        else:
            wrong += [field.invalid(path, text, f"segment[{index}]: {message}") for message in names.check_dns_subdomain(step)]
    return wrong
