"""The stand-in for kube-apiserver under ``kubesim go test``. While it lives, a server runs in the process that owns the clock.

This file runs as a script without site-packages, so that it starts at once.
"""

import json
import os
import socket
import sys

ADDRESS_VARIABLE = "KUBESIM_TEST_HOST"


def main(arguments: list[str]) -> None:
    """Send the arguments, and wait until the server ends. It responds only with an error."""
    with socket.socket(socket.AF_UNIX) as connection:
        connection.connect(os.environ[ADDRESS_VARIABLE])
        connection.sendall(json.dumps(arguments).encode() + b"\n")
        sys.exit(connection.recv(1 << 16).decode() or 0)


if __name__ == "__main__":
    main(sys.argv[1:])
