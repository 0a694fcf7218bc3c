"""A verdict compares like with like, and its interval holds what it claims."""

from random import Random
from statistics import geometric_mean, median

import pytest
from pytest import approx

import kubesim
from kubesim import Comparison, Table
from kubesim.studies.compare.custom_metrics import EXPECTED_FAILURES
from kubesim.studies.compare.paired import summarise
from kubesim.studies.compare.sentences import summary_sentences
from kubesim.studies.compare.variants import Setting
from kubesim.studies.replay.synthetic import generate_trace
from kubesim.testing import builders
from kubesim.workload.generators import deployment

pytestmark = pytest.mark.slow

COMPLETION = "job_completion_mean_seconds"
PAIR = [{"name": "short", "arrival": 0, "duration": 100, "cpu": 1}, {"name": "long", "arrival": 0, "duration": 3000, "cpu": 1}]


def machines(count, cpu):
    return [{"name": f"n{number}", "cpu": cpu, "memory": "8Gi", "price": 1} for number in range(count)]


def outage(at, duration=None):
    return [{"fault": "fail-node", "node": "n0", "at": f"{at}s", "duration": duration and f"{duration}s"}]


def compare(variants, seeds=2, **options):
    return kubesim.compare(variants, seeds=seeds, workers="serial", progress=False, **options)


def verdicts(comparison, variant):
    return {row["metric"]: row["verdict"] for row in comparison.table if row["variant"] == variant}


@pytest.mark.parametrize(
    ("harm", "cause"),
    [
        ({"faults": outage(2000)}, "long was on a node, but did no work"),
        ({"until": "2000s"}, "long was on a node when until ended the run"),
        ({"nodes": machines(2, 1)}, "long still waited (Insufficient cpu)"),
        ({"speed": lambda job, placement: 0.5}, "long reached its time limit"),
    ],
)
def test_the_answer_names_the_job_that_did_not_end_and_why(harm, cause, tmp_path):
    jobs = [PAIR[0], {**PAIR[1], "cpu": 2, "time_limit": 4000}]
    compare({"healthy": {}, "harmed": harm}, trace=jobs, nodes=machines(1, 4), output=tmp_path / "study")
    comparison = Comparison.load(tmp_path / "study")
    found = verdicts(comparison, "harmed")
    assert (found[COMPLETION], found["cost"], found["jobs_unfinished"]) == ("not comparable", "not comparable", "worse")
    assert "no verdict on mean job completion time" in comparison.answer() and "better" not in str(comparison.report())
    assert any(f"harmed left 1 job unfinished: {cause}" in warning for warning in comparison.warnings)


@pytest.mark.parametrize(("value", "base", "verdict"), [(0.9996, 1.0, "worse"), (0.9999, 0.9996, "better"), (0.9, 0.90001, "same")])
def test_availabilities_are_compared_by_their_downtime(value, base, verdict):
    assert summarise("availability", dict.fromkeys(range(3), value), dict.fromkeys(range(3), base), direction=1).verdict == verdict


@pytest.mark.parametrize(
    ("factors", "direction", "slack", "verdict"),
    [
        ((0.5, 0.51, 0.49, 0.5), 1, 0, "better"),
        ((2, 2.1, 1.9, 2), 1, 0, "worse"),
        ((0.5, 2, 0.6, 1.8), 1, 0, "within noise"),
        ((0.5, 0.51, 0.49, 0.5), 0, 0, "higher"),
        ((0.5, 0.51, 0.49, 0.5), 1, 0.2, "better"),
        ((0.9, 0.91, 0.89, 0.9), 1, 0.2, "too few failures"),
    ],
)
def test_an_availability_is_judged_by_the_ratio_of_downtimes_that_vary_with_the_seed(factors, direction, slack, verdict):
    base = {seed: 1 - down for seed, down in enumerate((0.01, 0.0005, 0.001, 0.0002))}
    values = {seed: 1 - factor * (1 - base[seed]) for seed, factor in enumerate(factors)}
    summary = summarise("availability", values, base, direction, slack)
    assert summary.verdict == verdict
    assert summary.ratio == approx(geometric_mean(factors))
    assert summary.difference == approx((sum(values.values()) - sum(base.values())) / 4)


def test_a_rollout_with_half_the_downtime_has_the_better_availability(tmp_path):
    def roll_out(variant, seed):
        cluster = kubesim.Cluster(nodes=1, seed=seed)
        for image in ("web:1", "web:2"):
            web = builders.deployment("web", 1, image=image)
            web["spec"]["strategy"] = {"type": "Recreate"}
            web["spec"]["template"]["metadata"]["annotations"] = {"kubesim.dev/ready-after": f"{variant * 4**seed}s"}
            cluster.apply(web)
            cluster.run_for("1d")
        return cluster.results()

    comparison = Comparison(kubesim.sweep(roll_out, {"variant": {"slow": 100, "fast": 50}}, seeds=3, workers="serial"))
    assert verdicts(comparison, "fast")["availability"] == verdicts(comparison, "fast")["downtime_seconds"] == "better"
    comparison.report().write(tmp_path / "report.md")
    assert " pp, downtime ×0." in (tmp_path / "report.md").read_text()


def test_equally_many_jobs_are_not_the_same_jobs():
    jobs = [{**job, "cpu": 8} for job in ({**PAIR[1], "duration": 150}, PAIR[0])]
    comparison = compare({name: {"queue": name} for name in ("fifo", "sjf")}, trace=jobs, nodes=1, until="200s")
    assert comparison.runs["jobs_unfinished"] == [1] * 4 and verdicts(comparison, "sjf")[COMPLETION] == "not comparable"


def test_a_cut_off_that_both_variants_share_leaves_the_verdict_and_is_named():
    comparison = compare({"slow": {}, "fast": {"speed": lambda job, placement: 2}}, trace=PAIR, nodes=1, until="200s")
    assert verdicts(comparison, "fast")[COMPLETION] == "better" and "leave out the jobs that until has cut off" in comparison.warnings[-1]


@pytest.mark.parametrize("end", [{"until": "1000s"}, {"until": "1000s", "mode": "cluster"}, {"time_limit": 1000}])
@pytest.mark.parametrize(("long_pods", "verdict"), [(1, "lower"), (2, "better")])
def test_a_gain_at_the_expense_of_a_job_that_neither_variant_finishes_is_not_better(end, long_pods, verdict):
    def sizes(short, long):
        by_name = {"short": short, "long": long}
        return {"queue": kubesim.Allocator(lambda decision: [by_name[name] for name in decision.jobs.name], max_pods=2)}

    options = dict(end)
    jobs = [PAIR[0], {**PAIR[1], "instances": 2, "gang": True, "time_limit": options.pop("time_limit", None)}]
    comparison = compare({"base": sizes(1, 2), "other": sizes(2, long_pods)}, trace=jobs, nodes=1, **options)
    assert verdicts(comparison, "other")[COMPLETION] == verdict
    assert any("other left more work undone" in text for text in comparison.warnings) == (verdict == "lower")


@pytest.mark.parametrize("order", [1, -1])
@pytest.mark.parametrize(
    ("other", "cause"),
    [({"queue": "srtf"}, "web was down for"), ({"quotas": {"shop": {"cpu": 1}}}, "web still waited"), ({"nodes": machines(2, 2)}, None)],
)
def test_the_first_line_of_the_answer_names_a_starved_service(other, cause, order):
    service = {"name": "web", "arrival": 0, "duration": None, "cpu": 2, "owner": "shop"}
    jobs = [service, *({"arrival": 10, "duration": 100, "cpu": 2, "owner": "lab"} for _ in range(4))]
    variants = dict([("base", {}), ("other", other)][::order])
    comparison = compare(variants, trace=jobs, nodes=machines(1, 4), queue="fifo", until="1h")
    _, found, examples = comparison.answer().splitlines()[0].partition("other left more work undone than base")
    assert cause in examples if cause else not found


def test_nodes_that_leave_pods_out_save_nothing():
    variants = {"four": {"nodes": machines(4, 1)}, "two": {"nodes": machines(2, 1)}}
    found = verdicts(compare(variants, manifests=deployment("web", 4, "app:1", {"cpu": "1"})), "two")
    assert (found["pods_unscheduled"], found["cost_per_hour"], found["wait_mean_seconds"]) == ("worse", "lower", "not comparable")


def first_fit(decision):
    free, answer = decision.state.free("cpu"), []
    for cpu, nodes in zip(decision.jobs.request("cpu"), decision.nodes):
        fitting = [] if nodes else (free >= cpu).nonzero()[0][:1].tolist()
        free[fitting] -= cpu
        answer.append(nodes or fitting)
    return answer


HARMS = {
    "reboot": lambda rng: {"faults": outage(rng.randrange(1, 400) + 0.5, rng.choice([10, 100, 1000]))},
    "death": lambda rng: {"faults": outage(rng.randrange(1, 400) + 0.5)},
    "drain": lambda rng: {"faults": [{"fault": "drain-node", "node": "n0", "at": f"{rng.randrange(1, 400)}s", "duration": "100s"}]},
    "cut-off": lambda rng: {"until": f"{rng.randrange(1, 2000)}s"},
    "fewer jobs": lambda rng: {"limit": rng.randrange(1, 4)},
    "slower": lambda rng: {"speed": lambda job, placement: 0.5},
    "smaller": lambda rng: {"nodes": machines(2, rng.choice([1, 2]))},
}


@pytest.mark.parametrize("harm", HARMS)
def test_harm_is_never_better(harm):
    """Each job can start on arrival without the harm, so none can truly gain by it."""
    for seed in range(12):
        rng = Random(f"{harm}/{seed}")
        times = [(rng.randrange(300), rng.randrange(1, 900), rng.choice([None, 950])) for _ in range(4)]
        jobs = [{"arrival": at, "duration": span, "time_limit": limit, "cpu": rng.randint(1, 3)} for at, span, limit in times]
        if seed % 2:
            jobs[0] |= {"duration": None, "time_limit": None}
        queue = rng.choice(["kubernetes", "fifo", "srtf", kubesim.Allocator(first_fit)])
        options = {"queue": queue, "until": rng.choice([None, "700s", "1h"]), "tie_break": "first"}
        if isinstance(queue, kubesim.Allocator):
            options["restart_cost"] = "20s"
        variants = {"healthy": {}, "harmed": HARMS[harm](rng)}
        if "until" in variants["harmed"]:
            options["until"] = "1h"
        order = rng.choice([1, -1])
        comparison = compare(dict(list(variants.items())[::order]), trace=jobs, nodes=machines(2, 12), **options)
        found = verdicts(comparison, comparison.variants[1])
        assert not [metric for metric, verdict in found.items() if verdict == ("better" if order == 1 else "worse")], seed


@pytest.mark.parametrize("mode", ["direct", "cluster"])
@pytest.mark.parametrize("shape", [{}, {"instances": 2, "gang": True}, {"instances": 2}])
def test_time_on_a_dead_node_is_a_wait_and_the_columns_add_up(mode, shape):
    jobs = [{"arrival": 0, "duration": 1, "cpu": 1}, {"arrival": 105, "duration": 50, "cpu": 1, **shape}]
    job = kubesim.replay(jobs, machines(1, 2), mode=mode, faults=outage(100, 100)).jobs[1]
    assert [job[name] for name in ("wait", "stalled", "total_wait", "running", "completion")] == approx([0, 95, 95, 50, 145], abs=0.01)


def test_a_job_of_independent_pods_runs_while_any_of_them_does():
    job = kubesim.replay([{"arrival": 0, "duration": 50, "cpu": 1, "instances": 3}], machines(1, 2), queue="fifo").jobs[0]
    assert [job[name] for name in ("total_wait", "running", "running_pod_seconds", "completion")] == [0, 100, 150, 100]


def test_a_pod_that_another_party_deletes_is_an_eviction():
    faults = [{"fault": "kill-pods", "selector": "app=train", "at": "50s"}]
    assert kubesim.replay([{**PAIR[0], "labels": "app=train"}], 1, faults=faults).metrics["evictions"] == 1


def simulated_rows(factor, count=400, seeds=5):
    """Slices whose times differ by factors of ten, and an effect that varies from slice to slice by about a fifth."""
    rng, runs = Random(0), []
    for seed in range(seeds):
        bases = [100 * rng.lognormvariate(0, 1.5) for _ in range(count)]
        for variant, scale in (("base", lambda: 1), ("other", lambda: factor * rng.lognormvariate(0, 0.2))):
            runs.append({"variant": variant, "seed": seed, "error": None, **{f"m{at}": base * scale() for at, base in enumerate(bases)}})
    return [row for row in Comparison(Table.from_rows(runs)).table if row["variant"] == "other"]


def test_intervals_cover_the_true_ratio_and_find_an_effect_in_skewed_slices():
    assert 0.025 < sum(row["verdict"] != "within noise" for row in simulated_rows(1)) / 400 < 0.075
    rows = simulated_rows(0.6)
    assert 0.92 < sum(row["ratio_low"] < 0.6 < row["ratio_high"] for row in rows) / 400 < 0.98
    assert sum(row["verdict"] == "lower" for row in rows) > 0.95 * 400 > 2 * sum(row["high"] < 0 for row in rows)


def test_a_difference_has_its_own_unit():
    waits = {"base": [3000, 3100], "quick": [0.001, 0.002], "close": [3002, 3102.1]}
    runs = [{"variant": name, "seed": seed, "wait_mean_seconds": waits[name][seed], "error": None} for name in waits for seed in range(2)]
    [[_, _, quick, close]] = Comparison(Table.from_rows(runs)).report().sections[0].rows
    assert quick.note.startswith("-50.8 min") and close.note.startswith("+2.05 s")


def test_slices_that_start_empty_say_so_in_the_answer_and_the_figures():
    jobs = [{"arrival": 100 * number, "duration": 110, "cpu": 8} for number in range(100)]
    comparison = compare(None, vary={"load": [1, 2]}, trace=jobs, nodes=1, slice="5jobs")
    assert "starts on an empty cluster" in comparison.answer() and "starts on an empty cluster" in comparison.warnings[0]
    for title in ("Mean job completion time by load", "Distribution of job wait"):
        assert "slices that start empty" in comparison.report().to_plotly(title).layout.xaxis.title.text


SERVICE_AND_BATCH = [{"name": "web", "arrival": 0, "cpu": 3}, *({"name": name, "arrival": 1, "duration": 1000, "cpu": 1} for name in "abc")]


@pytest.mark.parametrize(
    ("change", "cause"),
    [
        ({"queue": "srtf"}, "web was down for 16.7 min"),
        ({"nodes": machines(2, 2)}, "web still waited"),
        ({"faults": [{"fault": "kill-pods", "selector": "app=web", "at": "2s"}], "queue": "sjf"}, "web was down"),
    ],
)
def test_a_gain_at_the_expense_of_a_service_is_not_better(change, cause):
    jobs = [{**SERVICE_AND_BATCH[0], "labels": "app=web"}, *SERVICE_AND_BATCH[1:]]
    comparison = compare({"base": {}, "other": change}, trace=jobs, nodes=machines(1, 4), queue="fifo")
    assert verdicts(comparison, "other")[COMPLETION] == "lower" and cause in " ".join(comparison.warnings)


def test_a_gain_beside_a_service_that_both_variants_serve_is_better():
    comparison = compare({"base": {}, "other": {"nodes": machines(1, 8)}}, trace=SERVICE_AND_BATCH, nodes=machines(1, 4))
    assert verdicts(comparison, "other")[COMPLETION] == "better" and "unfinished" not in " ".join(comparison.warnings)


def test_the_answer_sets_a_loss_against_a_gain():
    jobs = [{**PAIR[1], "cpu": 8}, {**PAIR[0], "arrival": 1, "cpu": 8}]
    assert ", but worse in " in compare({name: {"queue": name} for name in ("fifo", "srtf")}, trace=jobs, nodes=1).answer()


def test_work_that_is_left_counts_by_its_requests():
    jobs = [{**PAIR[0], "duration": 10}, {"name": "wide", "arrival": 0, "duration": 900, "cpu": 6}, PAIR[1]]

    def speeds(**by_name):
        return {"speed": lambda job, placement: by_name.get(job.name, 1)}

    variants = {"base": {}, "narrow first": speeds(short=2, wide=0.5, long=2), "wide first": speeds(short=2, wide=1.2, long=0.5)}
    comparison = compare(variants, trace=jobs, nodes=1, until="100s")
    assert [verdicts(comparison, name)[COMPLETION] for name in list(variants)[1:]] == ["lower", "better"]


def test_the_answer_names_what_rejecting_jobs_has_gained_and_cost():
    def one_by_one(rejects):
        def allocate(decision):
            is_hopeless = (decision.time + decision.jobs.remaining > decision.jobs["deadline"]) & rejects
            first = is_hopeless.argmin()
            return ["reject" if hopeless else int(position == first) for position, hopeless in enumerate(is_hopeless)]

        return {"queue": kubesim.Allocator(allocate)}

    jobs = [{**PAIR[0], "name": f"j{deadline}", "deadline": deadline} for deadline in (50, 150, 250)]
    own = {"punctual": (lambda results: sum(job["completion"] == int(job["name"][1:]) - 50 for job in results.jobs), "higher")}
    answer = compare({"all": one_by_one(False), "admits": one_by_one(True)}, trace=jobs, nodes=1, metrics=own).answer()
    assert "worse in rejected jobs (1 against 0)" in answer and "higher in punctual (2 against 0)" in answer
    assert "admits rejected 1 job, such as j50" in answer


def checkpoint_study(mtbf, never=None, seeds=5):
    failures = [{"fault": "random-failures", "mtbf": mtbf, "mttr": "30s", "repair": "fixed"}]
    variants = {"saves": {"checkpoint": "1h", "checkpoint_cost": "60s"}, "never": never or {}}
    return compare(variants, seeds, trace=[{"arrival": 0, "duration": 36_000, "cpu": 1}], nodes=3, faults=failures)


def test_too_few_failures_give_no_verdict_and_the_seeds_that_would_do():
    comparison = checkpoint_study("100h", seeds=2)
    assert comparison.runs["evictions"] == [0] * 4, "the seeds draw no failure"
    rows = {row["metric"]: row for row in comparison.table if row["variant"] == "never"}
    assert rows[COMPLETION]["verdict"] == rows["work_lost_cpu_seconds"]["verdict"] == "too few failures"
    assert rows[COMPLETION]["low"] < 0 < rows[COMPLETION]["high"] and rows["work_lost_cpu_seconds"]["high"] is None
    assert "about 100 seeds would do" in comparison.answer() and "could have shown a difference of about" in comparison.answer()
    assert "too few failures" in str(comparison.report())


@pytest.mark.parametrize(("values", "has_figure"), [((2, 8), False), ((7.9, 8.1), True)])
def test_a_detectable_difference_is_named_only_if_it_is_smaller_than_the_metric(values, has_figure):
    base = {0: 8, 1: 8}
    summaries = {"a": summarise("nodes_in_use", base, base, -1), "b": summarise("nodes_in_use", dict(enumerate(values)), base, -1)}
    rows = [{"variant": name, "baseline": "a", "metric": "nodes_in_use", **each._asdict()} for name, each in summaries.items()]
    sentence = summary_sentences(Table.from_rows(rows), dict.fromkeys("ab", Setting("", {})))["b"]
    assert (summaries["b"].detectable < 8) == has_figure
    assert ("could have shown a difference of about" in sentence) == has_figure
    assert ("2 seeds are too few for mean nodes in use" in sentence) != has_figure


SPOT_POOL = {"name": "spot", "price": 1, "capacity_type": "spot", "allocatable": {"cpu": 2, "memory": "8Gi"}}
SPOT = {"autoscaler": "karpenter", "pools": [SPOT_POOL]}
RECURRING = {"fault": "random-failures", "mtbf": "100h", "mttr": "30s"}


@pytest.mark.parametrize(
    ("fault", "options"),
    [
        ({**RECURRING, "of": "drain-node"}, {"nodes": machines(8, 2)}),
        ({**RECURRING, "of": "spot-interruption", "mtbf": "10h"}, SPOT),
        ({"fault": "spot-interruption", "at": "10m"}, SPOT),
        ({"fault": "kill-pods", "selector": "app=train", "at": "10m"}, {"nodes": machines(8, 2)}),
    ],
)
def test_any_random_fault_that_has_missed_the_long_job_gives_no_verdict(fault, options):
    jobs = [{"arrival": 0, "duration": duration, "cpu": 1.5, "labels": "app=train"} for duration in [900] * 7 + [3600]]
    variants = {"saves": {"checkpoint": "5m", "checkpoint_cost": "1s"}, "never": {}}
    comparison = compare(variants, trace=jobs, faults=[fault], **options)
    assert max(comparison.runs["makespan_seconds"]) < 3900, "the seeds do not hit the long job"
    assert verdicts(comparison, "never")["makespan_seconds"] == "too few failures" and "seeds would do" in comparison.answer()


def test_a_fault_that_hits_all_its_candidates_is_no_matter_of_luck():
    faults = [{"fault": "kill-pods", "selector": "app=train", "at": "10m"}]
    variants = {"never": {}, "saves": {"checkpoint": "5m"}}
    assert verdicts(compare(variants, trace=[{**PAIR[1], "labels": "app=train"}], nodes=1, faults=faults), "saves")[COMPLETION] == "better"


@pytest.mark.parametrize(("mtbf", "never"), [("87600h", None), ("100h", {"speed": lambda job, placement: 2})])
def test_a_gain_that_rare_failures_cannot_undo_is_better(mtbf, never):
    assert verdicts(checkpoint_study(mtbf, never, seeds=2), "never")[COMPLETION] == "better"


@pytest.mark.parametrize("rate", [0.02, 0.2, 1, 2.5])
def test_intervals_cover_the_true_difference_however_rare_failures_are(rate):
    """One variant pays 1.5 % in every run. The other loses a uniform share of a run with each failure."""
    rng, runs, count = Random(0), [], 300

    def time_with_failures():
        failure_count = sum(rng.random() < rate / 50 for _ in range(50))
        return 1 + sum(rng.random() for _ in range(failure_count))

    for seed in range(5):
        for variant, time in (("base", lambda: 1.015), ("other", time_with_failures)):
            shared = {"error": None, "duration_seconds": 1, EXPECTED_FAILURES: [(1, 0, rate)]}
            runs.append({"variant": variant, "seed": seed, **shared, **{f"m{at}": time() for at in range(count)}})
    rows = [row for row in Comparison(Table.from_rows(runs)).table if row["variant"] == "other" and row["metric"][1:].isdigit()]
    truth = rate / 2 - 0.015
    assert sum(row["low"] < truth < row["high"] for row in rows) > 0.9 * count
    assert sum(row["verdict"] == ("lower" if truth > 0 else "higher") for row in rows) < 0.025 * count


def test_a_difference_of_the_detectable_size_is_mostly_found():
    noise = simulated_rows(1)
    share = median(row["detectable"] / (row["mean"] - row["difference"]) for row in noise)
    assert 0.65 < sum(row["verdict"] == "higher" for row in simulated_rows(1 + share)) / 400 < 0.9


def test_a_ratio_of_positive_values_is_not_printed_as_zero():
    waits = {"base": [3e6, 9e6], "quick": [0.001, 0.0031], **{name: [1, 2] for name in "abc"}}
    runs = [{"variant": name, "seed": seed, "wait_mean_seconds": waits[name][seed], "error": None} for name in waits for seed in range(2)]
    overview, table = Comparison(Table.from_rows(runs)).report().sections[:2]
    assert overview.rows[1][1].note == "×3.4e-10" and "×2.8e-10 to 4.2e-10" in table.rows[0][2].note


MANY_JOBS = [{"arrival": 60 * number, "duration": 300, "cpu": 2} for number in range(300)]


@pytest.mark.parametrize("fault", [{**RECURRING, "mtbf": "30h"}, {"fault": "kill-pods", "selector": "app=train", "at": "10m"}])
def test_rare_failures_leave_the_verdict_on_a_metric_that_they_hardly_move(fault):
    jobs = [{**job, "labels": "app=train"} for job in MANY_JOBS]
    variants = {"base": {"nodes": machines(10, 2)}, "other": {"nodes": machines(9, 2), "speed": lambda job, placement: 1.05}}
    found = verdicts(compare(variants, seeds=5, trace=jobs, faults=[fault]), "other")
    assert found[COMPLETION] == found["job_completion_p50_seconds"] == found["cost_per_hour"] == "better"
    assert found["job_completion_max_seconds"] == "too few failures"


@pytest.mark.parametrize(
    ("options", "is_said"), [({}, True), ({"shuffle_nodes": True}, True), ({"slice": "9jobs"}, False), ({"saturate": 150}, False)]
)
def test_the_answer_says_when_every_seed_replayed_the_same_jobs(options, is_said, tmp_path):
    compare({"one": {"nodes": 1}, "two": {"nodes": 2}}, trace=MANY_JOBS[:30], output=tmp_path / "study", **options)
    assert ("Every seed replayed the same jobs" in Comparison.load(tmp_path / "study").answer()) == is_said


@pytest.mark.slow
def test_the_answer_names_saved_nodes_before_fragmentation():
    fullest = {"name": "NodeResourcesFit", "args": {"scoringStrategy": {"type": "MostAllocated"}}}
    unspread = {"name": "PodTopologySpread", "args": {"defaultingType": "List", "defaultConstraints": []}}
    variants = {"default": {}, "packed": {"scheduler_config": {"profiles": [{"pluginConfig": [fullest, unspread]}]}}}
    web = builders.deployment("web", 24, cpu="1", memory="1Gi")
    answer = compare(variants, manifests=[web], nodes=4, seeds=2).answer()
    assert "better in mean nodes in use (3 against 4), but worse in memory fragmentation" in answer


def test_a_gain_and_a_loss_in_fragmentation_are_judged_alike():
    """Backfilling shortens the run. One resource is then stranded less, and the other more."""
    variants = {name: {"queue": name} for name in ("fifo", "backfill")}
    comparison = kubesim.compare(variants, trace=generate_trace(1000), seeds=3, workers="serial")
    verdicts = {row["verdict"] for row in comparison.table if row["metric"].endswith("_fragmentation") and row["variant"] == "backfill"}
    assert "higher" in verdicts
    assert verdicts.isdisjoint({"better", "worse"})
    assert "neither a gain nor a loss" in comparison.report().render()
