"""Explains why an external operator has failed, if its output shows that it expects to run in a Pod."""

import re

NO_POD_ADVICE = (
    "It does not run in a Pod, so it has no cluster DNS and no ServiceAccount files. Let it read the apiserver's address and its "
    "credentials from the file that KUBECONFIG names. If it takes that file only as a flag, start it through a shell: "
    "sh -c 'exec ./manager -kubeconfig \"$KUBECONFIG\"'"
)
ADVICE = {  # a regular expression for the operator's output -> what to do
    r"unable to find leader election namespace": (
        "It does not run in a Pod, so set LeaderElectionNamespace, with its flag or configuration file, or in main.go if it has "
        "neither. Or turn leader election off."
    ),
    r"(?:tls|server)\.(?:crt|key): no such file": (
        "It finds no serving certificate. Put its webhook configurations into the scenario's setup, and if it has a fixed folder for "
        "certificates, point that to $KUBESIM_CERT_DIR."
    ),
    r"kubernetes\.default|in-cluster config|KUBERNETES_SERVICE_HOST|Service host/port is not set|secrets/kubernetes\.io/": NO_POD_ADVICE,
}


def advice_for(output: str) -> str:
    """Return the advice for the first known problem that ``output`` mentions, or ""."""
    return next((advice for pattern, advice in ADVICE.items() if re.search(pattern, output)), "")
