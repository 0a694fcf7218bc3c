"""The actions of a scenario file of ``kubesim explore``. Each takes the cluster as its last argument.

A file names an object by kind and name. A CRD may define a kind that is also built in, such as CronJob, so the kind is resolved here.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager

from kubesim.api.errors import ApiError
from kubesim.apiserver.registry import Resource
from kubesim.cluster.cluster import Cluster, NotConverged, Source
from kubesim.cluster.conditions import parse_condition
from kubesim.drive.render import render
from kubesim.types import Object
from kubesim.workload.sources import load, missing_namespaces

Action = Callable[[Cluster], object]


def located(location: str, action: Action, cluster: Cluster) -> None:
    """Run an action. If it fails, add its ``location`` in the file to the error, as a note."""
    try:
        action(cluster)
    except (ApiError, ValueError, NotConverged) as error:
        error.add_note(f"in {location}")
        raise


def set_up(sources: list[Source], cluster: Cluster) -> None:
    """Apply the setup, and create the namespaces that it uses but does not define, such as ``system`` in a kubebuilder project."""
    manifest = load(*sources, render=render)
    cluster.apply(*missing_namespaces(manifest, cluster.objects("namespaces")), manifest)


def change(verb: str, target: Object, cluster: Cluster) -> None:
    """Patch or delete an object. ``target`` is the mapping that the file gives for the step."""
    name, namespace = target["name"], target.get("namespace", "default")
    kind = _with_group(cluster, target["kind"], target["apiVersion"]) if "apiVersion" in target else target["kind"]
    with _listing_homonyms(cluster, kind):
        kind = _resolve(cluster, kind, namespace, name)
        if verb == "delete":
            cluster.delete(kind, name, namespace)
        else:
            cluster.patch(kind, name, target["body"], namespace, "json" if isinstance(target["body"], list) else "merge")


def wait_for(text: str, cluster: Cluster) -> None:
    """Run until a condition such as ``Site blog Ready`` holds."""
    condition = parse_condition(text)
    with _listing_homonyms(cluster, condition.kind):
        kind = _resolve(cluster, condition.kind, condition.namespace, condition.name)
        cluster.run_until(text.replace(condition.kind, kind, 1))


def _resources_called(cluster: Cluster, word: str) -> list[Resource]:
    """Return the resources that have ``word`` as their kind, plural, singular or short name."""
    resources = cluster.apiserver.registry.by_name.values()
    return [
        each for each in resources if word.lower() in (each.kind.kind.lower(), each.kind.plural, each.kind.singular, *each.kind.short_names)
    ]


def _with_group(cluster: Cluster, word: str, api_version: str) -> str:
    """Return the name of the resource called ``word`` in the group of ``api_version``. Raises ValueError if there is none."""
    group = api_version.rpartition("/")[0]
    for resource in _resources_called(cluster, word):
        if resource.kind.group == group:
            return _qualified_name(resource)
    raise ValueError(f"{api_version} has no kind called {word!r}; check the apiVersion, and put its CRD into setup")


def _resolve(cluster: Cluster, word: str, namespace: str, name: str) -> str:
    """If several resources are called ``word``, return the one that has the object; otherwise ``word``. Raises ValueError for a tie."""
    resources = _resources_called(cluster, word)
    if len(resources) < 2:
        return word
    owners = [each for each in resources if cluster.apiserver.peek(each.name, namespace if each.namespaced else "", name) is not None]
    if len(owners) > 1 and not all(each.name in cluster.apiserver.registry.built_in for each in owners):
        raise ValueError(f"several objects are called {word} {name}")
    return owners[0].name if len(owners) == 1 else word


@contextmanager
def _listing_homonyms(cluster: Cluster, word: str) -> Iterator[None]:
    """If the enclosed code fails and several resources are called ``word``, add a note that says how to name each."""
    try:
        yield
    except (ApiError, ValueError, NotConverged) as error:
        names = [_qualified_name(each) for each in _resources_called(cluster, word)]
        if len(names) > 1:
            error.add_note(f"hint: several kinds are called {word}; to choose one, write {' or '.join(names)}")
        raise


def _qualified_name(resource: Resource) -> str:
    """Return ``plural.group``. As in kubectl, the name of a core resource ends with the dot."""
    return f"{resource.kind.plural}.{resource.kind.group}"
