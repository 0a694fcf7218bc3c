"""``kubesim definitions``: print the CustomResourceDefinitions that come with kubesim, so that they can be applied with kubectl.

They define kubesim's Behaviors and kwok's Stages, which both script how simulated Pods behave, and volume snapshots.
"""

import click


@click.command()
@click.option("--json", "as_json", is_flag=True, help="Print them as one JSON List.")
def definitions(as_json: bool) -> None:
    """ "kubesim run" and Cluster.apply install them on first use. Apply them yourself before you create such objects with kubectl.

    \b
    Example:
      kubesim definitions | kubectl apply -f -
    """
    import orjson
    import yaml

    from kubesim.cluster.plane.bundled_crds import BUNDLED_CRDS

    items = list(BUNDLED_CRDS)
    if as_json:
        click.echo(orjson.dumps({"apiVersion": "v1", "kind": "List", "items": items}, option=orjson.OPT_INDENT_2))
    else:
        click.echo(yaml.safe_dump_all(items, sort_keys=False), nl=False)
