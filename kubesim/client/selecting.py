"""Select an informer's objects by their labels without a full scan."""

from functools import partial

from kubesim.api.meta import labels_of, namespace_of
from kubesim.api.selectors import Selector
from kubesim.client.informer import Informer, reads_fields
from kubesim.types import Object


@reads_fields("metadata.labels")
def by_namespace_and_label(obj: Object) -> list[str]:
    """Index function: the object's namespace, and "<namespace> <key>=<value>" for each label."""
    namespace = namespace_of(obj)
    return [namespace, *[f"{namespace} {key}={value}" for key, value in labels_of(obj).items()]]


@reads_fields("metadata.labels")
def _by_label(obj: Object) -> list[str]:
    """Index function: the same, as if no object had a namespace."""
    return ["", *[f" {key}={value}" for key, value in labels_of(obj).items()]]


def selected(informer: Informer, namespace: str, selector: Selector) -> dict[str, Object]:
    """Return the matching objects of a namespace ("": of all), by key. O(objects that have the selector's rarest required label)."""
    index = "labels" if namespace else "labels anywhere"
    informer.add_index(index, by_namespace_and_label if namespace else _by_label)
    return selected_in_index(informer, index, namespace, selector)


def selected_in_index(informer: Informer, index: str, namespace: str, selector: Selector) -> dict[str, Object]:
    """Return the matching objects among those that an index files under the values of ``by_namespace_and_label``."""
    index_values = [f"{namespace} {key}={value}" for key, value in selector.pairs]
    rarest = min(index_values, key=partial(informer.indexed_count, index), default=namespace)
    return {key: obj for key, obj in informer.indexed(index, rarest).items() if selector.matches(labels_of(obj))}
