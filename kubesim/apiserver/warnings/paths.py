"""Warnings about overlapping paths in a volume: the same path twice, or one inside another. Upstream: pkg/api/pod/warnings.go."""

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
        head = f"volume {quote(volume['name'])}"
        for what, source in _single_sources(volume):
            for text in _overlaps(_File(item.get("path", "")) for item in source.get("items") or ()):
                yield f"{head} ({what}): overlapping paths: {text}"
        sources = (volume.get("projected") or {}).get("sources") or ()
        for source in sources:
            if not source:
                yield f"{head} (Projected) has no sources provided"
        for text in _overlaps(file for source in sources for file in _projected_files(source)):
            yield f"{head} (Projected): overlapping paths: {text}"


def _single_sources(volume: Object) -> Iterator[tuple[str, Object]]:
    if volume.get("configMap"):
        yield f"ConfigMap {quote(volume['configMap'].get('name', ''))}", volume["configMap"]
    if volume.get("secret"):
        yield f"Secret {quote(volume['secret'].get('secretName', ''))}", volume["secret"]
    if volume.get("downwardAPI"):
        yield "DownwardAPI", volume["downwardAPI"]


def _projected_files(source: Object) -> Iterator[_File]:
    for field, what in (("configMap", "ConfigMap"), ("secret", "Secret"), ("downwardAPI", "DownwardAPI")):
        part = source.get(field) or {}
        name = what if field == "downwardAPI" else f"{what} {quote(part.get('name', ''))}"
        yield from (_File(item.get("path", ""), name) for item in part.get("items") or ())
    if source.get("serviceAccountToken"):
        yield _File(source["serviceAccountToken"].get("path", ""), "ServiceAccountToken")
    if source.get("clusterTrustBundle"):
        bundle = source["clusterTrustBundle"]
        yield _File(bundle.get("path", ""), f"ClusterTrustBundle {quote(bundle.get('name') or bundle.get('signerName', ''))}")
    certificate = source.get("podCertificate") or {}
    yield from (_File(certificate[field], f"PodCertificate {what}") for field, what in _CERTIFICATE_FILES.items() if certificate.get(field))


def _overlaps(files: Iterable[_File]) -> Iterator[str]:
    seen: list[_File] = []
    for given in files:
        file = _File(given.path.rstrip("/"), given.source)
        if not file.path:
            continue
        for other in seen:
            if f"{other.path}/".startswith(f"{file.path}/") or f"{file.path}/".startswith(f"{other.path}/"):
                yield f"{file} with {other}"
        seen.append(file)
