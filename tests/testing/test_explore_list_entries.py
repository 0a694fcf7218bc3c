"""A controller may give the entry of a list a random name. The entry is still compared."""

import random

import pytest

from kubesim.testing import explore
from tests.testing.controllers.kit import ensure, for_site, make, set_status, site, story, violation

pytestmark = pytest.mark.slow

FAILED_CREATE = {"faults": "internal-error:create:services", "budget": 0}
PORTS = "end-state/Service/default/web/spec.ports"


def exposing(change_after_error=lambda ports: None):
    """A scenario whose controller names a port at random. It draws another name when it tries a create again."""

    def scenario(cluster):
        draws = random.Random(cluster.config.seed)
        attempts = []

        @for_site
        def reconcile(client, owner):
            service = client.get("Service", "web")
            if service is None:
                ports = [{"name": "http", "port": 80}, {"name": f"port-{draws.randrange(10**6, 10**7)}", "port": 81}]
                ports[1]["appProtocol"] = ports[1]["name"]
                if attempts:
                    change_after_error(ports)
                attempts.append(ports)
                client.create(make("Service", "web", owner, spec={"ports": ports}))

        story(reconcile)(cluster)

    return scenario


def test_a_random_name_of_an_entry_is_no_finding():
    covered = explore(exposing(), **FAILED_CREATE)
    assert covered.passed == covered.runs == 1


@pytest.mark.parametrize(
    ("bug", "shown"),
    [
        (lambda ports: ports[1].update(port=82), "spec.ports[*].port: expected 81, found 82"),
        (lambda ports: ports.pop(), "].port: expected 81, found nothing"),
        (lambda ports: ports.append({"name": "port-1", "port": 82}), "expected <any value>, found <any value>, <any value>"),
        (lambda ports: ports[0].update(name="web"), "spec.ports[http].name: expected 'http', found nothing"),
        (lambda ports: ports[1].update(appProtocol="port-0000000"), "a copy of spec.ports[*]."),
    ],
    ids=["wrong field", "missing", "further", "fixed name", "stale copy"],
)
def test_a_bug_beside_a_random_name_is_found(bug, shown):
    found = violation(exposing(bug), **FAILED_CREATE)
    assert found.name.startswith(PORTS)
    assert shown in str(found)


def swap_ports(ports):
    ports[0]["port"], ports[1]["port"] = ports[1]["port"], ports[0]["port"]


@pytest.mark.parametrize(
    "bug", [lambda ports: ports[1].update(appProtocol="h2"), list.pop, swap_ports], ids=["field", "missing", "swapped"]
)
def test_an_entry_that_keeps_its_random_name_is_compared_under_that_name(bug):
    names = []

    def scenario(cluster):
        draws = random.Random(cluster.config.seed)
        ports = [{"name": f"port-{draws.randrange(10**6)}", "port": port} for port in (80, 81)]
        names.append(ports[1]["name"])
        attempts = []

        @for_site
        def reconcile(client, owner):
            if client.get("Service", "web") is None:
                if attempts:
                    bug(ports)
                attempts.append(ports)
                client.create(make("Service", "web", owner, spec={"ports": ports}))

        story(reconcile)(cluster)

    found = violation(scenario, **FAILED_CREATE)
    assert f"spec.ports.{names[0]}." in found.name


def test_a_repaired_entry_with_another_name_may_lack_a_field_of_the_first():
    def scenario(cluster):
        draws = random.Random(cluster.config.seed)

        @for_site
        def reconcile(client, owner):
            port = {"name": f"port-{draws.randrange(10**6)}", "port": 81}
            if "status" not in owner:
                port["appProtocol"] = "bootstrap"
            ensure(client, make("Service", "web", owner, spec={"ports": [port]}))
            set_status(client, owner, founded=True)

        story(reconcile, owns=["Service"])(cluster)

    assert list(explore(scenario, faults="delete-child", budget=0).warnings) == ["after-delete-child/differs/Service.spec.ports"]


@pytest.mark.parametrize("is_applied", [True, False])
def test_an_edit_that_adds_an_entry_with_a_random_name_has_to_be_applied(is_applied):
    def scenario(cluster):
        draws = random.Random(cluster.config.seed)

        @for_site
        def reconcile(client, owner):
            metrics = {"name": f"port-{draws.randrange(10**6)}", "port": 81}
            ports = [{"name": "http", "port": 80}, *[metrics] * owner["spec"].get("metrics", False)]
            service = ensure(client, make("Service", "web", owner, spec={"ports": ports}))
            if len(service["spec"]["ports"]) != len(ports) and (is_applied or len(ports) == 1):
                client.patch("Service", "web", {"spec": {"ports": ports}}, patch_type="merge")

        story(reconcile, site(metrics=False))(cluster)

    if is_applied:
        assert explore(scenario, edits="spec.metrics").edits["compared"] == 1
    else:
        assert violation(scenario, edits="spec.metrics").name == "edit/Service/spec.ports"
