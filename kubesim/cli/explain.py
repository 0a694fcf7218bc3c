"""``kubesim explain POD``: build a cluster, and show each node's filter result and scores for a Pod."""

import time
from dataclasses import asdict, replace
from typing import Any

import click

from kubesim._lazy import preload
from kubesim.cli.errors import BadInput
from kubesim.cli.options import bad_input, manifests_argument
from kubesim.cli.reporting import print_json, print_report, report_option, write_report
from kubesim.cli.simulation import Simulation, assumptions_of, simulation_options

VICTIMS_MAX = 20  # the most preempted Pods that are printed without --top 0


@click.command()
@click.argument("pod", metavar="POD|node/NAME")
@manifests_argument
@simulation_options
@click.option("--top", type=int, default=5, show_default=True, metavar="N", help="Show the N best nodes; 0 shows all, rejected ones too.")
@click.option("--node", metavar="NAME", help="Explain this node.  [default: the Pod's node]")
@click.option("--versus", metavar="NAME", help="Compare with this node.  [default: the best other one]")
@click.option("--json", "as_json", is_flag=True, help="Print every node's scores or rejection as JSON.")
@report_option
def explain(
    pod: str,
    manifests: tuple[str, ...],
    top: int,
    node: str | None,
    versus: str | None,
    as_json: bool,
    report: str | None,
    **common: Any,
) -> None:
    """The MANIFESTs are applied and run as with "kubesim run". POD is "name", "namespace/name", or the start of a name up to a dash:
    "web" is the first Pod of the Deployment web, a pending one if there is any. A Pod that has a node gets its decision as it
    was made; one from a dump is explained as if it arrived now.
    With --autoscaler, a pending Pod's answer says why no node comes for it.

    \b
    Examples:
      kubesim explain web shop.yaml --nodes 5000
      kubesim explain shop/web shop.yaml --nodes-file nodes.yaml --node node-3 --versus node-7
      kubesim explain shop/postgres-0 --from examples/whatif/cluster.json
      kubesim explain node/data-a-1 --from examples/whatif/cluster.json --autoscaler karpenter
    """
    preload("kubesim.cluster.cluster")
    from kubesim.cluster.plane.autoscaling import why_no_node
    from kubesim.cluster.reports.preemption_report import preemptions_of, with_preemptions
    from kubesim.drive.session import infrequent_gc

    simulation = Simulation(**common)
    if not manifests and not simulation.dumps:
        raise BadInput("nothing to explain; expected a MANIFEST or --from")
    if top < 0:
        raise BadInput(f"--top is {top}; expected 0 or more")
    with bad_input():  # reports errors in the input as usage errors
        contents = simulation.read(manifests)
        cluster, _ = simulation.start(contents, record=False, pod=pod)  # no history for ``Cluster.results()`` is needed
        simulation.run(cluster)
        # "node/NAME" names a node, unless the cluster has a namespace of that name.
        if pod.startswith(("node/", "nodes/")) and cluster.apiserver.peek("namespaces", "", pod.partition("/")[0]) is None:
            return _explain_node(cluster.explain(pod), as_json, report)
        if simulation.namespace and "/" not in pod:
            pod = f"{simulation.namespace}/{pod}"
        namespace, name = _find_pod(cluster, pod)
        stored = cluster.get("Pod", name, namespace)
        # Which of several Pods POD means is known only now. An equal run can keep that Pod's decision.
        if _was_passed_over(cluster, stored) and not _runs_users_code(cluster):
            cluster = simulation.repeat(cluster, contents, cluster.config.seed, pod=f"{namespace}/{name}")
        scheduler = stored["spec"]["schedulerName"]
        if scheduler not in cluster.parts.scheduler.engine.profile_set:
            raise BadInput(f'Pod {namespace}/{name} names the scheduler "{scheduler}", which no profile has; see --scheduler-config')
        autoscaler_details = why_no_node(cluster.autoscaler, stored)
        with infrequent_gc():  # avoid a full garbage collection during the command
            started = time.perf_counter()
            explanation = _explanation_with(cluster, stored, [each for each in (node, versus) if each])
            details = explanation.as_dict() if as_json else None
            seconds = time.perf_counter() - started
        document = explanation.report(top, node, versus)
    if autoscaler_details:
        document = replace(document, answer=f"{document.answer}\nAutoscaler: {autoscaler_details['autoscaler']}.")
    preemptions = preemptions_of(cluster.parts)
    document = with_preemptions(document, preemptions, explanation.pod, VICTIMS_MAX if top else None)
    assumes = assumptions_of(cluster, contents)
    document = replace(document, answer=f"{document.answer}\n{assumes}".rstrip())
    version = cluster.config.release.version
    document = replace(document, figures=[("Kubernetes", version)])
    if details is not None:
        details |= {"shortages": explanation.shortages(), "score_inputs": explanation.score_inputs(node, versus)}
        details["causes"] = list(map(asdict, explanation.causes()))
        details["kubernetes_version"] = version
        details["assumes"] = assumes
        if preemptions.count:
            details["preempted"] = preemptions.as_dict()
        _print_json(explanation, details | autoscaler_details, explanation.comparison(node, versus), seconds)
    else:
        print_report(document.answer, document.sections, headings=True)
        click.echo(f"\nKubernetes {version}.")
    write_report(report, document)


def _was_passed_over(cluster: Any, pod: Any) -> bool:
    """Return whether the Pod has a node, but the decision about another matching Pod was kept in place of its own."""
    decisions = cluster.parts.scheduler.decisions
    key = f"{pod['metadata']['namespace']}/{pod['metadata']['name']}"
    return bool(decisions and key in decisions.matched_keys and pod["spec"].get("nodeName") and not decisions.of(pod))


def _runs_users_code(cluster: Any) -> bool:
    """Such code may keep state, so that a second run would place the Pods elsewhere."""
    return cluster.parts.scheduler.engine.profile_set.has_custom_plugins or cluster.config.score is not None


def _explanation_with(cluster: Any, pod: Any, nodes: list[str]) -> Any:
    """Return the Pod's kept decision. If one of ``nodes`` did not exist then, explain the Pod as if it arrived now."""
    metadata = pod["metadata"]
    explanation = cluster.explanation(metadata["name"], metadata["namespace"])
    if explanation.as_of == "decision" and (later := [each for each in nodes if each not in explanation._position_of]):
        cluster.parts.scheduler.decisions.drop(metadata["uid"])
        explanation = cluster.explanation(metadata["name"], metadata["namespace"])
        if explanation.node_count:
            explanation.note = f"The node {later[0]} came after the decision, so the Pod is explained as if it arrived now."
    return explanation


def _explain_node(details: dict[str, Any], as_json: bool, report: str | None) -> None:
    """Print why the autoscaler keeps or removes a node. ``details`` is the result of ``Cluster.explain``."""
    from kubesim.report import Report

    states = {"Removed": "is gone", "Consolidatable": "is not needed", "Unneeded": "is not needed"}
    state = states.get(details["reason"], f"stays ({details['reason']})")
    lines = [f"Node {details['node']} {state}: {details['message']}."]
    lines += (f"{label}: {details[key]}." for key, label in (("setting", "Setting"), ("launch", "Launched")) if details[key])
    document = Report(f"kubesim explain node/{details['node']}", "\n".join(lines))
    if as_json:
        print_json(details)
    else:
        print_report(document.answer, [])
    write_report(report, document)


def _find_pod(cluster: Any, text: str) -> tuple[str, str]:
    """Resolve the POD argument to (namespace, name). An exact name wins over a prefix, and a pending Pod over a bound one."""
    from kubesim.cluster.reports.preemption_report import describe_victim, preemptions_of

    namespace, slash, name = text.rpartition("/")
    # Pending Pods come first. Finished ones come last, so that "web" does not mean the hook web-migrate.
    pods = sorted(cluster.objects("pods"), key=lambda obj: ("nodeName" in obj["spec"], obj["status"].get("phase") == "Succeeded"))
    keys = [(obj["metadata"]["namespace"], obj["metadata"]["name"]) for obj in pods]
    candidates = [key for key in keys if not slash or key[0] == namespace]
    exact = [key for key in candidates if key[1] == name]
    by_prefix = [key for key in candidates if key[1].startswith(f"{name}-")]
    if matches := exact or by_prefix:
        return matches[0]
    for victim in preemptions_of(cluster.parts).victims:
        if victim.pod == text or victim.pod.endswith(f"/{text}"):
            raise BadInput(f'there is no Pod "{text}" any more. {describe_victim(victim)}')
    known = ", ".join("/".join(key) for key in keys[:5]) + (", ..." if len(keys) > 5 else "")
    # If a workload of that name exists, say why it has no Pods. ``waits()`` lists the objects that do not run, each with its cause.
    causes = "".join(f"\n{wait}" for wait in cluster.waits() if wait.object.endswith(f"/{name}"))
    raise BadInput(f'there is no Pod "{text}"; ' + (f"expected one of {known}" if known else "the cluster has no Pods") + causes)


def _print_json(explanation: Any, details: dict[str, Any], comparison: str, seconds: float) -> None:
    rejected = {
        name: {"plugin": plugin, "code": rejection.code, "reasons": rejection.reasons}
        for name, (plugin, rejection) in details["rejected"].items()
    }
    if "rejection_counts" in details:
        counts = details["rejection_counts"]
        details["rejection_counts"] = [{"plugin": plugin, "reasons": each.reasons, "nodes": count} for plugin, each, count in counts]
    head = {
        "pod": explanation.pod,
        "node": explanation.bound_to,
        "message": explanation.message,
        "why": comparison,
        "seconds": round(seconds, 6),
    }
    print_json({**head, **details, "rejected": rejected})
