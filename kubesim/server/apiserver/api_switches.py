"""Parse the flags ``--feature-gates`` and ``--runtime-config``, and warn about the entries that have no effect.

``kubesim serve`` accepts both flags for compatibility with kube-apiserver, but its feature gates and its set of APIs are fixed.
"""

from collections.abc import Iterator

from kubesim.server.apiserver.discovery.routes import Routes

TRUE_SPELLINGS = ("", "1", "t", "true")
FALSE_SPELLINGS = ("0", "f", "false")


def switches(text: str) -> dict[str, bool]:
    """Parse ``name=true,other=false``; a bare name is true. Raises ValueError."""
    values = {}
    for entry in filter(None, map(str.strip, text.split(","))):
        name, _, value = (part.strip() for part in entry.partition("="))
        if not name or value.lower() not in (*TRUE_SPELLINGS, *FALSE_SPELLINGS):
            raise ValueError(f"has {entry!r}; expected NAME=true or NAME=false")
        values[name] = value.lower() in TRUE_SPELLINGS
    return values


def gate_warnings(text: str) -> Iterator[str]:
    """Yield a warning for each entry of ``--feature-gates``."""
    for name, is_on in switches(text).items():
        yield f"--feature-gates {name}={str(is_on).lower()} has no effect; kubesim has the default gates of Kubernetes v1.36"


def runtime_warnings(text: str) -> Iterator[str]:
    """Yield a warning for each entry of ``--runtime-config`` that enables an API that is not served, or disables one that is."""
    requested = switches(text)
    served = _served_api_names() if requested else set()
    for name, is_on in requested.items():
        if name == "api/all" or is_on != (name in served):
            yield f"--runtime-config {name}={str(is_on).lower()} has no effect; kubesim serves a fixed set of APIs (kubectl api-versions)"


def _served_api_names() -> set[str]:
    """Return every ``--runtime-config`` key that names a served API, such as ``apps/v1`` and ``apps/v1/deployments``."""
    names = {"api/ga"}
    for route in Routes().all():
        for version in (route.api_version,) if route.group else ("v1", "api/v1", "/v1"):
            names |= {version, f"{version}/{route.plural}"}
    return names
