"""Batch queues with speeds, checkpoints, dependencies, quotas and faults against a plain model, and beside changes that must not matter."""

from math import inf
from random import Random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

import kubesim
from kubesim import BatchQueue
from tests.property.seeded import for_seeds, note_draw
from tests.property.studies.replay_cases import OPTIONS, SMALL, draw_jobs, draw_queue, draw_traits
from tests.studies import plain_node

pytestmark = pytest.mark.slow

CAPACITY = 6
KEYS = {
    "fifo": (lambda model, job: 0, "fifo"),
    "sjf": (lambda model, job: job.duration, "sjf"),
    "srtf": (lambda model, job: job.duration - job.done + job.owed, "srtf"),
    "service": (lambda model, job: job.size * job.ran, lambda jobs, now: jobs.usage("cpu")),
    "fair": (lambda model, job: model.usage(job.owner), lambda jobs, now: jobs.owner_usage("cpu")),
}
SPEEDS = {
    None: lambda job, neighbours: 1,
    "owner": lambda job, neighbours: {"a": 2, "b": 0.5, "c": 1}[job.owner],
    "crowd": lambda job, neighbours: 0.5 if neighbours else 1,
}
rows = st.fixed_dictionaries({
    "arrival": st.integers(0, 30),
    "duration": st.integers(1, 24),
    "size": st.integers(1, CAPACITY),
    "owner": st.sampled_from("abc"),
    "after": st.sampled_from([0, 0, 0, 1, 2]),
})  # fmt: skip
policies = st.one_of(
    st.fixed_dictionaries({"blocking": st.booleans()}),
    st.just({"backfill": True}),
    st.fixed_dictionaries({"suspend": st.just(True), "blocking": st.booleans(), "resume_cost": st.sampled_from([0, 2])}),
)
conditions = st.fixed_dictionaries(
    {},
    optional={
        "speed": st.sampled_from(["owner", "crowd"]),
        "checkpoint": st.sampled_from([(4, 0), (5, 1)]),
        "quota": st.just(CAPACITY),
        "keep_progress": st.just(False),
        "reboots": st.sampled_from([[(6.015625, 9.046875)], [(12.015625, 30.046875), (40.078125, 41.1875)]]),
        "cordon": st.sampled_from([(3.109375, 14.296875), (25.109375, 2000.296875)]),
    },
)


def replay_options(policy, name, speed=None, checkpoint=None, quota=None, reboots=(), cordon=None, keep_progress=True):
    spans = [("fail-node", *each) for each in reboots] + ([("cordon-node", *cordon)] if cordon else [])
    faults = [{"fault": kind, "node": "n", "at": f"{start}s", "duration": f"{end - start}s"} for kind, start, end in spans]
    queue = BatchQueue(rank=KEYS[name][1], **{key: value for key, value in policy.items() if key != "resume_cost"})
    options = {"queue": queue, "faults": faults or None, "quotas": quota and {"*": {"cpu": quota}}, "keep_progress": keep_progress}
    options["restart_cost"] = policy.get("resume_cost")
    options |= {"checkpoint": f"{checkpoint[0]}s", "checkpoint_cost": f"{checkpoint[1]}s"} if checkpoint else {}
    return options | ({"speed": lambda job, placement: SPEEDS[speed](job, len(placement.neighbours))} if speed else {})


@settings(max_examples=150, deadline=None)
@given(st.lists(rows, min_size=4, max_size=10), policies, st.sampled_from(list(KEYS)), conditions, st.sampled_from([0, 0, 1, 1, 1, 2]))
def test_jobs_end_as_in_the_plain_model(rows, policy, name, given, layout):
    # The model's backfilling knows no Pods on a dead node, and no speeds that change within a decision. Nor does it reserve quota, as the
    # model in tests/property/queues does.
    if "backfill" in policy:
        given = {key: value for key, value in given.items() if key not in ("reboots", "quota") and value != "crowd"}
    jobs, table = [], []
    for index, row in enumerate(sorted(rows, key=lambda row: row["arrival"])):
        earlier = index - row["after"] if 0 < row["after"] <= index else None
        jobs.append(plain_node.Job(**row | {"after": None if earlier is None else jobs[earlier]}))
        shape = {"cpu": 1, "instances": row["size"], "gang": True} if layout else {"cpu": row["size"]}
        table.append({"name": f"j{index}", **row, "size": None, "after": "" if earlier is None else f"j{earlier}", **shape})
    interval, cost = given.get("checkpoint", (inf, 0))
    changes = {"speed": SPEEDS[given.get("speed")], "checkpoint": interval, "checkpoint_cost": cost}
    plain_node.Model(jobs, CAPACITY, KEYS[name][0], **policy, **given | changes).run()
    mode = "cluster" if layout == 2 else "direct"
    found = kubesim.replay(
        table, [{"name": "n", "cpu": CAPACITY, "memory": "8Gi"}], mode=mode, **replay_options(policy, name, **given)
    ).jobs
    assert found["ended"] == pytest.approx([job.ended for job in jobs], abs=1e-6)
    assert found["suspensions"] == [job.suspensions for job in jobs]
    assert found["running_pod_seconds"] == pytest.approx([job.ran * pods for job, pods in zip(jobs, found["pods"])], abs=1e-5)


NODES = [{"name": "small", "count": 2, "cpu": 4, "memory_gib": 8}, {"name": "big", "cpu": 8, "memory_gib": 8, "gpu": 2}]
FIXED_POOL = [
    {"name": "fixed", "count": 3, "min": 3, "max": 3, "price": 1, "allocatable": {"cpu": 4, "memory": "8Gi", "nvidia.com/gpu": 1}}
]
HARMLESS = {
    "cluster-autoscaler": ({"pools": FIXED_POOL}, {"autoscaler": "cluster-autoscaler"}),
    "fault": ({"nodes": NODES}, {"faults": [{"fault": "cordon-node", "node": "big", "at": "100h", "duration": "1s"}]}),
    "speed": ({"nodes": NODES}, {"speed": lambda job, placement: 1}),
}


@for_seeds(40)
def test_what_can_change_nothing_leaves_the_schedule_alone(seed):
    rng = Random(seed)
    rows = draw_jobs(rng, draw_traits(rng, SMALL), SMALL)
    rows.append({**rows[0], "name": "last", "arrival": 20})
    cluster, harmless = HARMLESS[note_draw(rng.choice(list(HARMLESS)))]
    options = {"queue": draw_queue(rng), "tie_break": "first", "until": "1h", **cluster}
    if extra := rng.choice([None, "quotas", "quotas", "scheduler_plugins", "warm_start"]):
        _, draw_extra = OPTIONS[extra]
        options |= draw_extra(rng, NODES)
    plain, changed = (kubesim.replay(rows, **options, **more).jobs for more in ({}, harmless))
    assert [changed[name] for name in ("started", "ended", "suspensions")] == [plain[name] for name in ("started", "ended", "suspensions")]
