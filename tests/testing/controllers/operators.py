"""kopf operators, each with a bug and its fix. Each function declares the handlers."""

import kopf
from kubernetes import client, config

from tests.testing.controllers.kit import make


def call(method, *arguments, tolerating=0):
    with config.new_client_from_config() as api:
        try:
            return getattr(client.CoreV1Api(api), method)(*arguments)
        except client.ApiException as error:
            if error.status != tolerating:
                raise


def generated_name(fixed):
    @kopf.on.create("sites")
    def create(body, **_):
        call("create_namespaced_secret", "default", make("Secret", "key" if fixed else "key-", body), tolerating=409)


def progress_in_memory(fixed):
    @kopf.on.create("sites")
    async def prepare(memo, patch, **_):
        memo.slot = patch.status["slot"] = "blue"

    @kopf.on.create("sites")
    async def publish(memo, status, patch, retry, **_):
        if not retry:
            raise kopf.TemporaryError("not yet", delay=120)
        patch.status["published"] = (status if fixed else memo).get("slot", "nowhere")


def cleanup_without_a_finalizer(fixed):
    @kopf.on.create("sites")
    async def create(name, **_):
        call("create_namespaced_config_map", "default", make("ConfigMap", name), tolerating=409)

    @(kopf.on.delete("sites") if fixed else kopf.on.event("sites", when=lambda type, **_: type == "DELETED"))  # noqa: A006
    async def delete(name, **_):
        call("delete_namespaced_config_map", name, "default", tolerating=404)


def failed_read_taken_for_not_found(fixed):
    @kopf.on.create("sites")
    def create(body, **_):
        try:
            labels = call("read_namespace", "default").metadata.labels
        except client.ApiException:
            if fixed:
                raise
            labels = {}
        call("create_namespaced_config_map", "default", make("ConfigMap", "blog", body, labels=labels), tolerating=409)
