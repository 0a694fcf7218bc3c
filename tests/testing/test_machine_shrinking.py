"""Once a machine has failed, it starts no cluster for steps that have passed before, and the user's code cannot tell."""

import re

import pytest
from hypothesis import HealthCheck, Phase, seed, settings
from hypothesis import strategies as st
from hypothesis.internal import branches
from hypothesis.stateful import Bundle, initialize, invariant, precondition, rule, run_state_machine_as_test

from kubesim.testing import ClusterMachine, healing_machine
from kubesim.testing.known_steps import KnownSteps

SHRINKING = settings(
    max_examples=200,
    stateful_step_count=3,
    deadline=None,
    database=None,
    phases=[Phase.generate, Phase.shrink, Phase.explain],
    report_multiple_bugs=True,
    suppress_health_check=list(HealthCheck),
)


class Adding(ClusterMachine):
    nodes = 1
    fault_kinds = ()
    changes_nodes = False

    def setup(self):
        self.numbers = []

    @rule(number=st.integers(1, 2))
    def add(self, number):
        self.numbers.append(number)

    def check_converged(self):
        assert sum(self.numbers) < 3


class ReadingState(Adding):
    @precondition(lambda self: self.numbers)
    @rule(number=st.runner().flatmap(lambda self: st.sampled_from(tuple(self.numbers))))
    def remove(self, number):
        self.numbers.remove(number)

    @invariant()
    def is_positive(self):
        assert all(self.numbers)


class Drawing(Adding):
    @rule(data=st.data())
    def add(self, data):
        self.numbers.append(data.draw(st.integers(1, 2)))


class Bundling(Adding):
    added = Bundle("added")

    @rule(number=added)
    def find(self, number):
        assert number in self.numbers

    @rule(target=added, number=st.integers(1, 2))
    def add(self, number):
        self.numbers.append(number)
        return number


class Initializing(Adding):
    @initialize(number=st.integers(1, 2))
    def begin(self, number):
        self.cluster.run_for(0)
        self.numbers.append(number)


class TearingDown(Adding):
    def teardown(self):
        if self._kubesim.drawn_options:
            assert all(self.numbers)
        super().teardown()


def shrink(machine):
    """Return the printed steps of the machine's one failure, and how many clusters were started."""
    starts = []

    class Counted(machine):
        def setup(self):
            starts.append(None)
            super().setup()

    with pytest.raises(AssertionError, match="< 3") as caught:
        run_state_machine_as_test(seed(1)(Counted), settings=SHRINKING)
    return caught.value.__notes__, len(starts)


@pytest.mark.slow
@pytest.mark.parametrize("machine", [Adding, ReadingState])
def test_the_same_failure_is_reported_with_far_fewer_clusters(machine, monkeypatch):
    steps, start_count = shrink(machine)
    monkeypatch.setattr(ClusterMachine, "_ClusterMachine__may_postpone_steps", lambda self: False)
    plain_steps, plain_start_count = shrink(machine)
    assert steps == plain_steps
    assert start_count < 0.7 * plain_start_count


@pytest.mark.slow
@pytest.mark.parametrize("machine", [Drawing, Bundling, Initializing, TearingDown])
def test_steps_that_cannot_be_postponed_are_shrunk_too(machine):
    steps, _ = shrink(machine)
    assert sum("state.add(" in each for each in steps) in (1, 2)


@pytest.mark.slow
def test_a_machine_gives_its_verdict_if_hypothesis_lacks_a_private_attribute(monkeypatch):
    checked = []

    class Correct(Adding):
        def check_converged(self):
            checked.append(self.numbers)

    monkeypatch.setattr(healing_machine, "STEP_STRATEGY_ATTRIBUTES", ("renamed",))
    run_state_machine_as_test(seed(1)(Correct), settings=settings(SHRINKING, max_examples=10))
    assert len(checked) == 10
    assert any(checked)
    steps, _ = shrink(Adding)
    assert sum("state.add(" in each for each in steps) == 2


@pytest.mark.slow
def test_needless_steps_are_dropped_before_any_is_changed():
    runs = []

    class Long(Adding):
        """Only its first long example fails, and any that has a part of the same steps, with the last one."""

        @rule(number=st.integers(0, 10**6))
        def add(self, number):
            self.numbers.append(number)

        def check_converged(self):
            if runs or len(set(self.numbers)) >= 8:
                runs.append(self.numbers)
                assert self.numbers[-1:] != runs[0][-1:] or not set(self.numbers) <= set(runs[0])

    with pytest.raises(AssertionError):
        run_state_machine_as_test(seed(1)(Long), settings=settings(SHRINKING, stateful_step_count=20, report_multiple_bugs=False))
    assert runs[0][-1:] in runs[:15]


@pytest.mark.slow
def test_the_explanation_of_a_failure_names_only_lines_of_the_user():
    class Branching(Adding):
        def check_converged(self):
            if sum(self.numbers) >= 3:
                self.cluster.waits()  # lines of kubesim that only the failing examples run
            super().check_converged()

    should_trace = branches.should_trace_lines
    notes, _ = shrink(Branching)
    assert set(re.findall(r"(\S+\.py):\d+", "\n".join(notes))) == {__file__}
    assert not re.search(r"and \d\d+ more", "\n".join(notes))
    assert branches.should_trace_lines is should_trace


def test_postponed_steps_run_in_order_before_a_new_one():
    passed = {}
    calls = []
    first = KnownSteps(passed)
    assert not first.try_postpone("add", {"number": 1}, calls.clear)
    first.note_pass()
    second = KnownSteps(passed)
    assert second.try_postpone("add", {"number": 1}, lambda: calls.append("step"))
    second.run_in_order(lambda: calls.append("invariant"))
    assert calls == []
    assert not second.try_postpone("add", {"number": 1}, calls.clear)
    assert calls == ["step", "invariant"]


def test_a_step_that_has_failed_is_never_postponed():
    passed = {}
    KnownSteps(passed).try_postpone("add", {}, print)
    assert not KnownSteps(passed).try_postpone("add", {}, print)
