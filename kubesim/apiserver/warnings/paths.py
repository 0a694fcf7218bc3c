"""The API server's warnings about overlapping file paths in a Pod's volume: the same path twice, or one inside another.

Upstream: pkg/api/pod/warnings.go.
"""

from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from kubesim.api.field import quote
from kubesim.types import Object

_CERTIFICATE_FILES = {"certificateChainPath": "chain", "keyPath": "key", "credentialBundlePath": "credential bundle"}


class _File(NamedTuple):
    """A path in a volume. ``source`` names the part of a projected volume that provides it."""

    path: str
    source: str = ""

    def __str__(self) -> str:
        return f"{quote(self.path)} ({self.source})" if self.source else quote(self.path)


def overlapping_paths(volumes: Sequence[Object]) -> Iterator[str]:
    """The warnings about the volumes of a Pod."""
    for volume in volumes:
        prefix = f"volume {quote(volume['name'])}"
        for source_label, source in _single_sources(volume):
            for text in _overlaps(_File(item.get("path", "")) for item in source.get("items") or ()):
                yield f"{prefix} ({source_label}): overlapping paths: {text}"
        sources = (volume.get("projected") or {}).get("sources") or ()
        for source in sources:
            if not source:
                yield f"{prefix} (Projected) has no sources provided"
        for text in _overlaps(file for source in sources for file in _projected_files(source)):
            yield f"{prefix} (Projected): overlapping paths: {text}"


def _single_sources(volume: Object) -> Iterator[tuple[str, Object]]:
    """Yield (label for messages, source) if the volume is a ConfigMap, Secret or downward API volume."""
    if volume.get("configMap"):
        yield f"ConfigMap {quote(volume['configMap'].get('name', ''))}", volume["configMap"]
    if volume.get("secret"):
        yield f"Secret {quote(volume['secret'].get('secretName', ''))}", volume["secret"]
    if volume.get("downwardAPI"):
        yield "DownwardAPI", volume["downwardAPI"]


def _projected_files(source: Object) -> Iterator[_File]:
    """Yield the files that one source of a projected volume provides."""
    for field, source_type in (("configMap", "ConfigMap"), ("secret", "Secret"), ("downwardAPI", "DownwardAPI")):
        projection = source.get(field) or {}
        source_label = source_type if field == "downwardAPI" else f"{source_type} {quote(projection.get('name', ''))}"
        yield from (_File(item.get("path", ""), source_label) for item in projection.get("items") or ())
    if source.get("serviceAccountToken"):
        yield _File(source["serviceAccountToken"].get("path", ""), "ServiceAccountToken")
    if source.get("clusterTrustBundle"):
        bundle = source["clusterTrustBundle"]
        yield _File(bundle.get("path", ""), f"ClusterTrustBundle {quote(bundle.get('name') or bundle.get('signerName', ''))}")
    certificate = source.get("podCertificate") or {}
    for field, content in _CERTIFICATE_FILES.items():
        if certificate.get(field):
            yield _File(certificate[field], f"PodCertificate {content}")


def _overlaps(files: Iterable[_File]) -> Iterator[str]:
    """Yield "A with B" for each pair of files whose paths are equal, or of which one lies inside the other."""
    seen: list[_File] = []
    for given in files:
        file = _File(given.path.rstrip("/"), given.source)
        if not file.path:
            continue
        for other in seen:
            if f"{other.path}/".startswith(f"{file.path}/") or f"{file.path}/".startswith(f"{other.path}/"):
                yield f"{file} with {other}"
        seen.append(file)
