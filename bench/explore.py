"""What exploring costs: overhead per run, two workers against one, the kopf and Go examples, a whole search, a machine, and memory.

The baseline interpreter runs this file too, so what a release may lack is imported where it is used.
"""

import json
import resource
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from itertools import pairwise
from pathlib import Path
from typing import Any

import click

from kubesim import ApiError, Cluster, NotConverged

EXAMPLE = Path(__file__).parents[1] / "examples/operator"
GO_EXAMPLE = EXAMPLE.with_name("go-operator")
COUNTED_KINDS = ("pod", "service", "secret", "persistent_volume_claim", "limit_range", "resource_quota")
SITE = {"apiVersion": "example.com/v1", "kind": "Site", "metadata": {"name": "blog"}, "spec": {"image": "builder:1"}}


def reconcile(client: Any, namespace: str, name: str) -> None:
    """Build each Site with one Job, and report the result."""
    site, job = client.get("Site", name, namespace), client.get("Job", name, namespace)
    if site is None:
        return
    if job is None:
        owner = {"apiVersion": "example.com/v1", "kind": "Site", "name": name, "uid": site["metadata"]["uid"], "controller": True}
        spec = {"template": {"spec": {"restartPolicy": "Never", "containers": [{"name": "build", "image": site["spec"]["image"]}]}}}
        client.create({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name, "ownerReferences": [owner]}, "spec": spec})
    elif job["status"].get("succeeded") and "status" not in site:
        client.update_status({**site, "status": {"built": True}})


def scenario(cluster: Cluster) -> None:
    """Two Sites are built, then a third, and one is deleted."""
    cluster.apply(EXAMPLE / "site.yaml")
    cluster.add_controller("Site", reconcile, owns=["Job"])
    cluster.apply(SITE, {**SITE, "metadata": {"name": "shop"}})
    assert [site["status"] for site in cluster.run_until_converged().list("Site")] == [{"built": True}] * 2
    cluster.apply({**SITE, "metadata": {"name": "wiki"}})
    cluster.run_until_converged().delete("Site", "blog")
    assert len(cluster.run_until_converged().list("Job")) == 2


def timed(function: Callable[[], object], count: int) -> dict[str, float]:
    """The mean CPU and wall milliseconds of a call, after one to warm up."""
    function()
    cpu, wall = time.process_time(), time.perf_counter()
    for _ in range(count):
        function()
    return {"cpu_ms": (time.process_time() - cpu) * 1000 / count, "wall_ms": (time.perf_counter() - wall) * 1000 / count}


def overhead(runs: int) -> dict[str, float]:
    """CPU per explored run, with the fault-free runs counted as overhead, against the scenario on a plain Cluster."""
    from kubesim.testing import explore

    def plain() -> float:
        return timed(lambda: scenario(Cluster(nodes=3)), runs // 2)["cpu_ms"]

    before_ms, start = plain(), time.process_time()
    covered = explore(scenario, max_runs=runs // 2, budget=runs // 2)
    explored_ms = (time.process_time() - start) * 1000 / covered.runs
    plain_ms = (before_ms + plain()) / 2  # around the exploration, so that a drift of the machine's speed cancels out
    assert not covered.unreached
    return {"runs": covered.runs, "plain_ms": plain_ms, "explored_ms": explored_ms, "ratio": explored_ms / plain_ms}


def workers(runs: int) -> dict[str, float]:
    """The wall time of one exploration in this process and on two workers, their start included. It needs two idle CPUs."""
    from kubesim.testing import explore

    seconds, reports = [], set()
    for count in (1, 2):
        start = time.perf_counter()
        covered = explore(scenario, max_runs=runs // 2, budget=runs // 2, workers=count)
        seconds.append(time.perf_counter() - start)
        reports.add(str(covered))
    assert len(reports) == 1
    return {"runs": covered.runs, "one_s": seconds[0], "two_s": seconds[1], "speed_up": seconds[0] / seconds[1]}


def memory(runs: int) -> dict[str, float]:
    """The peak resident megabytes after each fifth of a long exploration."""
    from kubesim.testing import explore

    peaks, unit = {}, 2**20 if sys.platform == "darwin" else 2**10

    def note(done: int, total: int) -> None:
        if done % (runs // 5) == 0 and done <= runs:
            peaks[f"mb_after_{done}"] = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / unit

    assert explore(scenario, max_runs=runs, budget=runs, progress=note).runs >= runs
    return peaks


def kopf(runs: int) -> dict[str, float]:
    """One example: a new cluster, the example operator, and a Site that gets built; by the quickest way that this kubesim has."""
    from kubesim.server.embedded import Embedded

    def in_process() -> None:
        with Cluster(nodes=2) as cluster:
            cluster.apply(EXAMPLE / "site.yaml")
            cluster.add_operator(EXAMPLE / "site_operator.py")
            cluster.apply(SITE)
            assert len(cluster.run_until("Site blog Built").list("Job")) == 1

    def served() -> None:
        with Embedded(nodes=2, cert_dir=certificates) as server:
            server.cluster.apply(EXAMPLE / "site.yaml")
            with server.kopf(EXAMPLE / "site_operator.py"):
                server.cluster.apply(SITE)
                assert len(server.wait_for("Site blog Built").cluster.list("Job")) == 1

    with tempfile.TemporaryDirectory() as certificates:
        fixture = timed(served, runs)
    quickest = timed(in_process, runs) if hasattr(Cluster, "add_operator") else fixture
    return quickest | {f"fixture_{name}": value for name, value in fixture.items()}


def timer_handlers() -> None:
    """A kopf operator that keeps a ConfigMap for each Site, and whose timer counts the objects of the namespace."""
    import kopf
    from kubernetes import client

    @kopf.timer("sites", id="count", interval=30)
    def count(name: str, namespace: str, spec: Any, **_: Any) -> None:
        api = client.CoreV1Api()
        data = {kind: str(len(getattr(api, f"list_namespaced_{kind}")(namespace).items)) for kind in COUNTED_KINDS} | dict(spec)
        wanted = {"metadata": {"name": name}, "data": data}
        kopf.adopt(wanted)
        found = api.list_namespaced_config_map(namespace, field_selector=f"metadata.name={name}").items
        if not found:
            api.create_namespaced_config_map(namespace, wanted)
        elif found[0].data != data:
            api.patch_namespaced_config_map(name, namespace, {"data": data})


def timer(runs: int) -> dict[str, float]:
    """The CPU time of a whole search of that operator, in which a Site is created, edited and deleted."""
    from kubesim.testing import explore

    def timer_scenario(cluster: Cluster) -> None:
        cluster.apply(EXAMPLE / "site.yaml")
        cluster.add_operator(timer_handlers)
        for image in ("builder:1", "builder:2"):
            cluster.apply({**SITE, "spec": {"image": image}})
            cluster.run_until_converged()
        cluster.delete("Site", "blog")

    explore(timer_scenario, replay="v1:0")  # the imports do not count
    start = time.process_time()
    covered = explore(timer_scenario, max_runs=runs)
    assert covered.passed and covered.reads > len(COUNTED_KINDS) and "create ConfigMap, patch ConfigMap" in covered.unchecked["result"]
    return {"runs": covered.runs, "left_out": covered.repeats, "search_cpu_ms": (time.process_time() - start) * 1000}


def page_handlers(bug: str) -> None:
    """A kopf operator that copies each Site's spec into a ConfigMap. With a ``bug``, it "ignores" an edit or "crashes" on it."""
    import kopf
    from kubernetes import client

    @kopf.on.create("sites", id="create")
    def create(name: str, namespace: str, spec: Any, uid: str, **_: Any) -> None:
        page = {"metadata": {"name": uid, "labels": {"site": name}}, "data": dict(spec)}
        kopf.adopt(page)
        client.CoreV1Api().create_namespaced_config_map(namespace, page)

    @kopf.on.update("sites", id="update")
    def update(namespace: str, spec: Any, uid: str, **_: Any) -> None:
        if bug == "crashes":
            raise KeyError("title")
        if bug != "ignores":
            client.CoreV1Api().patch_namespaced_config_map(uid, namespace, {"data": dict(spec)})


def run_machine(examples: int, bug: str = "") -> Counter[str]:
    """Run a short machine on that operator with hypothesis's default phases, and count the examples that started and were checked."""
    from hypothesis import HealthCheck, seed, settings
    from hypothesis import strategies as st
    from hypothesis.stateful import rule, run_state_machine_as_test

    from kubesim.testing import ClusterMachine

    counts: Counter[str] = Counter()

    class Sites(ClusterMachine):
        fault_kinds = ()
        changes_nodes = False

        def setup(self) -> None:
            counts["started"] += 1
            self.cluster.apply(EXAMPLE / "site.yaml")
            self.cluster.add_operator(lambda: page_handlers(bug))

        @rule(name=st.sampled_from("ab"), image=st.sampled_from(["blog:1", "blog:2"]))
        def apply(self, name: str, image: str) -> None:
            counts["steps"] += 1
            self.cluster.apply({**SITE, "metadata": {"name": name}, "spec": {"image": image}})
            self.cluster.run_for("1s")

        @rule(name=st.sampled_from("ab"))
        def delete(self, name: str) -> None:
            counts["steps"] += 1
            with suppress(ApiError):
                self.cluster.delete("Site", name)

        def check_converged(self) -> None:
            counts["checked"] += 1
            super().check_converged()
            pages = {each["metadata"]["labels"]["site"]: each["data"] for each in self.cluster.list("ConfigMap", selector="site")}
            assert pages == {each["metadata"]["name"]: each["spec"] for each in self.cluster.list("Site")}

    options = settings(max_examples=examples, stateful_step_count=12, deadline=None, database=None, suppress_health_check=list(HealthCheck))
    try:
        run_state_machine_as_test(seed(1)(Sites), settings=options)
    except AssertionError, NotConverged:
        counts["failures"] += 1
    assert counts["failures"] == bool(bug)
    return counts


def machine(examples: int, bug: str = "") -> dict[str, float]:
    """The CPU time for each valid example of that machine, or for finding and shrinking a ``bug``.

    Hypothesis stops shrinking after five minutes, which can hide a part of a slow baseline's time.
    """
    run_machine(10)  # the imports do not count
    start = time.process_time()
    counts = run_machine(examples, bug)
    cpu_ms = (time.process_time() - start) * 1000
    if bug:
        return {**counts, "failure_cpu_ms": cpu_ms}
    return {**counts, "example_cpu_ms": cpu_ms / counts["checked"]}


def go(runs: int) -> dict[str, float]:
    """The wall and CPU time of a run with faults of the Go example, on the virtual clock if this kubesim has one.

    Its webhook, health port and leader election are off, because 8ded9d8 cannot explore a program with them. There the Site looks months
    old to the program, so the same writes are made without the hour's timer. The faults are those that both versions place alike: at each
    write an error, a lost response and a crash.
    """
    from kubesim.cli.main import COMMANDS
    from kubesim.testing import explore

    def go_scenario(cluster: Cluster) -> None:
        cluster.apply(GO_EXAMPLE / "config/crd")
        cluster.add_operator([manager, "--webhook-port=0", "--health-probe-bind-address=0"])
        cluster.apply({**SITE, "spec": {"content": "hello", "backupAfter": "1h"}})
        cluster.run_for("70m")  # a crash may last until the deletion, so nothing is asserted here
        cluster.delete("Site", "blog")

    def clocks() -> tuple[float, float, float]:
        return time.perf_counter(), time.process_time(), sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])

    faults = [f"{kind}:{verb}" for kind in ("internal-error", "lost-answer", "crash-before") for verb in ("create", "update")]
    has_clock, ends = "go" in COMMANDS, []
    with tempfile.TemporaryDirectory() as folder:
        manager, builder = f"{folder}/manager", [sys.executable, "-P", "-m", "kubesim"] if has_clock else []
        subprocess.run([*builder, "go", "build", "-o", manager, "./cmd"], cwd=GO_EXAMPLE, check=True)
        covered = explore(go_scenario, faults=faults, max_runs=runs, budget=0, progress=lambda *_: ends.append(clocks()))
    assert covered.writes >= 4  # the page, the backup, and a status for each
    assert covered.runs == min(4 * covered.writes, runs)  # a crash is tried twice: briefly, and until the deletion
    assert not has_clock or not (covered.unreached or covered.inconclusive)  # on the real clock, a fault may miss its request
    runs_ms, own_ms, program_ms = ([(end - start) * 1000 for start, end in pairwise(each)] for each in zip(*ends))
    cpu = {"cpu_ms": statistics.mean(own_ms) + statistics.mean(program_ms), "kubesim_cpu_ms": statistics.mean(own_ms)}
    return {"runs": len(runs_ms), "wall_ms": statistics.mean(runs_ms), "median_wall_ms": statistics.median(runs_ms), **cpu}


BENCHMARKS: dict[str, tuple[Callable[[int], dict[str, float]], int]] = {
    "memory": (memory, 5000),
    "overhead": (overhead, 300),
    "workers": (workers, 1000),
    "kopf": (kopf, 20),
    "timer": (timer, 2000),
    "machine": (machine, 100),
    "machine-assertion": (partial(machine, bug="ignores"), 100),
    "machine-retries": (partial(machine, bug="crashes"), 100),
    "go": (go, 15),
}


def run_in(python: str, name: str) -> dict[str, float]:
    """Run one benchmark in a new process of that interpreter."""
    output = subprocess.run([python, "-P", __file__, name], stdout=subprocess.PIPE, check=True).stdout
    last_line = output.splitlines()[-1]  # hypothesis may print a warning before it
    return dict(json.loads(last_line)[name])


def compare(name: str, baseline: str) -> dict[str, float]:
    """Run a benchmark here and on the baseline. Those without a wall time run side by side, so that other load affects both alike."""
    has_wall_time = name in ("kopf", "go")
    with ThreadPoolExecutor(max_workers=1 if has_wall_time else 2) as pool:
        own, other = pool.map(partial(run_in, name=name), (sys.executable, baseline))
    speed_ups = {key.replace("_ms", "_speed_up"): other[key] / value for key, value in own.items() if key.endswith("_ms")}
    return own | {f"baseline_{key}": value for key, value in other.items()} | speed_ups


@click.command()
@click.argument("names", nargs=-1, type=click.Choice(list(BENCHMARKS)))
@click.option("--baseline", metavar="PYTHON", help="An interpreter with another kubesim, to compare the kopf and Go examples with.")
def main(names: tuple[str, ...], baseline: str | None) -> None:
    """Print one line of JSON for each benchmark."""
    for name in names or [each for each in BENCHMARKS if each != "go" or shutil.which("go")]:
        function, runs = BENCHMARKS[name]
        is_comparable = name not in ("memory", "overhead", "workers")
        result = compare(name, baseline) if baseline and is_comparable else function(runs)
        click.echo(json.dumps({name: {key: round(value, 2) for key, value in result.items()}}))


if __name__ == "__main__":
    main()
