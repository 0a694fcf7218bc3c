"""``kubesim snapshot``: a read-only dump of a real cluster."""

import click

from kubesim.cli.options import bad_input, json_option
from kubesim.cli.progress import StatusLine
from kubesim.cli.reporting import print_error, print_json, print_warnings


@click.command()
@click.option("-o", "--output", required=True, metavar="FILE", help="Where to write the dump, as JSON; compressed if it ends in .gz.")
@click.option("--kubeconfig", metavar="FILE", help="Passed to kubectl.")
@click.option("--context", metavar="NAME", help="Passed to kubectl.  [default: its current context]")
@click.option("--kubectl", default="kubectl", show_default=True, metavar="PROGRAM", help="The kubectl to run.")
@click.option("--include", multiple=True, metavar="RESOURCE", help="Also dump this resource, such as rollouts.argoproj.io; repeatable.")
@click.option("--keep-values", is_flag=True, help="Keep all values. Secrets are still not read.")
@json_option
def snapshot(
    output: str, kubeconfig: str | None, context: str | None, kubectl: str, include: tuple[str, ...], keep_values: bool, as_json: bool
) -> None:
    """Only "kubectl get" is run, and Secrets are not read. The dump keeps what a simulation reads, such as names, labels, images and
    addresses. Other text is blanked: env and ConfigMap values, commands, most annotations. A kind that you may not list is a warning.

    \b
    Example:
      kubesim snapshot -o prod.json.gz --context prod
    """
    from kubesim.snapshot.kubectl import Dumper

    flags = [f"--{name}={value}" for name, value in (("kubeconfig", kubeconfig), ("context", context)) if value is not None]
    with bad_input(), StatusLine() as line:
        if output == "-":
            raise ValueError('--output is "-"; expected the name of a file')
        dumper = Dumper([kubectl, *flags], keep_values, line.show, lambda message: print_error(message, "kubectl"))
        dumper.write(output, include)
    counts = dumper.counts
    print_warnings(dumper.warnings)
    if as_json:
        print_json({"file": output, "objects": dict(sorted(counts.items())), "warnings": dumper.warnings})
    else:
        click.echo(f"Wrote {counts.total():,} objects to {output}: {counts['Node']:,} Nodes, {counts['Pod']:,} Pods.")
