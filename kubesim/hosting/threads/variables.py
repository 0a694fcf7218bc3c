"""The environment variables of a hosted program."""

import os
from collections.abc import Mapping

from kubesim.hosting.real_clusters import IN_CLUSTER_VARIABLES

LOOPBACK = "127.0.0.1"


def own_variables(env: Mapping[str, str]) -> dict[str, str | None]:
    """Return ``env`` with what makes a program reach loopback without in-cluster settings or an HTTP proxy. None unsets a variable."""
    no_proxy = {name: f"{LOOPBACK},{env.get(name, os.environ.get(name, ''))}".rstrip(",") for name in ("no_proxy", "NO_PROXY")}
    return {**dict.fromkeys(IN_CLUSTER_VARIABLES), **env, **no_proxy}
