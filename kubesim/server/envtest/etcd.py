"""The stand-in for etcd. envtest asks etcd only for ``/health``, and the stand-in for kube-apiserver keeps its objects in memory.

This file runs as a script without site-packages, so that it starts at once.
"""

import os
import socket
import sys
from contextlib import suppress
from urllib.parse import urlsplit

LISTEN_FLAG = "--listen-client-urls="
HEALTH_BODY = b'{"health":"true","reason":""}'
HEALTHY_RESPONSE = b"HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nContent-Length: %d\r\nConnection: close\r\n\r\n%s" % (
    len(HEALTH_BODY),
    HEALTH_BODY,
)
NOT_FOUND_RESPONSE = b"HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"
REQUEST_TIMEOUT_SECONDS = 5
PARENT_POLL_SECONDS = 0.5


def main(arguments: list[str]) -> None:
    """Serve the health page until the process is killed, or the test that started it has ended."""
    parent = os.getppid()
    urls = [each.removeprefix(LISTEN_FLAG) for each in arguments if each.startswith(LISTEN_FLAG)]
    url = urlsplit(urls[-1].split(",")[0] if urls else "")
    if url.scheme != "http" or not url.hostname or not url.port:
        sys.exit(f"kubesim's stand-in for etcd expected {LISTEN_FLAG}http://HOST:PORT")
    family = socket.AF_INET6 if ":" in url.hostname else socket.AF_INET
    with socket.create_server((url.hostname, url.port), family=family) as listener:
        listener.settimeout(PARENT_POLL_SECONDS)
        while os.getppid() == parent:
            with suppress(OSError), listener.accept()[0] as connection:
                connection.settimeout(REQUEST_TIMEOUT_SECONDS)
                is_health_check = connection.recv(8192).startswith(b"GET /health")
                connection.sendall(HEALTHY_RESPONSE if is_health_check else NOT_FOUND_RESPONSE)


if __name__ == "__main__":
    main(sys.argv[1:])
