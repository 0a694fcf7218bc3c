"""Cluster IPs and node ports follow from the stored Services, while apiservers race, crash, pause and lose responses of etcd.

Two apiservers share an etcd that passes its values through JSON, as an external etcd and a data directory do. Each etcd request and each
response is one step, and the steps of all requests interleave. A *number* is an address or a port.

1. No two Services ever have the same number.
2. Without a fault, a number is free as soon as no Service has it. After faults, that holds a minute later.
3. After a rest, the IPAddresses are exactly the Services' addresses, and nothing is scheduled or written any more.
"""

from collections import Counter
from functools import partial
from itertools import count
from random import Random

import orjson
import pytest

from kubesim.api.errors import ApiError
from kubesim.apiserver.allocators import PORT_MIN
from kubesim.apiserver.replica import Replica
from kubesim.apiserver.requests import create, delete, patch
from kubesim.apiserver.server import ApiServer
from kubesim.etcd.local import LocalEtcd
from kubesim.etcd.requests import PutIf, named
from kubesim.etcd.unavailable import RequestTimeout
from kubesim.kernel.loop import Kernel
from kubesim.kernel.time import SECOND
from kubesim.testing import builders
from tests.property.seeded import for_seeds, note_draw, repeats_one_seed

CIDR = "10.96.0.0/27"  # so small that two drawn addresses are often the same
ADDRESSES = ("10.96.0.20", "10.96.0.21")
PORTS = (PORT_MIN, PORT_MIN + 1, PORT_MIN + 2)
IP_ADDRESSES = "ipaddresses.networking.k8s.io"
SERVICES = b"/registry/services/specs"
LEAK_SECONDS = 61
REST_SECONDS = 20 * 60
SITUATIONS = {200, 404, 409, 422, 504, "a leaked address", "a missing IPAddress"}


def numbers_of(service):
    spec = service["spec"]
    if spec["type"] == "ExternalName":  # it may name node ports, but gets none
        return set()
    return {spec["clusterIP"], spec.get("healthCheckNodePort"), *(each.get("nodePort") for each in spec["ports"])} - {None}


class Process:
    """An apiserver, and its connection to etcd."""

    epoch = 0

    def __init__(self, world, name):
        self.world = world
        self.requests = []  # (request, done), on their way to etcd
        self.callbacks = []  # the responses on their way back
        self.is_paused = False
        replica = Replica(forward=lambda request: None)
        self.server = ApiServer(world.kernel, replica, name=name, service_cidr=CIDR, bootstrap=False)
        self.server.quorum = self
        self.server.address_repair.start()
        self.catch_up()

    def submit(self, request, done):
        self.requests.append((named(request), done))

    def when_caught_up(self, function):
        self.callbacks.append(partial(self._after_catching_up, function))

    def _after_catching_up(self, function):
        self.catch_up()
        function(None)

    def call_when_running(self, function, *arguments):
        if self.is_paused:
            self.callbacks.append(partial(function, *arguments))
        else:
            function(*arguments)

    def catch_up(self):
        if changes := self.world.etcd.store.changes(self.server.store.revision):
            self.server.store.replicate(changes)
            self.server.on_replica_change()

    def step(self):
        """Execute one request, or deliver one response."""
        index = self.world.rng.randrange(len(self.requests) + len(self.callbacks))
        if index < len(self.callbacks):
            self.callbacks.pop(index)()
        else:
            request, done = self.requests.pop(index - len(self.callbacks))
            self.callbacks.append(partial(done, self.world.execute(request), None))

    def run(self, step_count=100, until=lambda: False):
        """Work alone, so that the replica lags unless a handler waits for it. Return whether all work is done."""
        for _ in range(step_count):
            if (self.requests or self.callbacks) and not until():
                self.step()
        return not self.requests and not self.callbacks

    def is_writing_service(self):
        return any(request.key.startswith(SERVICES) for request, _ in self.requests)

    def flush(self, share, error=None):
        """Execute a share of the requests that are on their way, and lose the others. With ``error``, all of them end in that."""
        while self.requests:
            request, done = self.requests.pop()
            response = self.world.execute(request) if self.world.rng.random() < share else None
            self.callbacks.append(partial(done, response, error))


class World:
    def __init__(self, seed, reached):
        self.rng = Random(seed)
        self.reached = reached
        self.kernel = Kernel(seed)
        self.etcd = LocalEtcd(self.kernel)
        self.start_count = 0
        self.processes = [self.start(), self.start()]
        self.call(create("namespaces", "", builders.namespace("default")))

    def start(self):
        self.start_count += 1
        return Process(self, f"apiserver-{self.start_count}")

    def stored(self, prefix):
        return [each.value for each in self.etcd.store.range(prefix + b"/", prefix + b"0").kvs]

    def held(self):
        return Counter(number for service in self.stored(SERVICES) for number in numbers_of(service))

    def held_addresses(self):
        return {number for number in self.held() if isinstance(number, str)}

    def recorded_addresses(self):
        return {each["metadata"]["name"] for each in self.stored(b"/registry/ipaddresses")}

    def execute(self, request):
        if isinstance(request, PutIf):
            value = orjson.loads(orjson.dumps(request.value, option=orjson.OPT_NON_STR_KEYS))
            request = PutIf(request.key, value, request.mod_revision)
        response = self.etcd.execute(request)
        assert [number for number, holder_count in self.held().items() if holder_count > 1] == []
        return response

    # -- clients

    def draw_request(self):
        choice = self.rng.choice
        name = choice("ab")
        port = {"port": 80, "nodePort": choice((None, *PORTS))}
        spec = choice((
            {"type": "ClusterIP", "ports": [{"port": 80}], "clusterIP": choice((None, *ADDRESSES))},
            {"type": "NodePort", "ports": [port]},
            {"type": "NodePort", "ports": [port], "clusterIP": choice(ADDRESSES)},
            {"type": "LoadBalancer", "ports": [port], "externalTrafficPolicy": "Local", "healthCheckNodePort": choice((None, *PORTS))},
            {"type": "ExternalName", "ports": [port], "externalName": "example.com"},
        ))  # fmt: skip
        if port["nodePort"] is None:
            del port["nodePort"]
        spec = {key: value for key, value in spec.items() if value is not None}
        new = create("services", "default", builders.service(choice("abc"), **spec))
        return choice((new, patch("services", "default", name, {"spec": spec}), delete("services", "default", name)))

    def send(self):
        request = self.draw_request()
        note_draw(f"{request.verb} {request.name} {request.obj and request.obj['spec']}")
        self.rng.choice(self.running()).server.submit(request, lambda outcome: self.reached.add(getattr(outcome, "code", 200)))

    def call(self, request):
        outcomes = []
        self.rng.choice(self.running()).server.submit(request, outcomes.append)
        self.work()
        return outcomes[0]

    # -- steps and faults

    def running(self):
        return [each for each in self.processes if not each.is_paused]

    def work(self, step_count=10_000):
        for _ in range(step_count):
            busy = [each for each in self.running() if each.requests or each.callbacks]
            if not busy:
                return
            self.rng.choice(busy).step()
            if self.rng.random() < 0.3:
                self.rng.choice(self.running()).catch_up()

    def wait(self, seconds):
        """Let time pass, in which the running apiservers finish their work."""
        note_draw(f"wait {seconds} s")
        end_ns = self.kernel.now_ns + seconds * SECOND
        while self.kernel.now_ns < end_ns:
            self.work()
            for process in self.running():
                process.catch_up()
            next_ns = self.kernel.next_time()
            self.kernel.run_due(next_ns if 0 <= next_ns < end_ns else end_ns)

    def race(self):
        for _ in range(self.rng.randint(1, 4)):
            self.send()
            self.work(self.rng.randrange(6))

    def crash(self, process):
        process.flush(share=0.5)
        process.server.address_repair.stop()
        self.processes[self.processes.index(process)] = self.start()

    def lose_responses(self, process):
        process.flush(share=0.5, error=RequestTimeout())

    def pause(self, process):
        """The other apiserver may give away what this one has reserved."""
        process.flush(share=1)
        process.is_paused = True
        self.wait(self.rng.choice((20, 44, 59, LEAK_SECONDS, 400)))
        self.race()
        process.is_paused = False

    def delete_address(self):
        """An administrator deletes the IPAddress of a Service, which keeps its address."""
        self.wait(1)
        for address in sorted(self.held_addresses())[:1]:
            note_draw(f"delete the IPAddress {address}")
            self.call(delete(IP_ADDRESSES, "", address))

    # -- checks

    def check_free(self):
        """A Service that asks for one number gets it exactly if no other has it."""
        self.work()
        held = self.held()
        for number in (*ADDRESSES, *PORTS):
            spec = {"clusterIP": number} if number in ADDRESSES else {"type": "NodePort", "ports": [{"port": 80, "nodePort": number}]}
            outcome = self.call(create("services", "default", builders.service("probe", **spec)))
            assert isinstance(outcome, ApiError) == (number in held), (number, outcome)
            self.call(delete("services", "default", "probe"))

    def check_rest(self):
        self.work()
        if self.recorded_addresses() - self.held_addresses():
            self.reached.add("a leaked address")
        if self.held_addresses() - self.recorded_addresses():
            self.reached.add("a missing IPAddress")
        self.wait(REST_SECONDS)
        assert self.recorded_addresses() == self.held_addresses()
        assert self.kernel.next_time() == -1, "an event is still scheduled"


def test_a_number_is_taken_exactly_while_a_service_has_it():
    reached = set()

    @for_seeds(20)
    def run(seed):
        world = World(seed, reached)
        for _ in range(8):
            world.race()
        world.check_free()
        assert world.recorded_addresses() == world.held_addresses()
        for _ in range(12):
            world.race()
            fault = world.rng.choice((world.crash, world.lose_responses, world.lose_responses, world.pause, world.pause))
            note_draw(fault.__name__)
            fault(world.rng.choice(world.processes))
        if world.rng.random() < 0.5:
            world.delete_address()
        if world.rng.random() < 0.5:
            world.wait(LEAK_SECONDS)
            world.check_free()
        world.check_rest()

    run()
    assert reached == SITUATIONS or repeats_one_seed()


def creation(name, address=ADDRESSES[0], port=PORTS[0], **spec):
    spec = {"type": "LoadBalancer", "clusterIP": address, "ports": [{"port": 80, "nodePort": port}], **spec}
    return create("services", "default", builders.service(name, **spec))


# Each has the requests that come first, and the one that stalls. All of these contest the first address and the first port.
STALLED = {
    "a create": lambda: ([], creation("a")),
    "a create whose name is taken": lambda: ([creation("a", ADDRESSES[1], PORTS[1])], creation("a")),
    "a create whose last port is taken": lambda: (
        [creation("b", ADDRESSES[1], PORTS[1])],
        creation("a", externalTrafficPolicy="Local", healthCheckNodePort=PORTS[1]),
    ),
    "a delete": lambda: ([creation("a")], delete("services", "default", "a")),
    "an update": lambda: ([creation("a")], patch("services", "default", "a", {"spec": {"type": "ExternalName", "externalName": "a.org"}})),
}


@pytest.mark.parametrize("seconds", [0, LEAK_SECONDS])
@pytest.mark.parametrize("case", STALLED)
def test_a_request_that_stalls_at_any_step_leaves_a_rival_its_numbers(case, seconds):
    """Random steps seldom reach this: a rival has reserved the numbers when the request resumes, and then others ask for each."""
    for step_count in count(1):
        world = World(0, set())
        stalled, rival = world.processes
        earlier, request = STALLED[case]()
        for each in earlier:
            world.call(each)
        stalled.catch_up()
        stalled.server.submit(request, lambda outcome: None)
        is_done = stalled.run(step_count)
        stalled.flush(share=1)
        stalled.is_paused = True
        world.wait(seconds)
        stalled.is_paused = False
        rival.server.submit(creation("rival"), lambda outcome: None)
        rival.run(until=rival.is_writing_service)
        for third in (creation("same-address", port=PORTS[2]), creation("same-port", address="10.96.0.22")):
            stalled.run()
            stalled.server.submit(third, lambda outcome: None)
        stalled.run()
        rival.run()
        assert world.held_addresses() <= world.recorded_addresses(), f"after {step_count} steps"
        if is_done:
            break


def test_a_lagging_apiserver_neither_frees_an_address_in_use_nor_refuses_a_free_one():
    world = World(0, set())
    current, lagging = world.processes
    outcomes = []
    current.catch_up()
    current.server.submit(creation("a"), outcomes.append)
    current.run(until=current.is_writing_service)
    lagging.catch_up()  # it sees the IPAddress, but not the Service
    current.run()
    world.kernel.run_due(world.kernel.now_ns + LEAK_SECONDS * SECOND)
    lagging.server.address_repair.run()
    lagging.run()
    assert world.recorded_addresses() == {ADDRESSES[0]}

    current.server.submit(delete("services", "default", "a"), outcomes.append)
    current.run()
    lagging.server.submit(creation("b"), outcomes.append)
    lagging.run()
    assert [each["metadata"]["name"] for each in outcomes] == ["a", "a", "b"]


def test_a_repair_is_tried_again_after_an_error_but_not_after_a_stop():
    world = World(0, set())
    running, stopped = world.processes
    stopped.catch_up()
    stopped.server.submit(creation("a"), lambda outcome: None)
    stopped.run(until=stopped.is_writing_service)
    stopped.flush(share=0, error=RequestTimeout())
    stopped.run()
    stopped.server.address_repair.stop()
    world.wait(LEAK_SECONDS)
    for process in world.processes:
        process.server.address_repair.run()
    assert stopped.run(step_count=0)
    running.run(step_count=1)
    running.flush(share=0, error=RequestTimeout())
    assert world.recorded_addresses() == {ADDRESSES[0]}
    world.wait(LEAK_SECONDS)
    assert world.recorded_addresses() == set()


def test_a_port_can_be_reserved_as_soon_as_its_service_is_deleted():
    """The rival's replica still shows the Service, and the deleting apiserver has yet to release the port."""
    world = World(0, set())
    deleting, rival = world.processes
    world.call(creation("a"))
    world.call(creation("rival", ADDRESSES[1], PORTS[1]))
    world.wait(LEAK_SECONDS)  # only the stored Service has the port now
    deleting.server.submit(delete("services", "default", "a"), lambda outcome: None)
    deleting.run(until=lambda: PORTS[0] not in world.held())
    ports = [{"port": 80, "nodePort": PORTS[0]}]
    rival.server.submit(patch("services", "default", "rival", {"spec": {"ports": ports}}), lambda outcome: None)
    rival.run(until=rival.is_writing_service)
    deleting.run()
    outcomes = []
    deleting.server.submit(creation("third"), outcomes.append)
    deleting.run()
    rival.run()
    assert "provided port is already allocated" in outcomes[0].message
    assert set(world.held()) == {ADDRESSES[1], PORTS[0]}


def test_a_lagging_apiserver_does_not_refuse_a_freed_port():
    world = World(0, set())
    current, lagging = world.processes
    world.call(creation("a"))
    world.wait(1)
    current.server.submit(delete("services", "default", "a"), lambda outcome: None)
    current.run()
    lagging.server.submit(creation("b", ADDRESSES[1]), lambda outcome: None)
    lagging.run()
    assert set(world.held()) == {ADDRESSES[1], PORTS[0]}
