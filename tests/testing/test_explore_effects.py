"""What no end state shows: generated values that are replaced, commands in Pods, and the reasons why two runs differ."""

import gc
import itertools
import random
import secrets
import time

import pytest

from kubesim.testing import explore
from tests.testing.controllers.kit import delete, ensure, for_site, make, set_status, site, story, violation

LETTERS = str.maketrans("0123456789", "ghijklmnop")  # so that no random string looks like a time
LOST_FLAGS = "lost-command/Pod/default/mq-0/main/mqctl-enable-flags"
# The official client leaves the socket of an exec to the garbage collector.
pytestmark = [pytest.mark.slow, pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning", "ignore::ResourceWarning")]


@pytest.fixture(scope="module", autouse=True)
def _collect_sockets():
    yield
    gc.collect()


def passwords(is_replaced):
    class Reconciler:
        has_written = False

        def reconcile(self, client, namespace, name):
            if obj := client.get("Site", name):
                data = {"password": f"{random.Random(client.now).getrandbits(64):016x}".translate(LETTERS)}
                if is_replaced and not self.has_written and client.get("Secret", "blog"):
                    client.patch("Secret", "blog", {"stringData": data})
                ensure(client, make("Secret", "blog", obj, stringData=data))
                self.has_written = True

    return Reconciler


@pytest.mark.parametrize("steps", [[site()], [site(), delete]], ids=["kept", "deleted-in-the-end"])
def test_a_password_may_differ_between_runs_but_not_change_within_one(steps):
    found = violation(story(passwords(True), *steps), faults="crash-after", budget=0)  # one crash, so only two values
    assert found.name == "replaced/Secret/default/blog/data.password"
    assert explore(story(passwords(False), *steps), faults="crash-after", budget=0).runs
    assert explore(story(passwords(True), *steps), faults="crash-after", budget=0, ignore="Secret:data").runs


def differs(value):
    return violation(story(for_site(lambda client, obj: "status" not in obj and set_status(client, obj, value=value())))).name


def test_a_difference_without_faults_names_its_likely_cause():
    orders, numbers = itertools.permutations(["mq-0", "mq-1", "mq-2"]), itertools.count()
    assert differs(lambda: ",".join(next(orders))) == "determinism/order"
    assert differs(lambda: next(numbers)) == "determinism/leftover"
    assert differs(lambda: str(time.time_ns())) == "determinism/clock"
    assert differs(lambda: secrets.token_hex(16).translate(LETTERS)) == "determinism/random"


def with_commands(work):
    """A scenario whose spawned function calls ``work(run, created)`` once for each start."""
    client = pytest.importorskip("kubernetes.client")
    from kubernetes import config, stream

    def main():
        config.load_kube_config()

        def run(command):
            with client.ApiClient() as api:
                execute = client.CoreV1Api(api).connect_get_namespaced_pod_exec
                session = stream.stream(execute, "mq-0", "default", command=command.split(), stdout=True, _preload_content=False)
                session.run_forever()
                return session.returncode

        def created(**data):
            try:
                return client.CoreV1Api().create_namespaced_config_map("default", {"metadata": {"name": "mq-conf"}, "data": data})
            except client.ApiException as error:
                if error.status != 409:
                    raise

        work(run, created)

    def scenario(cluster):
        cluster.apply(make("Pod", "mq-0", spec={"containers": [{"name": "main", "image": "mq:1"}]}))
        cluster.run_until("Pod mq-0 Running")
        cluster.on_exec("mqctl", "")
        cluster.spawn(main)
        cluster.run_until_converged()

    return scenario


def test_a_command_that_a_crash_loses_is_a_violation():
    scenario = with_commands(lambda run, created: created() and run("mqctl enable-flags"))
    found = violation(scenario)
    assert found.name == LOST_FLAGS and "`mqctl enable-flags` in Pod default/mq-0/main" in found.summary
    assert explore(scenario, ignore="Exec/mqctl *", budget=0).runs


def test_commands_get_faults_and_may_run_twice_with_other_random_words():
    def work(run, created):
        if not created():
            run("mqctl recover")
        assert run(f"mqctl add-user bob {random.getrandbits(64):x}") == 0

    covered = explore(with_commands(work), budget=0)
    assert (covered.execs, covered.unreached) == (1, 0) and list(covered.warnings) == ["extra-command/mqctl"]
    assert explore(with_commands(work), faults="*:exec", budget=0).runs == 4


def test_a_command_that_is_not_retried_is_a_violation():
    def work(run, created):
        created()
        try:
            run("mqctl enable-flags")
        except Exception:
            return

    assert violation(with_commands(work)).name == LOST_FLAGS


def test_retrying_a_program_that_the_container_lacks_is_refused():
    found = violation(with_commands(lambda run, created: created() and all(run("pgctl init") for _ in range(3))))
    assert (found.name, found.faults) == ("failing/exec-pgctl", ()) and "on_exec" in found.summary


def test_a_lost_command_does_not_show_the_value_of_a_secret():
    commands = with_commands(lambda run, created: created() and run("mqctl add-user bob --password=correct-horse"))

    def scenario(cluster):
        cluster.apply(make("Secret", "bob", stringData={"password": "correct-horse"}))
        commands(cluster)

    found = violation(scenario, faults="crash-after")
    assert "`mqctl add-user bob --password=<secret>`" in found.summary
    assert "horse" not in f"{found}{found.as_dict()}"


def test_a_command_must_get_the_password_that_is_stored():
    def work(run, created, reads_back=False):
        from kubernetes.client import CoreV1Api

        password = f"{random.getrandbits(64):016x}".translate(LETTERS)
        if not created(password=password) and reads_back:
            password = CoreV1Api().read_namespaced_config_map("mq-conf", "default").data["password"]
        run(f"mqctl add-user bob '{password}'")

    found = violation(with_commands(work), faults="crash-after")
    assert found.oracle == "lost-command" and "data.password of ConfigMap default/mq-conf" in found.summary
    assert explore(with_commands(lambda run, created: work(run, created, reads_back=True)), faults="crash-after", budget=0).runs


def test_an_operator_that_writes_nothing_can_be_accepted_as_idle():
    kopf = pytest.importorskip("kopf")

    def scenario(cluster):
        cluster.add_operator(lambda: kopf.on.event("configmaps")(lambda **_: None))
        cluster.apply(make("ConfigMap", "a"))
        cluster.run_until_converged()

    assert explore(scenario, accept="idle", max_runs=1, budget=0).accepted == {"idle": 1}
