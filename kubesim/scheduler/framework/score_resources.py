"""Refuse a mistyped resource in a ``score``, which would otherwise read as 0 on every node."""

import re
from difflib import SequenceMatcher

from kubesim.api.resources import PODS
from kubesim.errors import PluginError
from kubesim.scheduler.state import NodeTable, is_resource_name

WORD = re.compile(r"[a-z]+|\d+")
DOMAIN_ENDINGS = ("com", "io", "org")
SIMILARITY_MIN = 0.75  # "gpus" is a misspelling of "gpu", and "tpu" is not


class UnknownResource(PluginError, KeyError):
    """A ``score`` has read a resource that does not exist."""

    __str__ = Exception.__str__  # KeyError would put the message in quotes


def check_resource(table: NodeTable, resource: object) -> None:
    """Raise UnknownResource for an impossible name, or for a misspelling of one that a node or a Pod has.

    Any other absent resource reads as 0, so that one function serves clusters with and without it.
    """
    if resource in ("gpu", PODS) or (isinstance(resource, str) and table.columns.find(resource) >= 0):
        return
    classes = () if table.devices is None else table.devices.classes
    if isinstance(resource, str) and resource in classes:
        return
    if not isinstance(resource, str) or not is_resource_name(resource):
        raise UnknownResource(f"score reads the resource {resource!r}; expected cpu, memory, gpu, pods, or a name such as example.com/fpga")
    for known in (*table.columns, *classes):
        if _is_misspelling(resource, known):
            raise UnknownResource(f"score reads the resource {resource!r}, which no node or Pod has; did you mean {known}?")


def _is_misspelling(name: str, known: str) -> bool:
    """Return whether two names differ only in case, in punctuation, or slightly in one word. Other numbers make another resource."""
    words = _words_of(name)
    known_words = _words_of(known)
    if len(words) != len(known_words):
        return False
    differing = [pair for pair in zip(words, known_words) if pair[0] != pair[1]]
    if len(differing) != 1:
        return not differing
    word, known_word = differing[0]
    is_similar = sorted(word) == sorted(known_word) or SequenceMatcher(None, word, known_word).ratio() >= SIMILARITY_MIN
    return is_similar and not word.isdigit()


def _words_of(name: str) -> list[str]:
    return [word for word in WORD.findall(name.lower()) if word not in DOMAIN_ENDINGS]
