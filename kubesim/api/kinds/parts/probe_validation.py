"""Validation of probes and lifecycle hooks. Upstream: validateProbe and validateHandler."""


from kubesim.api import field, names
from kubesim.api.errors import FieldError
from kubesim.api.kinds.parts.checks import choice_errors, not_negative, port_errors, text_errors
from kubesim.types import Object

_HANDLERS = ("exec", "httpGet", "tcpSocket", "grpc", "sleep")
_COUNTS = ("initialDelaySeconds", "timeoutSeconds", "periodSeconds", "successThreshold", "failureThreshold")


def _handler_errors(handler: Object, path: str, allowed: tuple[str, ...], grace: int | None = None) -> list[FieldError]:
    """Validate that exactly one handler is set, and that it is valid."""
    found = [name for name in allowed if handler.get(name) is not None]
    if not found:
        return [field.required(path, "must specify a handler type")]
    wrong: list[FieldError] = []
    name, value = found[0], handler[found[0]]
    at = f"{path}.{name}"
    if name == "exec" and not value.get("command"):
        wrong.append(field.required(f"{at}.command"))
    if name == "httpGet":
        if not value.get("path"):
            wrong.append(field.required(f"{at}.path"))
        wrong += port_errors(value.get("port"), f"{at}.port")
        wrong += choice_errors(value.get("scheme"), f"{at}.scheme", ("HTTP", "HTTPS"))
        for header in value.get("httpHeaders") or ():
            wrong += text_errors(header.get("name") or "", f"{at}.httpHeaders", names.check_header_name)
    if name in ("tcpSocket", "grpc"):
        wrong += port_errors(value.get("port"), f"{at}.port")
    if name == "sleep" and grace is not None and not 0 <= (value.get("seconds") or 0) <= grace:
        detail = f"must be non-negative and less than terminationGracePeriodSeconds ({grace})"
        wrong.append(field.invalid(at, value.get("seconds") or 0, detail))
    return wrong + [field.forbidden(f"{path}.{name}", "may not specify more than 1 handler type") for name in found[1:]]


def _probe_errors(probe: Object, path: str) -> list[FieldError]:
    wrong = _handler_errors(probe, path, _HANDLERS[:4]) + not_negative(probe, path, _COUNTS)
    grace = probe.get("terminationGracePeriodSeconds")
    if grace is not None and grace <= 0:
        wrong.append(field.invalid(f"{path}.terminationGracePeriodSeconds", grace, "must be greater than 0"))
    return wrong


def probes_errors(container: Object, path: str, grace: int | None) -> list[FieldError]:
    """Validate a container's lifecycle hooks and probes. ``grace`` is the Pod's termination grace period in seconds."""
    wrong: list[FieldError] = []
    lifecycle = container.get("lifecycle") or {}
    for hook in ("postStart", "preStop"):
        if (handler := lifecycle.get(hook)) is not None:
            wrong += _handler_errors(handler, f"{path}.lifecycle.{hook}", ("exec", "httpGet", "tcpSocket", "sleep"), grace)
    for name in ("livenessProbe", "readinessProbe", "startupProbe"):
        probe = container.get(name)
        if probe is None:
            continue
        wrong += _probe_errors(probe, f"{path}.{name}")
        if name != "readinessProbe" and probe.get("successThreshold") not in (1, None):
            wrong.append(field.invalid(f"{path}.{name}.successThreshold", probe["successThreshold"], "must be 1"))
        if name == "readinessProbe" and probe.get("terminationGracePeriodSeconds") is not None:
            detail = "must not be set for readinessProbes"
            wrong.append(field.invalid(f"{path}.{name}.terminationGracePeriodSeconds", probe["terminationGracePeriodSeconds"], detail))
    return wrong
