"""Validation of probes and lifecycle hooks. Upstream: validateProbe and validateHandler."""

from kubesim.api import field, names, schema
from kubesim.api.errors import FieldError
from kubesim.api.kinds.parts.checks import (
    enum_errors,
    enum_field_errors,
    missing_fields_errors,
    negative_fields_errors,
    port_errors,
    syntax_errors,
)
from kubesim.types import Object

_PROBE_HANDLERS = ("exec", "httpGet", "tcpSocket", "grpc")
_NON_NEGATIVE_FIELDS = ("initialDelaySeconds", "timeoutSeconds", "periodSeconds", "successThreshold", "failureThreshold")


def _handler_errors(handler: Object, path: str, allowed: tuple[str, ...], grace_seconds: int | None = None) -> list[FieldError]:
    """Validate that a probe or hook sets exactly one of the handler fields in ``allowed``, and that this field is valid.

    ``grace_seconds`` is the Pod's termination grace period, which a ``sleep`` handler may not exceed.
    """
    handlers_set = [name for name in allowed if handler.get(name) is not None]
    if not handlers_set:
        return [field.required(path, "must specify a handler type")]
    errs: list[FieldError] = []
    name, value = handlers_set[0], handler[handlers_set[0]]
    at = f"{path}.{name}"
    if name == "exec" and not value.get("command"):
        errs.append(field.required(f"{at}.command"))
    if name == "httpGet":
        errs += missing_fields_errors(value, at, "path")
        errs += port_errors(value.get("port"), f"{at}.port")
        errs += enum_field_errors(value, at, "scheme", ("HTTP", "HTTPS"))
        for header in value.get("httpHeaders") or ():
            errs += syntax_errors(header.get("name") or "", f"{at}.httpHeaders", names.check_header_name)
        errs += _protocol_errors(value, at)
    if name in ("tcpSocket", "grpc"):
        errs += port_errors(value.get("port"), f"{at}.port")
    if name == "grpc":
        errs += enum_field_errors(value, at, "mode", ("Plaintext", "TLS"))
    if name == "sleep" and grace_seconds is not None and not 0 <= (value.get("seconds") or 0) <= grace_seconds:
        detail = f"must be non-negative and less than terminationGracePeriodSeconds ({grace_seconds})"
        errs.append(field.invalid(at, value.get("seconds") or 0, detail))
    return errs + [field.forbidden(f"{path}.{name}", "may not specify more than 1 handler type") for name in handlers_set[1:]]


def _protocol_errors(http_get: Object, path: str) -> list[FieldError]:
    if http_get.get("protocol") != "HTTP2":
        return enum_field_errors(http_get, path, "protocol", ("HTTP1", "HTTP2"))
    if http_get.get("scheme") != "HTTP":
        return [field.invalid(f"{path}.protocol", "HTTP2", "is only supported with HTTP (H2C)")]
    return [field.invalid(f"{path}.host", http_get["host"], 'must be empty when `protocol` is "HTTP2"')] if http_get.get("host") else []


def stop_signal_errors(container: Object, path: str, os: Object | None) -> list[FieldError]:
    """Validate a container's ``stopSignal`` for the ``os`` of its Pod."""
    signal = (container.get("lifecycle") or {}).get("stopSignal")
    if signal is None:
        return []
    at = f"{path}.lifecycle.stopSignal"
    if os is None:
        return [field.forbidden(at, "may not be set for containers with empty `spec.os.name`")]
    supported = {"linux": schema.values_of("io.k8s.api.core.v1.Lifecycle", "stopSignal"), "windows": ("SIGKILL", "SIGTERM")}
    return enum_errors(signal, at, supported[os["name"]]) if os.get("name") in supported else []


def _probe_errors(probe: Object, path: str) -> list[FieldError]:
    errs = _handler_errors(probe, path, _PROBE_HANDLERS) + negative_fields_errors(probe, path, *_NON_NEGATIVE_FIELDS)
    grace_seconds = probe.get("terminationGracePeriodSeconds")
    if grace_seconds is not None and grace_seconds <= 0:
        errs.append(field.invalid(f"{path}.terminationGracePeriodSeconds", grace_seconds, "must be greater than 0"))
    return errs


def probes_errors(container: Object, path: str, grace_seconds: int | None) -> list[FieldError]:
    """Validate a container's lifecycle hooks and probes. ``grace_seconds`` is the Pod's termination grace period in seconds."""
    errs: list[FieldError] = []
    lifecycle = container.get("lifecycle") or {}
    for hook in ("postStart", "preStop"):
        if (handler := lifecycle.get(hook)) is not None:
            errs += _handler_errors(handler, f"{path}.lifecycle.{hook}", ("exec", "httpGet", "tcpSocket", "sleep"), grace_seconds)
    for name in ("livenessProbe", "readinessProbe", "startupProbe"):
        probe = container.get(name)
        if probe is None:
            continue
        errs += _probe_errors(probe, f"{path}.{name}")
        if name != "readinessProbe" and probe.get("successThreshold") not in (1, None):
            errs.append(field.invalid(f"{path}.{name}.successThreshold", probe["successThreshold"], "must be 1"))
        if name == "readinessProbe" and probe.get("terminationGracePeriodSeconds") is not None:
            detail = "must not be set for readinessProbes"
            errs.append(field.invalid(f"{path}.{name}.terminationGracePeriodSeconds", probe["terminationGracePeriodSeconds"], detail))
    return errs
