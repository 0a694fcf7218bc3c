"""``kubesim preflight``, ``capacity``, ``drain``, ``outage`` and ``plan``: the analyses of ``kubesim.whatif``, on manifests or a dump."""

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any

import click

from kubesim.cli import options as shared
from kubesim.cli.dumps import changes_option, from_option, open_cluster
from kubesim.cli.errors import BadInput
from kubesim.cli.progress import StatusLine
from kubesim.cli.reporting import print_json, print_report, print_warnings, report_option, write_report

if TYPE_CHECKING:
    from kubesim.cluster.cluster import Cluster
    from kubesim.whatif import Answer
    from kubesim.whatif.inputs import NewCluster

ROWS_MAX = 40  # the most rows of a table that are printed
common_options = shared.option_group(
    click.option("--trust", multiple=True, metavar="NAME", help="A webhook or policy that you know to admit the requests; repeatable."),
    shared.scheduler_options,
    shared.gates_option,
    shared.seed_option,
    shared.json_option,
    report_option,
)
node_options = shared.option_group(
    click.argument("arguments", nargs=-1, metavar="[NODE]... [MANIFEST]..."),
    click.option("-l", "--selector", default="", metavar="SELECTOR", help="Select the nodes by label."),
)
input_options = shared.option_group(
    shared.cluster_option("--nodes", type=shared.node_count, metavar="N", help="N nodes of 8 CPUs and 32 GiB, besides those of a dump."),
    shared.nodes_file_option,
    shared.zones_option,
    from_option(),
    changes_option,
    shared.recursive_option,
    click.option("--create-namespaces", is_flag=True, expose_value=False, hidden=True),  # a flag of ``run``; it is always on here
    shared.namespace_option,
)
timeout_option = click.option(
    "--timeout", default="10m", show_default=True, metavar="DURATION", help="Report a node that takes longer as slow."
)


@click.command()
@shared.manifests_argument
@click.option("--target-version", metavar="VERSION", help="Upgrade to this version of Kubernetes, and say what fails only there.")
@click.option("--accept", multiple=True, metavar="ID", help="A known finding, which then does not fail; * matches any text; repeatable.")
@click.option("--accept-file", metavar="FILE", help="A file with one such ID a line; # starts a comment.")
@click.option("--rolling", type=click.IntRange(0), default=1, show_default=True, metavar="N", help="Surge nodes; 0 upgrades in place.")
@click.option("-l", "--selector", default="", metavar="SELECTOR", help="Upgrade only the nodes with these labels.")
@timeout_option
@click.option("--strict", is_flag=True, help="Also exit with 1 for a briefly unavailable single replica, or an unchecked webhook.")
@shared.autoscaler_options
@input_options
@common_options
def preflight(manifests: tuple[str, ...], accept: tuple[str, ...], accept_file: str | None, **options: Any) -> int:
    """Simulates a rolling upgrade of the nodes, and then a rollout of each workload. Lists what blocks and what goes down, the worst first,
    each with the object and field to change. A workload that no dump shows gets the worst placement that it allows. Without nodes or a
    dump, large nodes are made up. Exits with 1 if there is a problem that is not accepted.

    \b
    Examples:
      kubesim preflight examples/whatif/search.yaml --nodes 4
      kubesim preflight --from examples/whatif/cluster.json
      kubesim preflight --from examples/whatif/cluster.json --target-version 1.37
      kubesim preflight examples/whatif/search.yaml --accept 'colocated:*'
    """
    from kubesim import whatif
    from kubesim.api.reading.files import read_text

    if not manifests and not options["dumps"]:
        raise BadInput("nothing to check; expected --from DUMP, manifests, or both")
    with shared.bad_input():
        lines = read_text(accept_file).splitlines() if accept_file else []
    listed = filter(None, (line.partition("#")[0].strip() for line in lines))
    return _run_analysis(whatif.preflight, manifests, accept=[*accept, *listed], **options)


@click.command()
@click.argument("manifests", nargs=-1, required=True, metavar="MANIFEST...")
@click.option("--at-least", type=click.IntRange(0), metavar="N", help="Exit with 1 if fewer fit.  [default: if the manifests do not run]")
@click.option("--limit", type=click.IntRange(1), default=100_000, show_default=True, metavar="N", help="Stop after N Pods.")
@input_options
@common_options
def capacity(manifests: tuple[str, ...], **options: Any) -> int:
    """For one Pod or workload the answer is in Pods; for several, in complete sets of all their replicas.

    \b
    Examples:
      kubesim capacity examples/whatif/search.yaml --nodes 4
      kubesim capacity --from examples/whatif/cluster.json examples/whatif/search.yaml
    """
    from kubesim import whatif

    return _run_analysis(whatif.capacity, manifests, **options)


@click.command()
@node_options
@click.option("--rolling", type=click.IntRange(0), metavar="N", help="Rehearse an upgrade with N surge nodes; 0 upgrades in place.")
@click.option("--surge-zone", type=click.Choice(["same", "next"]), default="same", show_default=True, help="Where a surge node comes up.")
@click.option("--each", type=click.Choice(["node"]), help="Drain each one separately, among the selected nodes or all.")
@timeout_option
@click.option("--strict", is_flag=True, help="Also exit with 1 for a node that drains too slowly, or an unchecked webhook.")
@shared.autoscaler_options
@input_options
@common_options
def drain(arguments: tuple[str, ...], **options: Any) -> int:
    """Any MANIFEST is applied first. The answer names the field to change for each harmed workload.
    Exits with 1 if the drain never ends, a Pod returns to the node, or a workload or Service does not recover.

    \b
    Examples:
      kubesim drain node-1 examples/whatif/search.yaml --nodes 5
      kubesim drain --from examples/whatif/cluster.json general-a-1
      kubesim drain --from examples/whatif/cluster.json -l pool=general --rolling 2
      kubesim drain --from examples/whatif/cluster.json --each node
    """
    from kubesim import whatif

    if not (arguments or options["selector"] or options["each"]):
        raise BadInput("expected either node names or -l SELECTOR, or --each node")
    return _run_analysis(whatif.drain, arguments, **options)


@click.command()
@node_options
@click.option("--each", type=click.Choice(["node", "zone"]), help="Lose each one separately, among the selected nodes or all.")
@click.option("--horizon", default="6h", show_default=True, metavar="DURATION", help="How much virtual time a recovery may take.")
@shared.autoscaler_options
@input_options
@common_options
def outage(arguments: tuple[str, ...], **options: Any) -> int:
    """Any MANIFEST is applied first. The answer names the field to change for each harmed workload.
    Exits with 1 if a workload or Service is down for any time, falls below its PodDisruptionBudget, or does not recover.

    \b
    Examples:
      kubesim outage examples/whatif/search.yaml --nodes 6 --zones 3 --each zone
      kubesim outage --from examples/whatif/cluster.json --each node
      kubesim outage --from examples/whatif/cluster.json -l topology.kubernetes.io/zone=a
    """
    from kubesim import whatif

    if not (arguments or options["selector"] or options["each"]):
        raise BadInput("nothing to lose; expected node names, -l SELECTOR or --each")
    return _run_analysis(whatif.outage, arguments, **options)


@click.command()
@shared.manifests_argument
@click.option("--pools", required=True, metavar="FILE", help="The node pools and their prices.")
@click.option("--headroom", default="0", metavar="PERCENT", help="Keep this share of CPU and memory unrequested, such as 20%.")
@click.option("--survive", type=click.Choice(["node", "zone"]), help="Keep room for the Pods of any one that is lost.")
@click.option("--simulations", type=click.IntRange(0), default=100, show_default=True, metavar="N", help="Trials to find a cheaper plan.")
@input_options
@common_options
def plan(manifests: tuple[str, ...], **options: Any) -> int:
    """Without nodes or a dump, the plan starts from the count of each pool, by default 0.
    The search is a heuristic; its plan is verified by simulation and comes with a lower bound.
    Exits with 1 if some Pods cannot run, or the pools cannot give the spare capacity.

    \b
    The pools file:
      pools:
      - {name: general, price: 0.19, selector: pool=general}   # like the existing nodes
      - {name: large, price: 0.68, allocatable: {cpu: 16, memory: 60Gi}, max: 10}
    Further fields: labels, taints, zones, min.

    \b
    Example:
      kubesim plan --from examples/whatif/cluster.json examples/whatif/search.yaml \\
        --pools examples/whatif/pools.yaml
    """
    from kubesim import whatif

    if not (manifests or options["dumps"]):
        raise BadInput("nothing to plan for; expected --from DUMP, manifests, or both")
    return _run_analysis(whatif.plan, manifests, **options)


def _run_analysis(
    analysis: Callable[..., "Answer"],
    arguments: Sequence[str],
    *,
    dumps: Sequence[str],
    changes: Sequence[str],
    as_json: bool,
    report: str | None,
    **options: Any,
) -> int:
    """Open the cluster, run ``analysis`` and print its result. Return the exit status: 1 if it found harm, else 0."""
    from kubesim.drive.session import infrequent_gc

    with shared.bad_input(), infrequent_gc():
        cluster = _cluster(dumps, changes)
        with StatusLine() as line:
            answer = analysis(cluster, *arguments, progress=line.show, **options)
    if as_json:
        print_json(answer.as_dict())
    else:
        print_report(f"{answer}\n{answer.assumes}".rstrip(), answer.sections(), headings=True, rows_max=ROWS_MAX)
        click.echo(f"\nSimulated as Kubernetes {answer.kubernetes_version}.")
        # A script may discard the tables of an answer that passes, so it gets even the warnings that repeat them.
        warnings = answer._further_warnings() if answer.harmful else answer.warnings
        print_warnings(warnings)  # last, so that a terminal shows the answer first
    if report is not None:
        write_report(report, answer.report())
    return int(answer.harmful)


def _cluster(dumps: Sequence[str], changes: Sequence[str]) -> "Cluster | NewCluster":
    """Return the cluster that the options describe. With ``changes``, it is the dump at the end of that recording."""
    from kubesim.cli.simulation import Simulation
    from kubesim.whatif.inputs import NewCluster

    if changes:
        simulation = Simulation(
            recursive=False, create_namespaces=False, faults=None, demand=None, until=None, dumps=dumps, changes=changes
        )
        cluster, _ = simulation.start(simulation.read(()), record=False)
        simulation.run(cluster)
        return cluster
    arguments = {"timeline_entries_max": 0, "record": False, **shared.cluster_arguments()}
    return open_cluster(dumps, **arguments) if dumps or "nodes" in arguments else NewCluster(arguments)
