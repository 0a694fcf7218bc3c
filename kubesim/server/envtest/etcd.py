"""The stand-in for etcd. envtest asks etcd only for ``/health``, and the stand-in for kube-apiserver keeps its objects in memory.

This file runs as a script without site-packages, so that it starts at once.
"""

import socket
import sys
from contextlib import suppress
from urllib.parse import urlsplit

FLAG = "--listen-client-urls="
BODY = b'{"health":"true","reason":""}'
HEALTHY = b"HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nContent-Length: %d\r\nConnection: close\r\n\r\n%s" % (len(BODY), BODY)
UNKNOWN = b"HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"
REQUEST_SECONDS = 5


def main(arguments: list[str]) -> None:
    """Serve the health page until the process is killed."""
    urls = [each.removeprefix(FLAG) for each in arguments if each.startswith(FLAG)]
    url = urlsplit(urls[-1].split(",")[0] if urls else "")
    if url.scheme != "http" or not url.hostname or not url.port:
        sys.exit(f"kubesim's stand-in for etcd expected {FLAG}http://HOST:PORT")
    family = socket.AF_INET6 if ":" in url.hostname else socket.AF_INET
    with socket.create_server((url.hostname, url.port), family=family) as listener:
        while True:
            with suppress(OSError), listener.accept()[0] as connection:
                connection.settimeout(REQUEST_SECONDS)
                is_health_check = connection.recv(8192).startswith(b"GET /health")
                connection.sendall(HEALTHY if is_health_check else UNKNOWN)


if __name__ == "__main__":
    main(sys.argv[1:])
