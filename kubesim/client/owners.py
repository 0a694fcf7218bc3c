"""Owner references: finding an object's controller, and deciding which objects a controller adopts or releases.

The functions return decisions and requests; they send nothing.

Upstream: apimachinery/pkg/apis/meta/v1/controller_ref.go, pkg/controller/controller_ref_manager.go.
"""

from collections.abc import Callable, Iterable
from typing import NamedTuple

from kubesim.api.meta import controller_reference
from kubesim.apiserver.requests import Request, patch
from kubesim.types import Object


class Claim(NamedTuple):
    """The objects that a controller keeps (``owned``), should adopt, and should release."""

    owned: list[Object]
    adopt: list[Object]
    release: list[Object]


def controller_uid_of(obj: Object) -> str:
    """The uid of the controlling owner, or an empty string."""
    for reference in obj["metadata"].get("ownerReferences", ()):
        if reference.get("controller"):
            return reference["uid"]
    return ""


def claim(owner: Object, objects: Iterable[Object], matches: Callable[[dict[str, str]], bool]) -> Claim:
    """Classify the objects of the owner's namespace. ``matches`` applies the owner's label selector. O(N).

    An owned object is kept if it matches, and released if not. A matching orphan is adopted, unless it is terminating. A terminating owner
    neither adopts nor releases. Objects of other controllers are ignored.
    """
    uid = owner["metadata"]["uid"]
    is_terminating = bool(owner["metadata"].get("deletionTimestamp"))
    result = Claim([], [], [])
    for obj in objects:
        metadata = obj["metadata"]
        controller_uid = controller_uid_of(obj)
        if controller_uid and controller_uid != uid:
            continue
        is_selected = matches(metadata.get("labels") or {})
        if controller_uid:
            if is_selected:
                result.owned.append(obj)
            elif not is_terminating:
                result.release.append(obj)
        elif is_selected and not is_terminating and not metadata.get("deletionTimestamp"):
            result.adopt.append(obj)
    return result


def adopt_request(owner: Object, resource: str, obj: Object) -> Request:
    """The patch that makes ``owner`` the controller of ``obj``. It names the uid, so it fails if the object was recreated meanwhile."""
    metadata = obj["metadata"]
    body = {"metadata": {"ownerReferences": [controller_reference(owner)], "uid": metadata["uid"]}}
    return patch(resource, metadata.get("namespace", ""), metadata["name"], body, "strategic")


def release_request(owner: Object, resource: str, obj: Object) -> Request:
    """The patch that removes the owner's reference from ``obj``."""
    metadata = obj["metadata"]
    removal = {"$patch": "delete", "uid": owner["metadata"]["uid"]}
    body = {"metadata": {"ownerReferences": [removal], "uid": metadata["uid"]}}
    return patch(resource, metadata.get("namespace", ""), metadata["name"], body, "strategic")
