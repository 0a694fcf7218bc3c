"""Translate the command line of kube-apiserver into one of ``kubesim serve``."""

from collections.abc import Container, Sequence

LIST_FLAGS = ("authorization-mode", "disable-admission-plugins", "enable-admission-plugins", "feature-gates", "runtime-config")
ETCD_FLAG = "etcd-servers"  # envtest's etcd is a stand-in too


def translate(arguments: Sequence[str], known: Container[str]) -> list[str]:
    """The arguments for ``serve``, whose options are ``known``. Each other flag is passed as ``--unsupported``, for a warning."""
    values: dict[str, list[str]] = {}
    for name, value in _flags(arguments):
        values.setdefault(name, []).append(value)
    values.pop(ETCD_FLAG, None)
    translated = []
    for name, given in values.items():
        if f"--{name}" not in known:
            translated.append(f"--unsupported=--{name}")
        elif name in LIST_FLAGS:
            translated.append(f"--{name}={','.join(given)}")
        elif name == "service-account-key-file":
            translated += [f"--{name}={each}" for each in given]
        elif name == "service-cluster-ip-range":
            translated += _service_range(given[-1])
        elif name == "service-account-issuer":  # the first one signs; the others are only accepted
            translated += [f"--{name}={given[0]}", *(f"--unsupported=--{name}={each}" for each in given[1:])]
        else:
            translated.append(f"--{name}={given[-1]}")
    return translated


def _flags(arguments: Sequence[str]) -> list[tuple[str, str]]:
    """Read ``--name=value``, ``--name value`` and ``--name``, which means true."""
    flags: list[tuple[str, str]] = []
    for argument in arguments:
        if argument.startswith("-") or not flags:
            name, equals, value = argument.lstrip("-").partition("=")
            flags.append((name.replace("_", "-"), value if equals else "true"))
        else:
            flags[-1] = (flags[-1][0], argument)
    return flags


def _service_range(text: str) -> list[str]:
    """Services have IPv4 addresses only, so of a dual-stack pair the IPv6 range is left out."""
    flag = "--service-cluster-ip-range"
    return [f"--unsupported={flag}={each}" if ":" in each else f"{flag}={each}" for each in text.split(",")]
