"""Finds the first node on which two forms of the scheduler differ, and shows it with the Pod and the plugins' arguments."""

from statistics import mode

from kubesim.scheduler.runtime.cycle import SignatureState
from tests.property.seeded import Counterexample

__tracebackhide__ = True
PROFILE = "default-scheduler"


def counterexample(problem, engine, pod, node_names, plugin=None):
    """Return the failure for a Pod on some nodes. Without ``plugin``, it shows the configuration of all plugins."""
    inputs = {"pod": pod}
    for name in filter(None, node_names):
        inputs[f"node {name}"] = engine.node(name)
        inputs[f"Pods on {name}"] = engine.pods(name)
    if plugin is None:
        inputs["plugins"] = engine.config.profiles[0].plugins
    else:
        inputs[f"arguments of {plugin.name}"] = dict(plugin.arguments)
    return Counterexample(problem, **inputs, version=engine.config.release.version)


def assert_same_on_each_node(what, found, expected, engine, pod, plugin=None):
    """Compare two dicts by node name. A node that a dict lacks counts as infeasible."""
    for name in {**expected, **found}:
        found_here = found.get(name, "infeasible")
        expected_here = expected.get(name, "infeasible")
        if found_here != expected_here:
            problem = f"{what} on node {name} is {found_here}, but the reference has {expected_here}"
            raise counterexample(problem, engine, pod, [name], plugin)


def assert_same_choice(found, expected, engine, pod):
    """Compare the names of two chosen nodes, which are empty for an unschedulable Pod."""
    if found != expected:
        problem = f"the Pod goes to {found or 'no node'}, but the reference chooses {expected or 'no node'}"
        raise counterexample(problem, engine, pod, [found, expected])


def numpy_totals(engine, pod):
    """Return the total score of each feasible node by its name, from the numpy plugins."""
    state = SignatureState(engine.frameworks[PROFILE], engine.memo.info(pod), bypasses_caches=True)
    rows = state.diagnosis().feasible_rows()
    totals = sum((scores[rows] for scores in state.scores().values()), start=rows * 0)
    return {engine.table.names[row]: total for row, total in zip(rows.tolist(), totals.tolist(), strict=True)}


def assert_compiled_totals_equal_numpy(engine, pod):
    placer = engine.profile_set.placers[PROFILE]
    try:
        placer.check(engine.memo.info(pod))
    except AssertionError as error:
        unlocated = error  # it has only arrays
    else:
        return
    scan = placer.scanner.scan
    [rows] = scan.feasible_mask(engine.table.row_count).nonzero()
    sums = {engine.table.names[row]: float(scan.sums()[row]) for row in rows}
    expected = numpy_totals(engine, pod)
    # The compiled cycle leaves out the scores that are equal on all nodes.
    offset = mode([expected[name] - sums[name] for name in sums if name in expected] or [0])
    found = {name: total + offset for name, total in sums.items()}
    assert_same_on_each_node("the compiled total", found, expected, engine, pod)
    raise unlocated
