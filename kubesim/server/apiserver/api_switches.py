"""Warnings for the ``--feature-gates`` and ``--runtime-config`` entries that have no effect. The server always uses its defaults."""

from collections.abc import Iterator

from kubesim.server.apiserver.discovery.routes import Routes

TRUE = ("", "1", "t", "true")
FALSE = ("0", "f", "false")


def switches(text: str) -> dict[str, bool]:
    """Parse ``name=true,other=false``; a bare name is true. Raises ValueError."""
    found = {}
    for entry in filter(None, map(str.strip, text.split(","))):
        name, _, value = (part.strip() for part in entry.partition("="))
        if not name or value.lower() not in (*TRUE, *FALSE):
            raise ValueError(f"has {entry!r}; expected NAME=true or NAME=false")
        found[name] = value.lower() in TRUE
    return found


def gate_warnings(text: str) -> Iterator[str]:
    """A warning for each feature gate."""
    for name, is_on in switches(text).items():
        yield f"--feature-gates {name}={str(is_on).lower()} has no effect; kubesim has the default gates of Kubernetes v1.36"


def runtime_warnings(text: str) -> Iterator[str]:
    """A warning for each API that is enabled but not served, or disabled but served."""
    wanted = switches(text)
    served = _served() if wanted else set()
    for name, is_on in wanted.items():
        if name == "api/all" or is_on != (name in served):
            yield f"--runtime-config {name}={str(is_on).lower()} has no effect; kubesim serves a fixed set of APIs (kubectl api-versions)"


def _served() -> set[str]:
    names = {"api/ga"}
    for route in Routes().all():
        for version in (route.api_version,) if route.group else ("v1", "api/v1", "/v1"):
            names |= {version, f"{version}/{route.plural}"}
    return names
