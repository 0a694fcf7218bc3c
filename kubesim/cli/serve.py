"""``kubesim serve``: a simulated cluster behind the Kubernetes HTTP API."""

import sys
from collections.abc import Callable
from typing import Any

import click

from kubesim.apiserver.admission import OFF_BY_DEFAULT
from kubesim.cli import options as shared
from kubesim.cli.dumps import from_option
from kubesim.cli.main import EXIT_BAD_INPUT
from kubesim.cli.reporting import print_error
from kubesim.server.apiserver.flags import BadFlags, Flags

DEFAULTS = Flags()
BOOLEAN = "[true|false]"
Command = Callable[..., Any]


def _flag(name: str, metavar: str, help_text: str, *aliases: str) -> Callable[[Command], Command]:
    default = getattr(DEFAULTS, name.replace("-", "_"))
    more: dict[str, Any] = {"is_flag": False, "flag_value": "true"} if metavar == BOOLEAN else {}
    shown = default != ""
    names = (f"--{name}", *aliases)
    return click.option(*names, type=type(default), default=default, show_default=shown, metavar=metavar, help=help_text, **more)


@click.command("serve", context_settings={"help_option_names": ["-h", "--help"]})
@click.argument("manifests", nargs=-1)
@from_option()
@_flag("nodes", "N|FILE", "Number of nodes, or a file as for --nodes-file.")
@click.option("--nodes-file", metavar="FILE", help=shared.NODES_FILE_HELP)
@_flag("zones", "N", "Spread the nodes that have no zone label over this many zones.")
@shared.scheduler_options
@shared.recursive_option
@_flag("time", "real|stepped", "With stepped, the clock moves only on POST /kubesim/advance.")
@_flag("time-scale", "FACTOR", "Virtual seconds per real second.")
@_flag("bind-address", "ADDRESS", "Address to listen on.")
@_flag("port", "PORT", "HTTPS port; 0 picks a free one.", "--secure-port")
@_flag("kubeconfig", "FILE", "Add the context 'kubesim' to this file and make it current. Default: a new file, printed at startup.")
@_flag("data-dir", "DIR", "Store the cluster here, so that it survives a restart. Default: memory only.")
@_flag("components", "LIST", "Components to simulate. Leave one out to run the real one.")
@_flag("controllers", "LIST", "Controllers to run: * for the default set, NAME to add one, -NAME to remove one.")
@_flag("default-storage-class", BOOLEAN, "Create the StorageClass 'standard' in a new, fully simulated cluster if MANIFESTS have no class.")
@_flag("disable-admission-plugins", "LIST", "Admission plugins to turn off.")
@_flag("enable-admission-plugins", "LIST", f"Admission plugins to add: {', '.join(OFF_BY_DEFAULT)}.")
@_flag("authorization-mode", "LIST", "RBAC, AlwaysAllow or AlwaysDeny.")
@_flag("anonymous-auth", BOOLEAN, "Treat requests without credentials as system:anonymous; if false, they get 401.")
@_flag("allow-privileged", BOOLEAN, "Allow privileged containers. Default: true if kubelets are simulated.")
@_flag("token-auth-file", "FILE", 'CSV file of bearer tokens: token,user,uid,"group1,group2".')
@_flag("client-ca-file", "FILE", "Also accept client certificates signed by these CAs.")
@_flag("audit-log-path", "FILE", "Write the audit log here; - is standard output. Needs --audit-policy-file.")
@_flag("audit-policy-file", "FILE", "Audit policy: which requests to log, and in how much detail.")
@_flag("service-cluster-ip-range", "CIDR", "IPv4 range for the cluster IPs of Services.")
@_flag("etcd-compaction-interval", "DURATION", "How often to discard old revisions; 0 keeps them all.")
@_flag("advertise-address", "ADDRESS", "Address published in discovery and in the endpoints of the Service 'kubernetes'.")
@_flag("advertise-port", "PORT", "Port published with --advertise-address.")
@_flag("service-account-issuer", "URL", "Issuer and default audience of ServiceAccount tokens.")
@_flag("service-account-signing-key-file", "FILE", "RSA or ECDSA key that signs ServiceAccount tokens. Default: sa.key in --cert-dir.")
@click.option("--service-account-key-file", metavar="FILE", multiple=True, help="Also accept tokens signed with these keys.")
@_flag("feature-gates", "LIST", "Accepted as by kube-apiserver. No gate can be changed, so each entry gets a warning.")
@_flag("runtime-config", "LIST", "Accepted as by kube-apiserver. An entry that differs from the served APIs gets a warning.")
@_flag("v", "N", "Accepted as by kube-apiserver, without effect.")
@click.option("--unsupported", multiple=True, hidden=True)
@click.option("--for-envtest", is_flag=True, hidden=True)
@_flag("etcd-servers", "LIST", "Store the cluster in an external etcd, for example http://127.0.0.1:2379.")
@_flag("etcd-cafile", "FILE", "CA certificate to verify etcd with.")
@_flag("etcd-certfile", "FILE", "Client certificate for etcd.")
@_flag("etcd-keyfile", "FILE", "Private key of --etcd-certfile.")
@_flag("api-faults", "FILE", "YAML file of errors and delays to inject into requests and watches.")
@_flag("cert-dir", "DIR", "Directory of certificates and keys; missing ones are created. Default: pki in --data-dir.")
@_flag("seed", "N", "Seed for all random choices.")
@click.option("--outbound-loopback-only", is_flag=True, help="Connect to webhooks, aggregated APIs and etcd on loopback addresses only.")
@click.option("--json", "as_json", is_flag=True, help="Print the URL and the kubeconfig path as one line of JSON when ready.")
def serve(manifests: tuple[str, ...], nodes_file: str | None, as_json: bool, **given: Any) -> None:
    """Serve a simulated cluster to kubectl, helm and other Kubernetes clients.

    MANIFESTS are applied at startup. Separate the items of a LIST with commas. Stop the server with Ctrl-C.

    \b
    Example:
      kubesim serve --nodes 100 --kubeconfig cluster.kubeconfig &
      kubectl --kubeconfig cluster.kubeconfig get nodes
    """
    try:
        from kubesim.server.apiserver.process import CannotStart, run
    except ImportError as error:
        if (error.name or "").startswith("kubesim"):
            raise
        print(f'kubesim serve needs the package {error.name}; run pip install ".[server]" in the checkout', file=sys.stderr)
        raise SystemExit(EXIT_BAD_INPUT) from None
    if click.get_current_context().get_parameter_source("nodes") is click.core.ParameterSource.DEFAULT:
        given["nodes"] = nodes_file or ("0" if given["dumps"] else given["nodes"])
    elif nodes_file:
        raise click.UsageError("--nodes and --nodes-file are both given; expected one of them")
    with shared.bad_input():
        given["cluster"] = shared.cluster_arguments()
    try:
        run(Flags(**given), manifests, as_json)
    except (BadFlags, CannotStart) as error:
        print_error(str(error), "kubesim serve")
        raise SystemExit(EXIT_BAD_INPUT) from None
