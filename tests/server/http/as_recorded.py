"""``kubesim`` in the surroundings of the recorded kube-apiserver, so that it can be held to every line of the recordings.

That server's program was called ``kas``, it trusted another authority, its distribution has a role and a controller more, and
its /readyz left out etcd. None of this is Kubernetes, so kubesim has none of it.
"""

import gzip
import json
import sys
from collections.abc import Callable
from typing import Any

from kubesim.apiserver.managed_fields import FieldTracker
from kubesim.cli.main import entry
from kubesim.drive import stepped
from kubesim.kernel.time import HOUR
from kubesim.server.apiserver import bootstrap, health
from kubesim.server.apiserver.auth import policy
from tests.recordings import RECORDED

API = RECORDED / "api"
VIEWER = "system:openshift:public-info-viewer"


def authority() -> str:
    """The certificate of the recorded server's authority, as a list of ConfigMaps shows it."""
    with gzip.open(API / "public-crud.jsonl.gz", "rt") as lines:
        text = next(line for line in lines if "requestheader-client-ca-file" in line)
    items: list[Any] = json.loads(text)["resp"]["body"]["items"]
    return next(item["data"]["client-ca-file"] for item in items if item["metadata"]["name"] == "extension-apiserver-authentication")


def copies(objects: list[Any], name: str, new_name: str) -> list[Any]:
    """Return a role and its binding under another name."""
    return [json.loads(json.dumps(each).replace(name, new_name)) for each in objects if each["metadata"]["name"].endswith(name)]


def leave_etcd_out_of_readyz() -> None:
    health.CHECKS["readyz"] = health.INDEXED_CHECKS["readyz"] = tuple(name for name in health.CHECKS["readyz"] if "etcd" not in name)


def catch_up_before_each_request() -> None:
    """The recorded controllers had reacted by the next request. On a busy machine, that could come between two slices of their work."""
    stepped.SLICE_NS = HOUR


def surround() -> None:
    """Give this process what the recorded server had."""
    defaults = list(policy.default_objects())
    viewer_role, viewer_binding = copies(defaults, "system:public-info-viewer", VIEWER)
    viewer_role["rules"] = [{"verbs": ["get"], "nonResourceURLs": ["/.well-known", "/.well-known/*"]}]
    publisher = copies(defaults, "root-ca-cert-publisher", "service-ca-cert-publisher")
    policy.default_objects = lambda release=None: iter([*defaults, viewer_role, viewer_binding, *publisher])
    leave_etcd_out_of_readyz()
    catch_up_before_each_request()
    made, found = bootstrap.config_map_requests, authority()
    bootstrap.config_map_requests = lambda own, proxy, today: made(found, found, today)
    start = FieldTracker.__init__

    def named(self: FieldTracker, now_text: Callable[[], str], is_on: bool) -> None:
        only = now_text()  # managers are in the order of their times: here, too, no second may pass between two writes
        start(self, lambda: only, is_on)
        self.managers["system:apiserver"] = "kas"

    FieldTracker.__init__ = named  # type: ignore[method-assign]


if __name__ == "__main__":
    surround()
    sys.exit(entry())
