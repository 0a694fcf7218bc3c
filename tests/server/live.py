"""A whole served cluster in stepped time, and raw HTTPS requests to it."""

import http.client
import json
import ssl

from kubesim.server.embedded import Embedded
from tests.server.door import Reply

CORE, APPS = "/api/v1/namespaces/default", "/apis/apps/v1/namespaces/default"
DEFINITIONS, FOOS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", "/apis/example.com/v1/namespaces/default/foos"
JSON, MERGE, APPLY = "application/json", "application/merge-patch+json", "application/apply-patch+yaml"
JSON_PATCH = "application/json-patch+json"


class Live(Embedded):
    def __init__(self, nodes=1, **flags):
        super().__init__(nodes, outbound_loopback_only=True, **flags)
        self.context = ssl.create_default_context(cafile=self.home / "pki/ca.crt")
        self.context.load_cert_chain(self.home / "pki/admin.crt", self.home / "pki/admin.key")
        self.connection = self.connect()

    def connect(self):
        connection = http.client.HTTPSConnection(self.url.removeprefix("https://"), context=self.context, timeout=120)
        self._clients.append(connection.close)
        return connection

    def ask(self, method, path, body=None, media=None, accept=JSON, user=None):
        headers = {"Content-Type": media or (MERGE if method == "PATCH" else JSON), "Accept": accept}
        raw = body if body is None or isinstance(body, bytes) else json.dumps(body)
        self.connection.request(method, path, raw, headers | ({"Impersonate-User": user} if user else {}))
        response = self.connection.getresponse()
        return Reply(response.status, {}, response.read())

    def ok(self, *request, **options):
        reply = self.ask(*request, **options)
        assert reply.status in (200, 201), reply.body
        return reply.json

    def create(self, collection, name, **fields):
        return self.ok("POST", collection, {"metadata": {"name": name}, **fields})

    def apply(self, collection, api_version, kind, name, manager="a", **fields):
        body = {"apiVersion": api_version, "kind": kind, "metadata": {"name": name}, **fields}
        return self.ask("PATCH", f"{collection}/{name}?fieldManager={manager}", body, APPLY)

    def advance(self, duration):
        self.ok("POST", "/kubesim/advance", {"duration": duration})
