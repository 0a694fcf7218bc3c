"""Cluster IPs and node ports follow from the stored Services, while apiservers race, crash, pause and lose responses of etcd.

Two apiservers share an etcd that passes its values through JSON, as an external etcd and a data directory do. Each etcd request and each
response is one step, and the steps of all requests interleave. A *number* is an address or a port.

1. No two Services ever have the same number.
2. Without a fault, a number is free as soon as no Service has it. After faults, that holds a minute later.
3. After a rest, the IPAddresses are exactly the Services' addresses, and nothing is scheduled or written any more.
"""

from collections import Counter
from functools import partial
from random import Random

import orjson
from hypothesis import note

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
from tests.property.seeded import for_seeds, repeats_one_seed

CIDR = "10.96.0.0/27"  # so small that two drawn addresses are often the same
ADDRESSES = ("10.96.0.20", "10.96.0.21")
PORTS = (PORT_MIN, PORT_MIN + 1, PORT_MIN + 2)
IP_ADDRESSES = "ipaddresses.networking.k8s.io"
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

    def start(self):
        self.start_count += 1
        return Process(self, f"apiserver-{self.start_count}")

    def stored(self, prefix):
        return [each.value for each in self.etcd.store.range(prefix + b"/", prefix + b"0").kvs]

    def held(self):
        return Counter(number for service in self.stored(b"/registry/services/specs") for number in numbers_of(service))

    def held_addresses(self):
        return {number for number in self.held() if isinstance(number, str)}

    def recorded_addresses(self):
        return {each["metadata"]["name"] for each in self.stored(b"/registry/ipaddresses")}

    def execute(self, request):
        if isinstance(request, PutIf):
            value = orjson.loads(orjson.dumps(request.value, option=orjson.OPT_NON_STR_KEYS))
            request = PutIf(request.key, value, request.mod_revision)
        response = self.etcd.execute(request)
        assert [number for number, count in self.held().items() if count > 1] == []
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
        creation = create("services", "default", builders.service(choice("abc"), **spec))
        return choice((creation, patch("services", "default", name, {"spec": spec}), delete("services", "default", name)))

    def send(self):
        request = self.draw_request()
        note(f"{request.verb} {request.name} {request.obj and request.obj['spec']}")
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
        note(f"wait {seconds} s")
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
            note(f"delete the IPAddress {address}")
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

    @for_seeds(40)
    def run(seed):
        world = World(seed, reached)
        world.call(create("namespaces", "", builders.namespace("default")))
        for _ in range(8):
            world.race()
        world.check_free()
        assert world.recorded_addresses() == world.held_addresses()
        for _ in range(12):
            world.race()
            fault = world.rng.choice((world.crash, world.lose_responses, world.lose_responses, world.pause, world.pause))
            note(fault.__name__)
            fault(world.rng.choice(world.processes))
        if world.rng.random() < 0.5:
            world.delete_address()
        if world.rng.random() < 0.5:
            world.wait(LEAK_SECONDS)
            world.check_free()
        world.check_rest()

    run()
    assert reached == SITUATIONS or repeats_one_seed()
