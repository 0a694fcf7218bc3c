"""Failed calls of a ``SteppedReplay`` and of the Gymnasium environments."""

import random

import numpy as np

import kubesim
from kubesim import SteppedReplay
from tests.property.failed_calls.failures import (
    Fuse,
    Wrong,
    attempt,
    draw_lines,
    interrupt,
    require_equal,
    with_signal,
)
from tests.property.failed_calls.inputs import (
    model_of,
    plugin_of,
)

NODES = [{"count": 3, "cpu": 8, "memory": "32Gi"}]


def draw_jobs(rng, has_gangs=False):
    def shape():
        return {"instances": 2, "gang": True} if has_gangs and rng.random() < 0.3 else {"instances": 1, "gang": False}

    return [{"arrival": 9 * number, "duration": rng.randint(20, 200), "cpu": rng.randint(1, 6), **shape()} for number in range(15)]


def replay_options(kind, fuse):
    return {
        "plain": {},
        "fifo": {"queue": "fifo"},
        "jobs": {"decisions": "job"},
        "plugin": {"scheduler_plugins": [plugin_of(fuse)]},
        "score": {"score": lambda pod, nodes: fuse("score") or nodes.used("cpu")},
        "rank": {"queue": kubesim.BatchQueue(rank=lambda jobs, now: fuse("rank") or jobs.duration)},
        "key": {"queue": lambda job: fuse("key") or job.duration},
        "speed": {"speed": lambda job, placement: fuse("speed") or 0.5},
        "model": {"model": model_of(fuse)},
    }[kind]


def play_on(stepped):
    while stepped.decision is not None:
        stepped.step(None)


def outcome(stepped):
    results = stepped.results()
    return {"ended": list(results.jobs["ended"]), "nodes": list(results.pods["node"]), "wait": stepped.wait_seconds}


def go_on(claim, stepped, expected):
    """Go on as a user would after a failed step, and then start again."""
    is_refused = stepped.decision is None and "reset" in str(attempt("r.step(None)", {"r": stepped})[1])
    play_on(stepped)
    found = outcome(stepped)  # the results so far can be read in any case
    if not is_refused:
        require_equal(f"{claim}, and the replay ends otherwise", found, expected)
    stepped.reset()
    play_on(stepped)
    require_equal(f"{claim}, and the next run differs", outcome(stepped), expected)
    return "equal" if found == expected else "refused"


def replay_input(rng):
    jobs = draw_jobs(rng, rng.random() < 0.5)
    options = replay_options(rng.choice(["plain", "fifo", "jobs", "plugin", "rank"]), Fuse())
    stepped, twin = (SteppedReplay(jobs, NODES, **options) for _ in range(2))
    bad = [
        "r.step(99)", "r.step(-1)", "r.step('node-1')", "r.step([0])", "r.step(0.5)", "r.reset(seed=-1)", "r.reset(jobs=5)",
        "r.reset(trace=[])", "r.reset(trace=with_spoiled(jobs, {n}) + [dict(arrival='soon')])",
        "r.reset(seed=3, trace=failing_after(jobs))",
    ]  # fmt: skip
    stepped.reset()
    twin.reset()
    play_on(twin)
    while stepped.decision is not None:
        if attempt(draw_lines(rng, bad, 1)[0], {"r": stepped, "jobs": jobs})[1] is None:
            return "accepted"
        stepped.step(None)
    return go_on("a step or a reset is refused", stepped, outcome(twin))


def replay_code(rng):
    jobs, kind = draw_jobs(rng, rng.random() < 0.5), rng.choice(["plugin", "score", "rank", "key", "speed", "model"])
    counter, fuse = Fuse(), Fuse()
    twin, stepped = (SteppedReplay(jobs, NODES, **replay_options(kind, each)) for each in (counter, fuse))
    counter.is_armed = True
    twin.reset()
    play_on(twin)
    vars(fuse).update(vars(counter.draw(rng)), is_armed=True)
    try:
        stepped.reset()
        play_on(stepped)
    except BaseException as error:
        if not fuse.has_caused(error):
            raise
    return go_on("the user's function raises", stepped, outcome(twin))


def replay_signal(rng):
    jobs = draw_jobs(rng, rng.random() < 0.5)
    options = replay_options(rng.choice(["plain", "fifo", "jobs", "plugin", "score", "rank", "speed"]), Fuse())
    twin, stepped = (SteppedReplay(jobs, NODES, **options) for _ in range(2))

    def twice(replay):
        play_on(replay)
        replay.reset()
        play_on(replay)

    twin.reset()
    stepped.reset()
    place_count, _ = with_signal(lambda: twice(twin))
    interrupt(rng, lambda: twice(stepped), place_count)
    return go_on("a signal interrupts a step", stepped, outcome(twin))


def environment_failure(rng):
    from kubesim.studies.environment import SchedulingEnv
    from kubesim.studies.vector_environment import SchedulingVectorEnv

    is_vector, has_gangs, decisions = rng.random() < 0.5, rng.random() < 0.3, rng.choice(["node", "job"])

    def make(fuse):
        def draw(generator):
            return fuse("trace") or draw_jobs(random.Random(int(generator.integers(1000))), has_gangs)

        options = {"decisions": decisions, "reward": lambda replay, waited: fuse("reward") or -waited}
        return SchedulingVectorEnv(3, draw, NODES, **options) if is_vector else SchedulingEnv(draw, NODES, **options)

    def episode(env, bad_actions=()):
        seen = [env.reset(seed=1)[0]["free"].tolist()]
        for _ in range(25):
            for action in bad_actions:
                if attempt("env.step(action)", {"env": env, "action": [0, action, 0] if is_vector else action})[1] is None:
                    raise Wrong("a bad action is accepted", action)
            observation, reward, has_ended, _, _ = env.step([0, 1, 2] if is_vector else 0)
            seen += [observation["free"].tolist(), np.asarray(reward).tolist()]
            if not is_vector and has_ended:
                env.reset()
        return seen

    counter, fuse = Fuse(), Fuse()
    twin, env = make(counter), make(fuse)
    counter.is_armed = True
    expected = episode(twin)
    way = rng.choice(["input", "code", "signal"])
    if way == "input":
        require_equal("a bad action leaves a trace", episode(env, [99, 0.5, None]), expected)
    elif way == "signal":
        interrupt(rng, lambda: episode(env), with_signal(lambda: episode(twin))[0])
    else:
        vars(fuse).update(vars(counter.draw(rng)), is_armed=True)
        try:
            episode(env)
        except BaseException as error:
            if not fuse.has_caused(error):
                raise
        fuse.is_armed = False
    _, error = attempt("env.step(action)", {"env": env, "action": [0, 1, 2] if is_vector else 0})
    if error is not None and "reset" not in str(error):
        raise Wrong(f"after a failure by {way}, a step raises", repr(error))
    require_equal(f"after a failure by {way}, the next episode differs", episode(env), expected)
    return "equal" if error is None else "refused"
