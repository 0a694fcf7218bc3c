"""Translate the command line of kube-apiserver into one of ``kubesim serve``."""

from collections.abc import Container, Sequence

LIST_FLAGS = ("authorization-mode", "disable-admission-plugins", "enable-admission-plugins", "feature-gates", "runtime-config")
ETCD_FLAG = "etcd-servers"  # dropped, because the etcd that kubesim gives to envtest is a stub that stores nothing


def translate(arguments: Sequence[str], serve_options: Container[str]) -> list[str]:
    """Return the arguments for ``serve``. A flag that is not in ``serve_options`` is passed as ``--unsupported``, so that ``serve`` warns
    about it.
    """
    values: dict[str, list[str]] = {}
    for name, value in _parse_flags(arguments):
        values.setdefault(name, []).append(value)
    values.pop(ETCD_FLAG, None)
    translated = []
    for name, flag_values in values.items():
        if f"--{name}" not in serve_options:
            translated.append(f"--unsupported=--{name}")
        elif name in LIST_FLAGS:
            translated.append(f"--{name}={','.join(flag_values)}")
        elif name == "service-account-key-file":
            translated += [f"--{name}={each}" for each in flag_values]
        elif name == "service-cluster-ip-range":
            translated += _translate_service_range(flag_values[-1])
        elif name == "service-account-issuer":  # the first one signs; the others are only accepted
            translated += [f"--{name}={flag_values[0]}", *(f"--unsupported=--{name}={each}" for each in flag_values[1:])]
        else:
            translated.append(f"--{name}={flag_values[-1]}")
    return translated


def _parse_flags(arguments: Sequence[str]) -> list[tuple[str, str]]:
    """Read ``--name=value``, ``--name value`` and ``--name``, which means true."""
    flags: list[tuple[str, str]] = []
    for argument in arguments:
        if argument.startswith("-") or not flags:
            name, equals, value = argument.lstrip("-").partition("=")
            flags.append((name.replace("_", "-"), value if equals else "true"))
        else:
            flags[-1] = (flags[-1][0], argument)
    return flags


def _translate_service_range(text: str) -> list[str]:
    """Services have IPv4 addresses only, so of a dual-stack pair the IPv6 range is left out."""
    flag = "--service-cluster-ip-range"
    return [f"--unsupported={flag}={each}" if ":" in each else f"{flag}={each}" for each in text.split(",")]
