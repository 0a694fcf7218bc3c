"""``kubesim`` in the surroundings of the recorded kube-apiserver, so that it can be held to every line of the recordings.

That server's program was called ``kas``, it trusted another authority, and its distribution has a role and a controller more. None
of this is Kubernetes, so kubesim has none of it.
"""

import gzip
import json
import sys
from collections.abc import Callable
from typing import Any

from kubesim.apiserver.managed_fields import FieldTracker
from kubesim.cli.main import entry
from kubesim.server.apiserver import bootstrap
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


def surround() -> None:
    """Give this process what the recorded server had."""
    policy.CLUSTER_ROLE_RULES[VIEWER] = "get; /: /.well-known /.well-known/*"
    policy.CLUSTER_BINDING_SUBJECTS[VIEWER] = policy.CLUSTER_BINDING_SUBJECTS["system:public-info-viewer"]
    policy.CONTROLLER_RULES["service-ca-cert-publisher"] = policy.CONTROLLER_RULES["root-ca-cert-publisher"]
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
