"""Try zero, negative and huge values for the public numbers that reach compiled code. ``test_extreme_numbers.py`` runs this program.

Each try runs in a forked process with a limit on its CPU time. It must work, or raise ValueError or one of kubesim's errors.
The program takes the names of groups of settings, and prints each try that ends otherwise.
"""

import os
import resource
import signal
import sys
import warnings
from contextlib import suppress
from dataclasses import fields, replace
from functools import partial

import kubesim
from kubesim.client.leader_election import ElectionSettings
from kubesim.etcd import EtcdError
from kubesim.kernel import Stream
from kubesim.kubelet.config import KubeletConfig
from kubesim.kubelet.models.default import DefaultModel, Latencies
from kubesim.scheduler import Profile, SchedulerConfig

VALUES = (0, -1, 2**31, sys.maxsize, 10**30)
CPU_SECONDS_MAX = 20
# These compiled methods take their arguments directly. Beyond 64 bits they raise OverflowError, as Python's own do.
TAKE_64_BITS = ("get", "range", "between")
# On NODES, the gang waits and the last job preempts.
JOBS = [
    {"arrival": 0, "duration": 20, "cpu": 3, "owner": "a", "instances": 2},
    {"arrival": 1, "duration": 10, "cpu": 3, "owner": "b", "instances": 2, "gang": True},
    {"arrival": 2, "duration": 5, "cpu": 3, "owner": "a", "priority": 5},
]
NODES = {"count": 2, "cpu": 4, "memory": "8Gi"}
POD = {
    "apiVersion": "v1",
    "kind": "Pod",
    "metadata": {"name": "web"},
    "spec": {"containers": [{"name": "web", "image": "nginx", "resources": {"requests": {"cpu": "1"}}}]},
}


def numbers_of(settings_class):
    return [each.name for each in fields(settings_class) if each.type is int]


def replay(jobs=JOBS, nodes=NODES, **options):
    kubesim.replay(jobs, [nodes], **options).answer()


def replay_in_each_loop(**options):
    replay(**options)
    replay(**options, queue="backfill")
    replay(**options, speed=lambda job, placement: 1)  # the general loop


def run_cluster(**options):
    cluster = kubesim.Cluster(**{"nodes": 1, **options})
    cluster.apply(POD)
    cluster.run_for("30s")


def by_keyword(function, names, convert=lambda value: value):
    """Return a try for each name, which passes the value to ``function`` as that keyword."""
    return {name: partial(lambda name, value: function(**{name: convert(value)}), name) for name in names}


def as_duration(value):
    return f"{value}ns"


def with_config(**settings):
    replay_in_each_loop(scheduler_config=SchedulerConfig(**settings))


def with_document(**document):
    replay_in_each_loop(scheduler_config=document)


def with_plugin(name, **changes):
    """Unlike a document, a ``Profile`` is not validated by upstream's rules."""
    plugins = tuple(replace(each, **changes) if each.name == name else each for each in Profile().plugins)
    with_config(profiles=(Profile(plugins=plugins),))


def with_arguments(plugin, **arguments):
    with_plugin(plugin, arguments=arguments)


def with_shape(**point):
    shape = [{"utilization": 0, "score": 0}, {"utilization": 100, "score": 10, **point}]
    with_arguments("NodeResourcesFit", scoringStrategy={"type": "RequestedToCapacityRatio", "requestedToCapacityRatio": {"shape": shape}})


def with_resource_weight(weight):
    resources = [{"name": "cpu", "weight": weight}, {"name": "memory", "weight": 1}]
    with_arguments("NodeResourcesFit", scoringStrategy={"resources": resources})


def count_copies(limit):
    engine = kubesim.SchedulingEngine()
    engine.add_node(kubesim.Cluster(nodes=1).config.nodes[0])
    with engine.trial() as trial:
        trial.copies(POD, limit)


def with_allocator(**settings):
    replay(queue=kubesim.Allocator(lambda decision: None, **settings), until="1m")


def with_autoscaler(autoscaler="cluster-autoscaler", **flags):
    pools = [{"name": "workers", "price": 1, "allocatable": {"cpu": "4", "memory": "8Gi"}, "max": 3}]
    kubesim.replay(JOBS, pools=pools, autoscaler=autoscaler, autoscaler_options=flags, until="20m")


def step_environment(**options):
    from kubesim.studies.environment import SchedulingEnv

    environment = SchedulingEnv(JOBS, [NODES], decisions="job", **options)
    environment.reset()
    environment.step(0)


def use_quorum(**options):
    kubesim.Quorum(**options).client().put("a", "1")


def in_each_keyspace(call, value):
    for keyspace in (kubesim.Store(), kubesim.Quorum().client()):
        keyspace.put("a", "1")
        with suppress(ValueError, EtcdError):
            call(keyspace, value)
        keyspace.put("a", "2")


KEYSPACE_CALLS = {
    "put": lambda keyspace, value: keyspace.put("a", "1", lease=value),
    "get": lambda keyspace, value: keyspace.get("a", revision=value),
    "range": lambda keyspace, value: keyspace.range(prefix="a", limit=value),
    "watch": lambda keyspace, value: keyspace.watch("a", revision=value),
    "compact": lambda keyspace, value: keyspace.compact(value),
    "lease": lambda keyspace, value: keyspace.lease(as_duration(value)),
    "keep_alive": lambda keyspace, value: keyspace.keep_alive(value),
    "revoke": lambda keyspace, value: keyspace.revoke(value),
    "time_to_live": lambda keyspace, value: keyspace.time_to_live(value),
}
JOB_COLUMNS = ("arrival", "duration", "cpu", "memory", "gpu", "priority", "instances", "time_limit")
LATENCIES = [each.name for each in fields(Latencies) if each.name.endswith("_ns")]
GROUPS = {
    "scheduler": {
        **by_keyword(with_config, numbers_of(SchedulerConfig)),
        **by_keyword(with_document, ("podInitialBackoffSeconds", "podMaxBackoffSeconds", "percentageOfNodesToScore")),
        "both back-offs": lambda value: with_config(backoff_initial_ns=value, backoff_max_ns=value),
        "both retry times": lambda value: with_config(unschedulable_max_ns=value, unschedulable_flush_ns=value),
        "a profile's percentage": lambda value: with_config(profiles=(Profile(percentage=value),)),
        "copies": count_copies,
    },
    "plugins": {
        **by_keyword(partial(with_plugin, "NodeResourcesFit"), ("weight",)),
        **by_keyword(partial(with_arguments, "DefaultPreemption"), ("minCandidateNodesPercentage", "minCandidateNodesAbsolute")),
        **by_keyword(partial(with_arguments, "InterPodAffinity"), ("hardPodAffinityWeight",)),
        **by_keyword(with_shape, ("utilization", "score")),
        "a resource's weight": with_resource_weight,
    },
    "replay": {
        **by_keyword(replay_in_each_loop, ("seed", "load", "limit", "saturate", "overcommit", "zones", "start_ns")),
        **by_keyword(replay_in_each_loop, ("until", "checkpoint", "restart_cost"), as_duration),
        **by_keyword(partial(replay, checkpoint="1s"), ("checkpoint_cost",), as_duration),
        **by_keyword(step_environment, ("slots", "episode_jobs")),
        "speed": lambda value: replay(speed=lambda job, placement: value),
        "policy": lambda value: replay(policy=lambda decision: value),
        "window": lambda value: replay(window=("0s", as_duration(value))),
    },
    "queues": {
        **by_keyword(lambda **own: replay(queue=kubesim.BatchQueue(rank="srtf", suspend=True, **own)), ("interval",), as_duration),
        **by_keyword(with_allocator, ("max_pods",)),
        **by_keyword(with_allocator, ("start_cost",), as_duration),
        "an allocator's interval": lambda value: with_allocator(interval=as_duration(value)),
        "Hold": lambda value: replay(queue=kubesim.Allocator(lambda decision: kubesim.Hold(value)), until="1m"),
        "order": lambda value: replay(queue=lambda job: value),
        "rank": lambda value: replay(queue=kubesim.BatchQueue(rank=lambda jobs, now: [value] * len(jobs))),
        "quotas": lambda value: replay(quotas={"a": {"cpu": value}, "b": {"cpu": value}}, borrowing=True),
    },
    "autoscalers": {
        **by_keyword(with_autoscaler, ("max-nodes-total", "max-nodes-per-scaleup", "expendable-pods-priority-cutoff")),
        **by_keyword(with_autoscaler, ("scan-interval", "scale-down-unneeded-time", "max-node-provision-time"), as_duration),
        **by_keyword(partial(with_autoscaler, "karpenter"), ("batch-idle-duration", "batch-max-duration"), as_duration),
    },
    "jobs": by_keyword(lambda **cell: replay_in_each_loop(jobs=[job | cell for job in JOBS]), JOB_COLUMNS),
    "nodes": by_keyword(lambda **size: replay_in_each_loop(nodes=NODES | size), ("count", "cpu", "memory", "gpu", "pods", "price")),
    "cluster": {
        **by_keyword(run_cluster, ("nodes", "seed", "timeline_entries_max", "control_planes", "etcd_members", "start_ns")),
        **by_keyword(run_cluster, ("watch_latency",), as_duration),
        **by_keyword(lambda **own: run_cluster(control_planes=2, election=ElectionSettings(**own)), numbers_of(ElectionSettings)),
    },
    "kubelet": {
        **by_keyword(lambda **own: run_cluster(kubelet=KubeletConfig(**own)), numbers_of(KubeletConfig)),
        **by_keyword(lambda **own: run_cluster(model=DefaultModel(latencies=Latencies(**own))), LATENCIES, lambda value: (0, value)),
        "bandwidth_bytes": lambda value: run_cluster(model=DefaultModel(latencies=Latencies(bandwidth_bytes=value))),
    },
    "etcd": {
        **by_keyword(use_quorum, ("members", "seed", "snapshot_count")),
        **by_keyword(use_quorum, ("latency", "fsync", "election_timeout"), as_duration),
        **{name: partial(in_each_keyspace, call) for name, call in KEYSPACE_CALLS.items()},
        "timeout": lambda value: kubesim.Quorum().client(timeout=as_duration(value)).put("a", "1"),
        "run_for": lambda value: kubesim.Store().run_for(as_duration(value)),
    },
    "streams": {
        "below": lambda value: Stream(0, "a").below(value),
        "between": lambda value: Stream(0, "a").between(-value, value),
        "exponential": lambda value: Stream(0, "a").exponential(value),
    },
}


def try_in_child(name, attempt, value):
    child = os.fork()
    if not child:
        resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
        resource.setrlimit(resource.RLIMIT_CPU, (CPU_SECONDS_MAX, CPU_SECONDS_MAX + 1))
        try:
            attempt(value)
        except (ValueError, kubesim.Error, EtcdError) as error:
            print(f"{name}={value}: refused: {error}", file=sys.stderr, flush=True)
        except Exception as error:
            print(f"{name}={value}: {error!r}", flush=True)
        os._exit(0)
    _, status = os.waitpid(child, 0)
    if os.WIFSIGNALED(status):
        print(f"{name}={value}: {signal.Signals(os.WTERMSIG(status)).name}", flush=True)


def main(groups):
    warnings.simplefilter("ignore")
    # These show that ordinary values work, and import the modules for all children.
    replay_in_each_loop()
    run_cluster()
    with_autoscaler()
    use_quorum()
    step_environment()
    for group in groups:
        for name, attempt in GROUPS[group].items():
            for value in VALUES[:-1] if name in TAKE_64_BITS else VALUES:
                try_in_child(name, attempt, value)


if __name__ == "__main__":
    main(sys.argv[1:])
