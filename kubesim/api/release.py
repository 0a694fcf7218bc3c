"""``Release``: the version of Kubernetes that is simulated, with its feature gates.

A component asks it for named behaviours when it is built, and never compares version numbers. ``gates.py`` has the names.
"""

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from difflib import get_close_matches

from kubesim.api import gates
from kubesim.api.problems import Problem

PATCHES = {34: 3, 35: 3, 36: 2, 37: 3, 38: 0}  # the simulated minor versions, each with the patch that is meant if none is given
OLDEST, NEWEST = min(PATCHES), max(PATCHES)
_VERSION = re.compile(r"v?1\.([0-9]{1,3})(?:\.([0-9]{1,3}))?(?:[-+].*)?")  # providers add a suffix, as in v1.34.3-eks-3abbec1
_TRUE, _FALSE = ("", "1", "t", "true"), ("0", "f", "false")

FeatureGates = Mapping[str, bool] | str  # or as for kube-apiserver: "A=true,B=false"


@dataclass(frozen=True)
class Release:
    """A version of Kubernetes with its feature gates. ``configure_release`` builds one from the user's options.

    Attributes:
        minor: As 36 in 1.36.2.
        patch: As 2 in 1.36.2.
        gates: The gates that were set, sorted by name.
        is_inferred: Whether a dump decided the version, and not the user.
        replaces: The version that was wanted, if it is not simulated.
        given: The version as the user wrote it, with any patch and suffix. Only charts see it.
    """

    minor: int = 36
    patch: int = PATCHES[36]
    gates: tuple[tuple[str, bool], ...] = ()
    is_inferred: bool = False
    replaces: str = ""
    given: str = field(default="", compare=False, repr=False)

    def has(self, name: str) -> bool:
        """Return whether a feature gate, or another named behaviour, is on. Raises KeyError for an unknown name."""
        default = gates.is_on_by_default(name, (self.minor, self.patch))
        return default if not self.gates or name in gates.UNGATED else dict(self.gates).get(name, default)

    def allows(self, name: str) -> bool:
        """Like ``has``, for a gate that lets the apiserver accept more. An inferred version accepts what the default one does."""
        return self.has(name) or (self.is_inferred and DEFAULT_RELEASE.has(name))

    def with_gates(self, values: Mapping[str, bool]) -> "Release":
        """Return this release with more gates set."""
        merged = {**dict(self.gates), **values}
        return replace(self, gates=tuple(sorted(merged.items())))

    @property
    def version(self) -> str:
        """The version without its patch, such as "1.36"."""
        return f"1.{self.minor}"

    @property
    def git_version(self) -> str:
        """The version as components report it, such as "v1.36.2"."""
        return f"v1.{self.minor}.{self.patch}"

    @property
    def real_version(self) -> str:
        """The version of the user's cluster, such as "v1.29.4-gke.1", whether or not it is simulated."""
        found = _VERSION.fullmatch(self.given)
        if found and found[2]:
            return f"v{self.given.removeprefix('v')}"
        return f"v{self.replaces}.0" if self.replaces else self.git_version

    def __str__(self) -> str:
        settings = ",".join(f"{name}={str(is_on).lower()}" for name, is_on in self.gates)
        return f"Kubernetes {self.git_version}" + (f" with {settings}" if settings else "")

    def warnings(self) -> Iterator[Problem]:
        """Yield what is not simulated as it was asked for."""
        if self.replaces:
            is_nearest = self.minor == _nearest_minor(int(self.replaces.removeprefix("1.")))  # an earlier kubesim may have chosen it
            cause = f"since kubesim has 1.{OLDEST} to 1.{NEWEST}" if is_nearest else "as when it was saved; kubernetes_version changes that"
            text = f"Kubernetes {self.replaces} runs as {self.version}, {cause}"
            yield Problem("kubernetes_version", text, code="other-version")
        for name, is_on in self.gates:
            if why := gates.gate_warning(name):
                yield Problem("feature_gates", f"{name}={str(is_on).lower()} {why}", code="gate-not-modelled")


DEFAULT_RELEASE = Release()


def configure_release(
    kubernetes_version: str | None,
    feature_gates: FeatureGates | None,
    base: Release = DEFAULT_RELEASE,
    version_option: str = "kubernetes_version",
) -> Release:
    """Return ``base`` with those of the user's options that are given. Raises a ValueError that names the option."""
    release = base
    if kubernetes_version is not None:
        given = parse_release(kubernetes_version)
        if given is None:
            raise ValueError(f'{version_option} is {kubernetes_version!r}; expected a string from "1.{OLDEST}" to "1.{NEWEST}"')
        release = replace(given, gates=base.gates, given=kubernetes_version.strip())
    values = {} if feature_gates is None else _gate_values(feature_gates)
    for name in values:
        if name not in gates.all_gates():
            hint = "".join(f"; did you mean {close}?" for close in get_close_matches(name, gates.all_gates(), n=1))
            raise ValueError(f"feature_gates has {name!r}, which is no feature gate of Kubernetes 1.{OLDEST} to 1.{NEWEST}{hint}")
    return release.with_gates(values) if values else release


def parse_release(text: object) -> Release | None:
    """Return the simulated release that is nearest to a version such as "1.34" or "v1.34.3+k3s1", or None if it is no version."""
    found = _VERSION.fullmatch(text.strip()) if isinstance(text, str) else None
    if found is None:
        return None
    minor = int(found[1])
    nearest = _nearest_minor(minor)
    if nearest != minor:
        return Release(nearest, PATCHES[nearest], replaces=f"1.{minor}")
    return Release(minor, PATCHES[minor] if found[2] is None else int(found[2]))


def _nearest_minor(minor: int) -> int:
    return min(max(minor, OLDEST), NEWEST)


def _gate_values(given: FeatureGates) -> Mapping[str, bool]:
    if isinstance(given, str):
        try:
            return {name.removeprefix("kube:"): is_on for name, is_on in switches(given).items()}  # a flag may name its component
        except ValueError as error:
            raise ValueError(f"feature_gates {error}") from None
    is_valid = isinstance(given, Mapping) and all(isinstance(name, str) and isinstance(is_on, bool) for name, is_on in given.items())
    if not is_valid:
        raise ValueError(f'feature_gates is {given!r:.80}; expected a dict such as {{"GenericWorkload": True}}')
    return given


def switches(text: str) -> dict[str, bool]:
    """Parse ``name=true,other=false``; a bare name is true. Raises ValueError."""
    values = {}
    for entry in filter(None, map(str.strip, text.split(","))):
        name, _, value = (part.strip() for part in entry.partition("="))
        if not name or value.lower() not in (*_TRUE, *_FALSE):
            raise ValueError(f"has {entry!r}; expected NAME=true or NAME=false")
        values[name] = value.lower() in _TRUE
    return values
