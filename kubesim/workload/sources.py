"""Load Kubernetes objects from any mix of sources into one ``Manifest``, which lists them with their file locations.

A source is a file, a folder, a kustomization, a Helm chart, a YAML or JSON string, a dict, or a model object of a client library.
"""

from collections.abc import Iterable, Iterator
from dataclasses import replace
from itertools import groupby
from pathlib import Path
from typing import Any

from kubesim.api.content_cache import ContentCache
from kubesim.api.plain import Interner, is_object, to_json_type
from kubesim.api.problems import Problem, refusal
from kubesim.api.reading import files
from kubesim.api.reading.documents import Document
from kubesim.types import Object
from kubesim.workload import manifests
from kubesim.workload.charts import CHART, Chart
from kubesim.workload.helm_releases import ListObjects
from kubesim.workload.hooks import as_installed
from kubesim.workload.manifests import Manifest
from kubesim.workload.render import Render, path_argument

KUSTOMIZATIONS = ("kustomization.yaml", "kustomization.yml", "Kustomization")
VALUES_ADVICE = "these look like a chart's values; pass the output of `helm template CHART --include-crds -f FILE` in place of both"
FOLDER_DEPTH_MAX = 32
_parsed_texts: ContentCache[list[Document]] = ContentCache()


def load(
    *sources: Any,
    render: Render,
    recursive: bool = False,
    intern: Interner | None = None,
    all_hooks: bool = False,
    namespace: str | None = None,
    existing: ListObjects = lambda resource: (),
) -> Manifest:
    """Read sources into one manifest, in their order.

    Args:
        sources: Paths, YAML or JSON strings, dicts, client models, manifests, or iterables of these.
        render: Runs ``kubectl kustomize`` and ``helm template``.
        recursive: Also read the subfolders of a folder.
        intern: Makes deep copies of the objects, in which equal parts are shared.
        all_hooks: Also read the hooks of a chart that Helm would not run.
        namespace: That of a chart's release.
        existing: Lists the objects of the cluster, among which a chart's release is looked for.

    Raises:
        ManifestError: A source cannot be read, or files were given and no source holds an object.
    """
    reader = _Reader(render, recursive, all_hooks, namespace, existing)
    intern = intern or Interner()
    parts: list[Manifest] = []
    items: list[manifests.Item] = []
    # Only the order of hooks depends on the arguments, and objects are read faster together.
    arguments: Iterable[Iterable[Any]] = [[source] for source in sources] if all_hooks else [sources]
    for position, argument in enumerate(arguments):
        for part in _read_argument(argument, reader, intern):
            parts.append(part)
            items += [replace(item, argument=position) for item in part.items] if position else part.items
    if reader.empty and not items:
        raise refusal(reader.empty[0], manifests.NO_OBJECTS)
    warnings = (*reader.warnings, *(warning for part in parts for warning in part.warnings))
    releases = tuple(release for part in parts for release in part.releases)
    names = {part.source for part in parts}
    return Manifest(names.pop() if len(names) == 1 else manifests.SEVERAL_SOURCES, tuple(items), warnings, releases)


def _read_argument(sources: Iterable[Any], reader: "_Reader", intern: Interner) -> Iterator[Manifest]:
    """Yield a manifest for each file, chart or string, and one for adjacent Python objects."""
    for in_memory, group in groupby(_flattened(sources), is_object):
        if in_memory:
            yield manifests.from_objects(group, intern=intern)
        else:
            yield from (manifests.interned(part, intern) for source in group for part in reader.read(source))


def missing_namespaces(manifest: Manifest, existing: Iterable[Object]) -> list[Object]:
    """Return a Namespace for each one that a manifest uses, but that is neither in it nor among ``existing``."""
    objects = [item.object for item in manifest.items]
    known = {obj["metadata"].get("name") for obj in (*objects, *existing) if obj["kind"] == "Namespace"}
    used = dict.fromkeys(obj["metadata"].get("namespace") for obj in objects)
    return [{"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}} for name in used if name and name not in known]


def missing_release_namespaces(manifest: Manifest, existing: Iterable[Object]) -> list[Object]:
    """Return those of the ``missing_namespaces`` that Helm's --create-namespace makes: the ones of the charts' releases."""
    names = {release.namespace for release in manifest.releases}
    return [each for each in missing_namespaces(manifest, existing) if each["metadata"]["name"] in names] if names else []


def _flattened(sources: Iterable[Any]) -> Iterator[Any]:
    """Yield the sources one by one, expanding nested iterables. File objects and bytes are parsed into manifests."""
    for source in sources:
        if isinstance(source, dict | str | Path | Manifest):
            yield source
        elif is_object(source):
            yield _with_kind(source)
        elif hasattr(source, "__fspath__"):
            yield Path(source)
        elif isinstance(source, bytes) or hasattr(source, "read"):
            content = source if isinstance(source, bytes) else source.read()
            yield manifests.parse(content if isinstance(content, str) else files.decode(content, files.INLINE))
        elif isinstance(source, Iterable):
            yield from _flattened(each for each in source if each is not None)  # yaml.safe_load_all gives None for an empty document
        else:
            raise ValueError(f"a source is {source!r:.60}; expected a path, YAML or JSON, an object or a list of objects")


def _with_kind(model: Any) -> Any:
    """Add apiVersion and kind to a model of the official Python client, which may omit them. Its class name (``V1Pod``) gives both."""
    from kubesim.api.kinds import KINDS  # slow to import

    for kind in KINDS:
        if type(model).__name__ == kind.api_version.rpartition("/")[2].capitalize() + kind.kind:
            return {"apiVersion": kind.api_version, "kind": kind.kind, **to_json_type(model)}
    return model


def _documents_of(text: str, source: str) -> list[Document]:
    """Parse a text once. The documents are shared, which is safe because ``load`` returns copies of their objects."""
    return _parsed_texts.of_text(text, lambda: files.parse_documents(text, source))


class _Reader:
    """Reads paths and strings into manifests, and collects warnings about the files that it skips."""

    def __init__(self, render: Render, recursive: bool, all_hooks: bool, namespace: str | None, existing: ListObjects) -> None:
        self._render = render
        self._recursive = recursive
        self._all_hooks = all_hooks
        self._namespace = namespace
        self._existing = existing
        self.warnings: list[Problem] = []
        self.empty: list[str] = []  # sources without a document, and a folder's files without a Kubernetes object

    def read(self, source: str | Path | Manifest) -> list[Manifest]:
        if isinstance(source, Manifest):
            return [source]
        if isinstance(source, str) and ("\n" in source or not source or source.startswith("{")):  # YAML or JSON text, not a path
            return [self._parse(source, files.INLINE)]
        if source == files.STDIN:
            return [self._parse(files.read_text(source), files.source_name(source))]
        if str(source).startswith(("http://", "https://", "oci://")):
            raise refusal(str(source), "URLs are not supported; download the file first")
        try:
            return self._read_path(Path(source).expanduser())
        except OSError as error:
            raise refusal(str(error.filename or source), f"cannot be read: {error.strerror}") from None

    def _parse(self, text: str, source: str) -> Manifest:
        documents = _documents_of(text, source)
        if not documents:
            self.empty.append(source)
        return manifests.from_documents(documents, source)

    def _read_path(self, path: Path) -> list[Manifest]:
        if path.is_dir():
            return self._read_folder(path)
        if not path.exists():
            raise refusal(str(path), manifests.NO_FILE)
        if path.name in KUSTOMIZATIONS and _is_kustomization(path):
            return self._read_kustomization(path)
        if path.name == CHART or path.suffix == ".tgz":
            return [self._read_chart(path.parent if path.name == CHART else path)]
        text = files.read_text(path)
        if "values" in path.name and (documents := _documents_of(text, str(path))) and not _has_objects(documents):
            raise refusal(str(path), VALUES_ADVICE)
        return [self._parse(text, str(path))]

    def _read_folder(self, folder: Path) -> list[Manifest]:
        paths = list(self._walk(folder, depth=FOLDER_DEPTH_MAX if self._recursive else 0, seen=set()))
        if not paths:
            has_nested_manifests = any(self._walk(folder, depth=FOLDER_DEPTH_MAX, seen=set()))
            hint = "; add -R (recursive=True) to read its subfolders" if has_nested_manifests else ""
            raise refusal(str(folder), manifests.NO_MANIFEST + hint)
        # A kustomize base is read only through the overlays that include it.
        included = {each.resolve() for path in paths if path.name in KUSTOMIZATIONS for each in _references(path)}
        return [part for path in paths if path.parent.resolve() not in included for part in self._read_folder_entry(path)]

    def _read_folder_entry(self, path: Path) -> list[Manifest]:
        """Read a file that was found in a folder, where other tools' files may lie among the manifests."""
        if path.name in (*KUSTOMIZATIONS, CHART):
            return self._read_path(path)
        documents = _documents_of(files.read_text(path), str(path))
        if _has_objects(documents):
            return [manifests.from_documents(documents, str(path))]
        if documents:
            self.warnings.append(Problem(str(path), "skipped: the file holds no Kubernetes object"))
        self.empty.append(str(path))
        return []

    def _walk(self, folder: Path, depth: int, seen: set[Path]) -> Iterator[Path]:
        """Yield the manifest files of a folder, sorted by name, descending at most ``depth`` levels.

        If a folder has a kustomization or a Chart.yaml, only that file is yielded for it. ``seen`` collects the visited folders, so that a
        symbolic link cannot cause a loop.
        """
        seen.add(folder.resolve())
        for entry_file in (folder / name for name in (*KUSTOMIZATIONS, CHART)):
            if entry_file.is_file() and (entry_file.name == CHART or _is_kustomization(entry_file)):
                yield entry_file
                return
        for path in sorted(folder.iterdir()):
            if manifests.is_manifest(path):
                yield path
            elif path.name.startswith(".") or not path.is_dir() or path.resolve() in seen:
                continue
            elif depth:
                yield from self._walk(path, depth - 1, seen)
            elif any(map(manifests.is_manifest, path.rglob("*"))):
                self.warnings.append(Problem(str(path), "skipped: add -R (recursive=True) to read subfolders"))

    def _read_kustomization(self, path: Path) -> list[Manifest]:
        references = _references(path)
        has_only_resources = _top_level_fields(path).keys() <= {"apiVersion", "kind", "resources"}
        if has_only_resources and references and all(each.is_file() for each in references):
            return [self._parse(files.read_text(each), str(each)) for each in references]  # a mere list of files needs no kubectl
        text = self._render(["kubectl", "kustomize", path_argument(path.parent)], str(path))
        return [_rendered_from(path.parent, self._parse(text, f"{path.parent} (rendered)"))]

    def _read_chart(self, path: Path) -> Manifest:
        chart = Chart(path, self._render, self._parse, self._namespace)
        rendered = _rendered_from(path, chart.read(self._existing))
        if self._all_hooks:  # a command runs the hooks itself, and names the release in its answer
            return rendered
        return as_installed(chart.with_namespace_warning(rendered))


def _rendered_from(path: Path, manifest: Manifest) -> Manifest:
    return replace(manifest, items=tuple(replace(item, rendered_from=str(path)) for item in manifest.items))


def _has_objects(documents: list[Document]) -> bool:
    return any(isinstance(each.value, dict) and each.value.keys() & {"apiVersion", "kind", "metadata", "spec"} for each in documents)


def _top_level_fields(path: Path) -> dict[str, Any]:
    return next((each.value for each in files.load_documents(path) if isinstance(each.value, dict)), {})


def _is_kustomization(path: Path) -> bool:
    """Whether a file is a kustomize Kustomization. Flux has a resource of the same kind, often with the same file name."""
    return "fluxcd.io" not in str(_top_level_fields(path).get("apiVersion"))


def _references(path: Path) -> list[Path]:
    """The files and folders that a kustomization includes."""
    lists = map(_top_level_fields(path).get, ("resources", "bases", "components"))
    return [path.parent / str(name) for names in lists if isinstance(names, list) for name in names]
