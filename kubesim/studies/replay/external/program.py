"""Starts an external scheduler in a cluster, as the component kube-scheduler, so that faults of that component hit it."""

from collections.abc import Mapping
from typing import cast

import orjson

from kubesim.cluster.cluster import Cluster
from kubesim.extras import needs
from kubesim.hosting.contract import OperatorError, Program
from kubesim.kernel.durations import Nanoseconds
from kubesim.kernel.time import SECOND
from kubesim.studies.replay.external.options import CONFIG, KUBECONFIG, ExternalScheduler
from kubesim.types import Object

COMPONENT = "kube-scheduler"


def start_scheduler(cluster: Cluster, scheduler: ExternalScheduler) -> Program:
    """Start the scheduler, and run the cluster until it has filled its caches. Raises ValueError."""
    with needs("server"):
        from kubesim.hosting.api.command import CommandOperator
        from kubesim.hosting.api.surroundings import Surroundings

    if cluster.config.is_spread:
        raise ValueError("external_scheduler needs a control plane in one process; expected no control_planes or etcd_members")
    if scheduler.manifests is not None:
        cluster.apply(scheduler.manifests)
    cluster.parts.scheduler.ceded_name = scheduler.name
    supervisor = cluster.supervisor
    supervisor.replaceable.add(COMPONENT)
    program = CommandOperator(supervisor, COMPONENT, scheduler.words, scheduler.timeout, scheduler.patience, {}, Surroundings())
    endpoint = program.gateway.endpoint
    config_path = endpoint.home / "scheduler.json"
    config_path.write_bytes(orjson.dumps(_configuration(scheduler, str(endpoint.kubeconfig)), default=str))
    program.command = [word.replace(KUBECONFIG, str(endpoint.kubeconfig)).replace(CONFIG, str(config_path)) for word in program.command]
    try:
        supervisor.add(program)
        # A back-off ends at a whole second, so the trace starts at one, as it does with kubesim's scheduler.
        cluster.run_for(Nanoseconds(SECOND - cluster.kernel.now_ns % SECOND))
    except OperatorError as error:
        raise ValueError(f"external_scheduler: {error}") from None
    return program


def _configuration(scheduler: ExternalScheduler, kubeconfig: str) -> Object:
    """Return the KubeSchedulerConfiguration for ``{config}``. With one, kube-scheduler ignores its flag --kubeconfig."""
    given = cast(Mapping[str, Object], scheduler.config)
    return {
        "apiVersion": "kubescheduler.config.k8s.io/v1",
        "kind": "KubeSchedulerConfiguration",
        "leaderElection": {"leaderElect": False},
        "profiles": [{"schedulerName": scheduler.name}],
        **given,
        "clientConnection": {"qps": -1, **(given.get("clientConnection") or {}), "kubeconfig": kubeconfig},
    }
