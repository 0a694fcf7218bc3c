"""Validates image references, which the kubelet does before it tries to pull them.

Upstream: pkg/util/parsers (ParseImageName), github.com/distribution/reference (ParseNormalizedNamed).
"""

import re
from functools import lru_cache

_LABEL = "[a-zA-Z0-9](?:[a-zA-Z0-9-]*[a-zA-Z0-9])?"
_HOST = rf"(?:{_LABEL}(?:\.{_LABEL})*|\[[a-fA-F0-9:]+\])(?::[0-9]+)?"
_PART = "[a-z0-9]+(?:(?:[._]|__|-+)[a-z0-9]+)*"
_DIGEST = r"[A-Za-z][A-Za-z0-9]*(?:[-_+.][A-Za-z][A-Za-z0-9]*)*:[0-9a-fA-F]{32,}"
_REFERENCE = re.compile(rf"(?:{_HOST}/)?{_PART}(?:/{_PART})*(?::\w[\w.-]{{0,127}})?(?:@{_DIGEST})?", re.ASCII)


@lru_cache(4096)
def image_reference_error(image: str) -> str:
    """Upstream's error message for an image reference; "" if it is valid."""
    domain, slash, rest = image.partition("/")
    is_registry = domain == "localhost" or domain != domain.lower() or "." in domain or ":" in domain
    if not slash or not is_registry:
        domain, rest = "docker.io", image
    if domain in ("docker.io", "index.docker.io") and "/" not in rest:
        rest = f"library/{rest}"
    repository = rest.partition(":")[0]
    if repository != repository.lower():
        return f"invalid reference format: repository name ({repository}) must be lowercase"
    return "" if _REFERENCE.fullmatch(f"{domain}/{rest}") else "invalid reference format"
