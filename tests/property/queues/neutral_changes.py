"""The list of neutral changes: options, faults, nodes and jobs that have no effect on a scene.

A change takes a scene and random numbers. It returns the changed scene, or a ``Pair`` if it must prepare the scene first, or None if it
would have an effect there. A new option of ``replay`` needs an entry in ``CHANGES``; test_neutral_changes.py fails without one.
"""

from collections.abc import Callable
from typing import NamedTuple

import kubesim
from kubesim import per_node
from kubesim.kernel.time import SECOND
from kubesim.kubelet.config import KubeletConfig
from kubesim.scheduler import ScalarPlugin, Scope
from kubesim.studies.variant import InstantModel
from tests.property.queues.plain_cases import PassAll, no_choice
from tests.property.queues.scenes import QUIET_UNTIL, queue_of
from tests.property.studies.replay_cases import EXTENDER, Case, by_owner, ignore_progress, pass_all_nodes

LATE = 10**6  # seconds. No scene runs for so long, and only what happens before is compared
RARE = 0.1  # the weight of a change that needs a whole cluster, which takes ten times as long


class Pair(NamedTuple):
    """Two scenes that must run alike. A time ``t`` of the first is ``t * factor + shift`` in the second."""

    plain: Case
    changed: Case
    factor: int = 1
    shift: int = 0


class Change(NamedTuple):
    """``options`` names what it gives a neutral value: arguments of ``replay``, and fields such as "BatchQueue.rank".

    ``unless`` names the options beside which it has an effect.
    """

    apply: Callable
    options: str = ""
    weight: float = 1
    unless: str = ""


class NoChange(NamedTuple):
    """Options that have no neutral value other than their default."""

    options: str
    reason: str


def given(scene, **options):
    return scene._replace(options=scene.options | options)


def with_queue(scene, **fields):
    return given(scene, queue=queue_of(scene)._replace(**fields))


def with_cells(scene, cells_of):
    return scene._replace(jobs=[job | cells_of(job) for job in scene.jobs])


def with_items(scene, option, *items):
    return given(scene, **{option: [*scene.options.get(option, ()), *items]})


def with_node(scene, node):
    return scene._replace(nodes=[*scene.nodes, node])


def with_job(scene, job):
    """The job needs what the scene's first job needs, unless it says otherwise."""
    return scene._replace(jobs=[*scene.jobs, {**scene.jobs[0], "name": f"added{len(scene.jobs)}", **job}])


def setting(weight=1, unless="", **options):
    """Return the change that gives some options to a scene that lacks them."""

    def apply(scene, rng):
        return None if sets(scene, *options) else given(scene, **options)

    apply.__name__ = f"set_{'_and_'.join(options)}"
    return Change(apply, " ".join(options), weight, unless)


def sets(scene, *options):
    return any(scene.options.get(name) for name in options)


def has(scene, *columns):
    return any(job.get(column) for job in scene.jobs for column in columns)


def has_endless_job(scene):
    return any(job["duration"] is None for job in scene.jobs)


def has_first_ties(scene):
    return scene.options.get("tie_break") == "first"


def suspends(scene):
    return queue_of(scene) is not None and queue_of(scene).suspend


def may_interrupt(scene):
    return suspends(scene) or sets(scene, "faults") or has(scene, "priority")


def ranks_by_share(scene):
    """A share is a fraction of the nodes' resources, so each node counts."""
    return queue_of(scene) is not None and queue_of(scene).rank in ("drf", "fairshare")


def fault(kind, node, at, duration):
    return {"fault": f"{kind}-node", "node": node["name"], "at": f"{at}s", "duration": f"{duration}s"}


# ---- faults and nodes ----------------------------------------------------------------------------------------------------------------

TINY_NODE = {"name": "tiny", "cpu": "1m", "memory_gib": 0.01}


def early_fault(scene, rng):
    """A reboot shifts the node's heartbeats, and with them the time at which a later failure is noticed."""
    reboots = [] if sets(scene, "faults") else ["fail"]
    return with_items(scene, "faults", fault(rng.choice(["cordon", "drain", *reboots]), rng.choice(scene.nodes), 5, 1))


def late_fault(scene, rng):
    return with_items(scene, "faults", fault(rng.choice(["cordon", "drain", "fail"]), rng.choice(scene.nodes), LATE, 1))


def nested_faults(scene, rng):
    """An effect lasts until its last fault ends. A flapping node would draw other times."""
    steady = [each for each in scene.options.get("faults", ()) if each["fault"] != "flap-node"]
    nested = [each | {"at": each["at"] + 3, "duration": each["duration"] - 6} for each in steady]
    return with_items(scene, "faults", *nested) if nested else None


def faults_of_a_useless_node(scene, rng):
    """Without a batch queue, each uncordon retries the waiting Pods, which changes their order as it does upstream."""
    if not queue_of(scene) or ranks_by_share(scene):
        return None
    scene = with_node(scene, TINY_NODE)
    cordons = [fault("cordon", TINY_NODE, QUIET_UNTIL + 50 * number + 0.5, 20) for number in range(10)]
    return Pair(scene, with_items(scene, "faults", *cordons))


def may_gain_nodes(scene):
    """One more node has an effect if the others may all be down, since the node controller then evicts nothing.

    Without a batch queue, it also gives a Pod one more reason to wait, and so to be retried after a fault.
    """
    harmless = ("cordon-node", "drain-node") if queue_of(scene) else ()
    return all(each["fault"] in harmless for each in scene.options.get("faults", ()))


def useless_nodes(scene, rng):
    """A queue indexes 48 nodes or more."""
    if may_gain_nodes(scene) and not ranks_by_share(scene):
        return with_node(scene, TINY_NODE | {"count": rng.choice([1, 48])})
    return None


def may_need_a_node(scene):
    """Return whether some job does not end, although one more node could hold its Pods."""
    unended = {job["name"] for job in kubesim.replay(scene.jobs, scene.nodes, **scene.options).jobs if job["ended"] is None}
    return any(job["name"] in unended and job["cpu"] < 100 for job in scene.jobs)


def cordoned_node(scene, rng):
    """A job that needs the node would wait for it. The first job must not draw it either."""
    if not may_gain_nodes(scene) or not has_first_ties(scene) or may_need_a_node(scene):
        return None
    spare = scene.nodes[0] | {"name": "spare"}
    scene = with_cells(scene, lambda job: {"node_selector": "kubernetes.io/hostname=n0"} if job["name"] == "first" else {})
    return Pair(scene, with_items(with_node(scene, spare), "faults", fault("cordon", spare, 5, LATE)))


def autoscaler_at_its_limit(scene, rng):
    pools = [{"name": "full", "price": 1, "max": 0, "allocatable": {"cpu": 4, "memory": "16Gi"}}]
    return given(scene, autoscaler="cluster-autoscaler", pools=pools, autoscaler_options={"scale-down-enabled": "false"})


def overcommitted_halves(scene, rng):
    halves = [node | {"cpu": node["cpu"] / 2} for node in scene.nodes]
    return given(scene._replace(nodes=halves), overcommit={"cpu": 2})


# ---- the user's code -----------------------------------------------------------------------------------------------------------------


class LastingPassAll(PassAll):
    name = "LastingPassAll"
    filter_scope = Scope.NODE


class StatefulPassAll(PassAll):
    name = "StatefulPassAll"

    def reserve(self, pod, row):
        pass

    def unreserve(self, pod, row):
        pass


class EqualScore(ScalarPlugin):
    name = "EqualScore"

    def score_node(self, pod, node):
        return 50


class FirstOnItsNode(ScalarPlugin):
    name = "FirstOnItsNode"

    def filter_node(self, pod, node):
        return "it is not n0" if pod["metadata"]["name"] == "first" and node.name != "n0" else None


class NotOnSpare(ScalarPlugin):
    name = "NotOnSpare"

    def filter_node(self, pod, node):
        return "it is the spare" if node.name == "spare" else None


class PoolByLabel(ScalarPlugin):
    name = "PoolByLabel"

    def filter_node(self, pod, node):
        pool = pod["metadata"].get("labels", {}).get("pool")
        return "it is in another pool" if pool and pool != node.labels.get("pool") else None


def idle_plugin(scene, rng):
    scores = [] if sets(scene, "score") else [EqualScore]  # that option refuses other scores
    return with_items(scene, "scheduler_plugins", rng.choice([PassAll, PassAll, LastingPassAll, StatefulPassAll, *scores]))


def idle_extender(scene, rng):
    config = scene.options.get("scheduler_config", {}) | {"extenders": [EXTENDER]}
    return given(scene, scheduler_config=config, extender_transport=pass_all_nodes)


def filter_of_an_ended_job(scene, rng):
    selecting = with_cells(scene, lambda job: {"node_selector": "kubernetes.io/hostname=n0"} if job["name"] == "first" else {})
    return Pair(selecting, with_items(scene, "scheduler_plugins", FirstOnItsNode)) if not ranks_by_share(scene) else None


def refused_node(scene, rng):
    """Without a batch queue, any event retries a Pod that a plugin has refused, which changes the order as it does upstream."""
    if queue_of(scene) and may_gain_nodes(scene) and not ranks_by_share(scene):
        return with_items(with_node(scene, scene.nodes[0] | {"name": "spare"}), "scheduler_plugins", NotOnSpare)
    return None


def filter_for_selector(scene, rng):
    """As in ``refused_node``, this needs a batch queue."""
    if not queue_of(scene) or not has(scene, "node_selector") or ranks_by_share(scene):
        return None
    labelled = with_cells(scene, lambda job: {"labels": job.get("node_selector", ""), "node_selector": ""})
    return with_items(labelled, "scheduler_plugins", PoolByLabel)


def marked_score(scene, rng):
    if not sets(scene, "score"):
        return None
    score = scene.options["score"]

    @per_node
    def marked(pod, nodes):
        """The mark must not stay on the scene's own function."""
        return score(pod, nodes)

    return given(scene, score=marked)


def speed_of_one(job, placement):
    return 1


def no_cost(job, pod_count):
    return 0


# ---- jobs ----------------------------------------------------------------------------------------------------------------------------

ODD_JOBS = (
    {"priority": 9}, {"priority": -9}, {"gpu": 0.5}, {"gpu": 1}, {"cpu": 0.1}, {"cpu": 100}, {"node_selector": "pool=a"},
    {"example.com/new": 1}, {"duration": 0}, {"time_limit": 1},
)  # fmt: skip


def odd_job_that_has_ended(scene, rng):
    """With seeded ties, the job would draw other numbers. Without a batch queue, it must not stay; see ``jobs_that_fit_nowhere``."""
    first, *others = scene.jobs
    odd = first | rng.choice(ODD_JOBS)
    if not has_first_ties(scene) or not (queue_of(scene) or kubesim.replay([odd], scene.nodes).jobs["ended"] != [None]):
        return None
    return scene._replace(jobs=[odd, *others])


def late_job(scene, rng):
    gangs = [] if has(scene, "split_over_nodes") else [{"instances": 2, "gang": True}, {"instances": 2}]
    return with_job(scene, {"arrival": LATE, **rng.choice([*ODD_JOBS, *gangs, {"after": "first"}, {"duration": None}])})


def jobs_that_fit_nowhere(scene, rng):
    """Without a batch queue, such a job would hold its quota, as in Kueue. And its retries would shift those of other Pods.

    Its pending Pods are written, and a write begins a delivery that takes the writes of the next latency along.
    """
    if not queue_of(scene) or scene.options.get("watch_latency") == "1s":  # the scenes have no other write within a millisecond
        return None
    for other in rng.choices(scene.jobs, k=3):
        cells = rng.choice([{"memory_gib": 999}, {"cpu": 100}, {"node_selector": "pool=none"}])
        scene = with_job(scene, {"arrival": other["arrival"] + rng.choice([0, 0.5]), "owner": other.get("owner"), **cells})
    return scene


def selector_of_all_nodes(scene, rng):
    return with_cells(scene, lambda job: {"node_selector": f"{job.get('node_selector', '')} {rng.choice(['', 'kubernetes.io/os=linux'])}"})


def topology_of_one_domain(scene, rng):
    """Only a gang of equal Pods can have a topology, and none that could preempt."""
    lowest = min(job.get("priority", 0) for job in scene.jobs)

    def cells_of(job):
        is_one_unit = "split_over_nodes" not in job and job.get("gang", True)
        if job.get("topology") or not is_one_unit or (job.get("priority", 0) > lowest and not suspends(scene)):
            return {}
        return {"topology": rng.choice(["", "kubernetes.io/os", "kubernetes.io/os:1", "kubernetes.io/os:12"])}

    return with_cells(scene, cells_of)


def other_priorities(scene, rng):
    return with_cells(scene, lambda job: {"priority": 1000 * job.get("priority", 0) + 7})


def other_owners(scene, rng):
    """Reverse the alphabetical order of the owners, and double all weights."""
    if scene.options.get("speed") is by_owner:
        return None
    names = {"a": "z", "b": "y", "c": "x", "first": "w", "*": "*", None: None}
    scene = with_cells(scene, lambda job: {"owner": names[job.get("owner")]})
    if quotas := scene.options.get("quotas"):
        scene = given(scene, quotas={names[owner]: quotas[owner] for owner in reversed(quotas)})
    if ranks_by_share(scene):
        weights = {"*": 1} | (queue_of(scene).weights or {})
        scene = with_queue(scene, weights={names[owner]: 2 * weight for owner, weight in weights.items()})
    return scene


def exact_limits(scene, rng):
    """Backfilling expects a job without a limit to run for its duration."""
    if may_interrupt(scene) or sets(scene, "checkpoint", "speed"):
        return None
    return with_cells(scene, lambda job: {"time_limit": job.get("time_limit", job["duration"])})


def ample_resource(scene, rng):
    """A reservation prefers the fullest nodes, by all their resources. So the used fraction must be too small to break a tie."""
    scene = scene._replace(nodes=[node | {"example.com/ample": 10**15} for node in scene.nodes])
    return with_cells(scene, lambda job: {"example.com/ample": rng.choice([0, 2, 4])})


def after_ended_jobs(scene, rng):
    rows = kubesim.replay(scene.jobs, scene.nodes, **scene.options).jobs
    ends = {row["name"]: row["ended"] for row in rows if row["ended"] is not None}

    def dependency(job):
        ended = [name for name, end in ends.items() if end < job["arrival"]]
        return {"after": rng.choice(ended)} if ended and not job.get("after") else {}

    return with_cells(scene, dependency)


def cancelled_after_the_end(scene, rng):
    """A job that ends in the instant of its cancellation is not cancelled."""
    ends = {row["name"]: row["completion"] for row in kubesim.replay(scene.jobs, scene.nodes, **scene.options).jobs if row["running"]}
    late = {name: round(end + rng.choice([0, 0.5, LATE]), 9) for name, end in ends.items() if end is not None}
    return with_cells(scene, lambda job: {"cancel_after": late.get(job["name"])})


def job_cancelled_on_arrival(scene, rng):
    other = rng.choice(scene.jobs)
    return with_job(scene, {"arrival": other["arrival"] + rng.choice([0, 0.5]), "cancel_after": 0, **rng.choice(ODD_JOBS)})


def gangs_of_one(scene, rng):
    return with_cells(scene, lambda job: {"gang": True} if job.get("instances", 1) == 1 else {})


def separate_jobs(scene, rng):
    """Independent Pods start as consecutive jobs of one Pod would. A quota or a rank would count the whole job."""
    counts = [job.get("instances", 1) if job.get("gang") is False else 1 for job in scene.jobs]
    if max(counts) == 1 or has(scene, "after") or sets(scene, "quotas") or (queue_of(scene) and queue_of(scene).rank not in (None, "sjf")):
        return None
    jobs = []
    for job, count in zip(scene.jobs, counts, strict=True):
        jobs += [job | {"name": f"{job['name']}.{pod}", "instances": 1} for pod in range(count)] if count > 1 else [job]
    return scene._replace(jobs=jobs)


# ---- time and units ------------------------------------------------------------------------------------------------------------------


def shifted(scene, rng):
    """All happens later, by a multiple of each period."""
    if sets(scene, "faults", "until"):
        return None
    shift = 210_000
    return Pair(scene, with_cells(scene, lambda job: {"arrival": job["arrival"] + shift}), shift=shift)


def stretched(scene, rng):
    """All takes 4 times as long. The delays of the scheduler and of faults would not."""
    queue = queue_of(scene)
    if not queue or sets(scene, "faults") or has(scene, "priority"):
        return None

    def longer(cells, *names):
        return {name: 4 * cells[name] for name in names if cells.get(name)}

    if queue.rank == "fairshare" and queue.half_life is not None:
        scene = with_queue(scene, half_life=100)
    changed = with_cells(scene, lambda job: longer(job, "arrival", "duration", "time_limit"))
    changed = given(changed, **longer(scene.options, "checkpoint", "checkpoint_cost", "restart_cost", "until"))
    fields = ("interval", "half_life") if queue.rank == "fairshare" else ("interval",)
    return Pair(scene, with_queue(changed, **longer(queue_of(scene)._asdict(), *fields)), factor=4)


def doubled_amounts(scene, rng):
    """The nodes, the jobs and the quotas have twice the cores and the memory. But 7 cores are split into 4 and 3, and 14 evenly."""
    if any(job["cpu"] % job.get("split_over_nodes", 1) for job in scene.jobs):
        return None

    def doubled(cells):
        return cells | {name: 2 * cells[name] for name in ("cpu", "memory_gib") if name in cells}

    scene = with_cells(scene._replace(nodes=[doubled(node) for node in scene.nodes]), doubled)
    if quotas := scene.options.get("quotas"):
        scene = given(scene, quotas={owner: doubled(quota) for owner, quota in quotas.items()})
    return scene


def twice_the_load_of_half(scene, rng):
    return given(with_cells(scene, lambda job: {"arrival": 2 * job["arrival"]}), load=2)


def fractions_of_a_machine(scene, rng):
    return given(with_cells(scene, lambda job: {"cpu": job["cpu"] * 100 / 128}), columns={"cpu": "cpu:%"}, machine={"cpu": 128})


def late_end(scene, rng):
    """Endless jobs would take turns until then."""
    return None if sets(scene, "until") else given(scene, until=f"{LATE}s")


def rare_checkpoints(scene, rng):
    if sets(scene, "checkpoint") or has_endless_job(scene):
        return None
    return given(scene, checkpoint="10d", checkpoint_cost=5)


def unused_loss_of_progress(scene, rng):
    return None if suspends(scene) else given(scene, keep_progress=not scene.options.get("keep_progress", True))


def unpaid_restart_cost(scene, rng):
    return None if may_interrupt(scene) else given(scene, restart_cost=77)


def stated_latency(scene, rng):
    return given(scene, watch_latency="0s" if queue_of(scene) else "1ms")


# ---- the queue and the scheduler -----------------------------------------------------------------------------------------------------


def ample_quotas(scene, rng):
    if sets(scene, "quotas"):
        return None
    return given(scene, quotas={rng.choice("*a"): {"cpu": 10**6}}, borrowing=rng.random() < 0.5)


def quota_for_node(scene, rng):
    """One owner's quota on an ample node limits its jobs as a node of that size does."""
    if not queue_of(scene) or suspends(scene):
        return None
    columns = ("name", "arrival", "duration", "cpu", "instances", "time_limit")
    jobs = [{name: job[name] for name in columns if name in job} | {"owner": "a", "gang": True} for job in scene.jobs]
    cores = sum(node["cpu"] for node in scene.nodes)
    on_node = Case(jobs, [{"cpu": cores, "memory_gib": 1}], {"queue": queue_of(scene)._replace(interval=None)})
    return Pair(on_node, given(on_node._replace(nodes=[{"cpu": 9999, "memory_gib": 1}]), quotas={"a": {"cpu": cores}}))


def by_arrival(jobs, now):
    return -jobs.priority, jobs.arrival


def by_duration(jobs, now):
    return -jobs.priority, jobs.duration


def by_remaining_time(jobs, now):
    return -jobs.priority, jobs.remaining


def by_elapsed_time(jobs, now):
    return -jobs.priority, jobs.elapsed


def job_by_arrival(job):
    return -job.priority, job.arrival


def rank_function(scene, rng):
    functions = {None: by_arrival, "sjf": by_duration, "srtf": by_remaining_time, "las": by_elapsed_time}
    queue = queue_of(scene)
    return with_queue(scene, rank=functions[queue.rank]) if queue and queue.rank in functions else None


def order_function(scene, rng):
    queue = queue_of(scene)
    return with_queue(scene, order=job_by_arrival) if queue and queue.rank is None else None


def share_of_one_owner(scene, rng):
    """With one owner, the order of fair share is that of arrival."""
    if not ranks_by_share(scene):
        return None
    scene = with_cells(scene, lambda job: {"owner": "a"})
    return Pair(given(scene, queue=type(queue_of(scene))(**_fields(scene, "backfill", "blocking", "interval"))), scene)


def _fields(scene, *names):
    return {name: getattr(queue_of(scene), name) for name in names}


def blocking_beside_backfill(scene, rng):
    queue = queue_of(scene)
    return with_queue(scene, blocking=not queue.blocking) if queue and queue.backfill else None


def other_seed(scene, rng):
    """Of the faults, only a flapping node draws random numbers."""
    is_random = not has_first_ties(scene) or any(each["fault"] == "flap-node" for each in scene.options.get("faults", ()))
    return None if is_random else given(scene, seed=rng.randrange(1, 100))


def other_ties_on_one_node(scene, rng):
    return given(scene, tie_break="seeded" if has_first_ties(scene) else "first") if len(scene.nodes) == 1 else None


def all_retries(scene, rng):
    """A batch queue releases only jobs that fit. Without one, the skipped retries change the order, as deviations.md says."""
    return given(scene, backlog="upstream") if queue_of(scene) else None


def other_version(scene, rng):
    """The versions differ in how they preempt and retry. Before 1.36 they also score otherwise."""
    return None if has(scene, "priority") or not queue_of(scene) else given(scene, kubernetes_version="1.37")


# An autoscaler sees every node and every pending Pod, groups the Pods by their selectors, ignores those of a priority below -10, and has
# pools that no change adapts. Its random choices depend on the seed and the time.
# With a latency, a write shares its delivery with the next ones.
CHANGES = [
    Change(early_fault, "faults", 3),
    Change(late_fault, "faults", 2),
    Change(nested_faults, "faults", 2),
    Change(faults_of_a_useless_node, "faults", 2, unless="autoscaler watch_latency"),
    Change(useless_nodes, "nodes", unless="autoscaler"),
    Change(cordoned_node, "nodes faults", unless="autoscaler"),
    Change(autoscaler_at_its_limit, "autoscaler pools autoscaler_options", 0.5, unless="autoscaler"),
    Change(overcommitted_halves, "overcommit", 0.3, unless="autoscaler"),
    Change(idle_plugin, "scheduler_plugins", 4),
    Change(idle_extender, "scheduler_config extender_transport", RARE),
    Change(filter_of_an_ended_job, "scheduler_plugins"),
    Change(refused_node, "nodes scheduler_plugins", unless="autoscaler"),
    Change(filter_for_selector, "scheduler_plugins", 4, unless="autoscaler"),
    Change(marked_score, "score", 2),
    setting(2, policy=no_choice),
    setting(speed=speed_of_one),
    Change(odd_job_that_has_ended, "trace", 2, unless="autoscaler"),
    Change(late_job, "trace", 2),
    Change(jobs_that_fit_nowhere, "trace", 2, unless="autoscaler"),
    Change(selector_of_all_nodes, "trace", unless="autoscaler"),
    Change(topology_of_one_domain, "trace", 3, unless="autoscaler"),
    Change(other_priorities, "trace", unless="autoscaler"),
    Change(other_owners, "trace BatchQueue.weights"),
    Change(exact_limits, "trace"),
    Change(ample_resource, "trace nodes", unless="autoscaler"),
    Change(after_ended_jobs, "trace"),
    Change(cancelled_after_the_end, "trace", 2),
    Change(job_cancelled_on_arrival, "trace"),
    Change(gangs_of_one, "trace"),
    Change(separate_jobs, "trace", 3),
    Change(shifted, "trace", 0.5, unless="autoscaler"),
    Change(stretched, "trace BatchQueue.interval BatchQueue.half_life", 0.5, unless="autoscaler watch_latency"),
    Change(doubled_amounts, "trace nodes quotas", 0.5, unless="autoscaler"),
    Change(twice_the_load_of_half, "load", 0.3),
    Change(fractions_of_a_machine, "columns machine", 0.3),
    Change(late_end, "until", 0.5),
    Change(rare_checkpoints, "checkpoint checkpoint_cost"),
    Change(unpaid_restart_cost, "restart_cost", 0.5),
    setting(0.5, restart_cost=no_cost),
    Change(unused_loss_of_progress, "keep_progress", 0.5),
    Change(stated_latency, "watch_latency", 0.3, unless="watch_latency"),
    Change(ample_quotas, "quotas borrowing", 2),
    Change(quota_for_node, "quotas"),
    Change(rank_function, "queue BatchQueue.rank"),
    Change(order_function, "queue BatchQueue.order"),
    Change(share_of_one_owner, "queue BatchQueue.rank BatchQueue.weights BatchQueue.half_life"),
    Change(blocking_beside_backfill, "BatchQueue.blocking", 0.3),
    Change(other_seed, "seed", 0.3, unless="autoscaler"),
    Change(other_ties_on_one_node, "tie_break", 0.3, unless="autoscaler"),
    Change(other_version, "kubernetes_version", 0.3),
    setting(0.3, scheduler_config={"percentageOfNodesToScore": 100}),
    Change(all_retries, "backlog", 0.5),
    setting(0.3, trace_format="table", limit=10**6),
    setting(0.3, window="0..", warm_start=True),
    setting(0.3, unless="autoscaler", zones=1, feature_gates={"DRAExtendedResource": False}),
    setting(0.2, start_time="2030-06-01T12:00:00Z"),
    setting(0.2, start_ns=1_800_000_000 * SECOND),
    setting(0.2, images=["*"], proxy_mode="ipvs", balancing="source-hash", timeline_entries_max=0),
    setting(0.1, keep_decisions=True),
    setting(3 * RARE, manifests=[{"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "unused"}}]),
    setting(RARE, mode="cluster", progress=ignore_progress),
    setting(RARE, model=InstantModel(), kubelet=KubeletConfig(), controllers="*,-cronjob-controller", debug=True),
    NoChange("saturate", "any percentage replaces the times and the order of the trace"),
    NoChange("external_scheduler", "another program breaks ties in its own way, and runs in real time"),
    NoChange("shuffle_ties", "it exists to change the order of the events of an instant"),
    NoChange("control_planes etcd_members local_apiserver election record", "a replay refuses all other values"),
    NoChange("BatchQueue.backfill BatchQueue.suspend", "each value is another algorithm"),
]
