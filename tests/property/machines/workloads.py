"""Correct machines without a program: their rules only apply what the public strategies draw."""

from hypothesis import strategies as st
from hypothesis.stateful import rule

from kubesim.testing import builders, strategies
from tests.property.controllers.write_checks import CheckedMachine


class Deployments(CheckedMachine):
    @rule(deployment=strategies.deployments())
    def apply(self, deployment):
        self.cluster.apply(deployment)


class Rollouts(CheckedMachine):
    """Edits follow each other so closely that they meet unfinished rollouts."""

    @rule(history=strategies.histories(node_count=3, steps_max=4))
    def play(self, history):
        for step in history:
            strategies.play(self.cluster, step)

    @rule(replicas=st.integers(1, 4), image=st.sampled_from(strategies.IMAGES), strategy=strategies.rollouts(), pause=st.integers(0, 60))
    def edit(self, replicas, image, strategy, pause):
        self.cluster.apply(builders.deployment("web", replicas, image=image, strategy=strategy))
        self.cluster.run_for(f"{pause}ms")


class Workloads(CheckedMachine):
    @rule(workload=strategies.replica_sets() | strategies.replication_controllers() | strategies.stateful_sets() | strategies.daemon_sets())
    def serve(self, workload):
        self.cluster.apply(workload)

    @rule(workload=strategies.jobs() | strategies.cron_jobs())
    def compute(self, workload):
        self.cluster.apply(workload)


class Constraints(CheckedMachine):
    @rule(obj=strategies.pods(constraints=True) | strategies.workloads(constraints=True))
    def apply(self, obj):
        self.cluster.apply(obj)

    @rule(node=strategies.nodes())
    def join(self, node):
        names = [each["metadata"]["name"] for each in self.cluster.list("Node")]
        if node["metadata"]["name"] not in names:
            self.cluster.add_nodes([node])


class Applications(CheckedMachine):
    @rule(objects=strategies.applications())
    def apply(self, objects):
        self.cluster.apply(objects)

    @rule(fault=st.runner().flatmap(lambda self: strategies.faults(self.cluster)))
    def inject_without_running(self, fault):
        self.cluster.inject(**fault)


class Lifecycles(CheckedMachine):
    @rule(steps=strategies.lifecycles(steps_max=6))
    def play(self, steps):
        for step in steps:
            strategies.play(self.cluster, step)


class LocalApiservers(Applications):
    control_planes = 3
    cluster_options = {"local_apiserver": True}  # noqa: RUF012
