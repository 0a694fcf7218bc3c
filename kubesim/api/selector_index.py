"""An index that finds the selectors matching a set of labels without testing them all.

Most selectors require exact label values. Each is indexed under its least used label pair and tested only against objects that have that
pair. ``app in (a,b)`` counts as both of its pairs, and a selector without any pair is indexed under a label that it requires to exist. An
additional Service, PodDisruptionBudget or affinity term therefore costs unrelated Pods nothing.

>>> from kubesim.api.selectors import parse
>>> index = SelectorIndex()
>>> index.set("web", parse("app=web"), ["shop"])
>>> index.set("all", parse("app"), None)
>>> index.selecting("shop", {"app": "web"}), index.selecting("other", {"app": "web"})
(('web', 'all'), ('all',))
"""

from kubesim._core.api.selector_index import SelectorIndex

__all__ = ["SelectorIndex"]
