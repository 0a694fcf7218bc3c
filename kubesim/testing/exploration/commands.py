"""Check that a controller still runs its commands in Pods (as with ``kubectl exec``) when ``explore`` injects faults.

The effect of a command is in no Kubernetes object, so comparing the objects of two runs would not show a lost one.

The rule is: a command that succeeds without faults has to succeed under faults too, after the same write of the scenario or a later one.
It may run more often, since no controller can rule that out if it crashes right after the command.

In a command, a generated word, such as a password, is replaced by the wildcard ``ANY_WORD``.
"""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from kubesim.api.secret_values import without_values
from kubesim.testing.exploration.exemptions.generated import GeneratedValues
from kubesim.testing.exploration.state import State
from kubesim.testing.search.report import Finding

ANY_WORD = "*"


class _Command(NamedTuple):
    """A command that has succeeded, with generated names and values normalized."""

    target: str  # namespace/pod/container
    words: tuple[str, ...]
    scenario_write_count: int  # how many writes the scenario had made before it
    step: int

    def __str__(self) -> str:
        return f"`{' '.join(self.words)}` in Pod {self.target}"

    def redacted(self, state: State) -> "_Command":
        """Return the command as a report shows it: without the values of the Secrets of ``state``, which is that of its run."""
        executable, *arguments = self.words
        return self._replace(words=(executable, *without_values(" ".join(arguments), state.objects.get("secrets", ())).split()))

    def matches(self, other: "_Command") -> bool:
        """Whether ``other`` ran in the same container with the same words. An ``ANY_WORD`` in this command matches any word."""
        same_shape = (self.target, len(self.words)) == (other.target, len(other.words))
        return same_shape and all(word in (ANY_WORD, each) for word, each in zip(self.words, other.words))

    def has_run_with(self, values: Sequence[str], commands: Sequence["_Command"]) -> bool:
        """Whether this command was run with each of ``values``: some matching command among ``commands`` contains the value."""
        return all(any(value in " ".join(ran.words) for ran in commands if self.matches(ran)) for value in values)

    def finding(self, oracle: str, summary: str) -> Finding:
        """Return a finding about this command. ``oracle`` names the check, and the symptom is the name of the executable."""
        executable = self.words[0].rpartition("/")[2]
        return Finding(oracle, summary, symptom=executable, places=[(f"Pod/{self.target}", " ".join(self.words))])


class ExpectedCommands:
    """The commands that succeed in the run without faults, ``reference``, and in all its ``variations`` with other seeds.

    A word that differs between these runs, such as a password, may be anything. But if it is a copy of a generated value in an object, it
    must be the value that the object has in the same run.
    """

    def __init__(self, reference: State, variations: Sequence[State], generated: GeneratedValues) -> None:
        self._reference = reference
        self._generated = generated
        self._commands = _succeeded(reference)
        # Keep only the commands that every variation has too, with wildcards for the words that differ.
        for variation in variations:
            others = _succeeded(variation)
            generalized = (_generalized(each, self._commands, others) for each in self._commands)
            self._commands = [*filter(None, generalized)]
        # By command, the generated fields whose value it contains in every run. It must contain that value under faults too.
        fields = generated.source_values(reference)
        self._copied_fields = {each: [*fields] for each in self._commands}
        for state in (reference, *variations):
            self._keep_copied_fields(state)

    def _keep_copied_fields(self, state: State) -> None:
        """For each command, keep only the generated fields whose value it contains in this run without faults."""
        values = self._generated.source_values(state)  # by field, which is an object's name and a path
        ran = _succeeded(state)
        for command, fields in self._copied_fields.items():
            fields[:] = [field for field in fields if values[field] and command.has_run_with(values[field], ran)]

    def lost(self, state: State, missed_steps: range) -> Iterator[tuple[Finding, bool]]:
        """Yield a finding for each expected command that the run of ``state`` lacks, and whether it follows the scenario's last write.

        Only then is the loss certain. Otherwise a later write may have made the command needless while the controller was recovering.
        ``missed_steps`` are the steps of the scenario during which the controller was down; their commands are not expected.
        """
        found = _succeeded(state)
        values = self._generated.source_values(state)
        for each in (command for command in self._commands if command.step not in missed_steps):
            if not any(each.matches(ran) and ran.scenario_write_count >= each.scenario_write_count for ran in found):
                problem = f"does not succeed in or after step {each.step + 1}"
            elif field := next((field for field in self._copied_fields[each] if not each.has_run_with(values[field], found)), None):
                object_name, path = field
                problem = f"does not get the value of {path} of {object_name}"
            else:
                continue
            shown = each.redacted(self._reference)
            summary = f"{shown} {problem}, as it does in the run without faults"
            follows_last_write = each.scenario_write_count == len(state.trace.scenario_writes)
            yield shown.finding("lost-command", summary), follows_last_write

    def extra(self, state: State) -> Iterator[Finding]:
        """Yield a warning for each command that runs only under faults. It may be proper recovery, which kubesim cannot tell."""
        for ran in _succeeded(state):
            if not any(each.matches(ran) for each in self._commands):
                shown = ran.redacted(state)
                yield shown.finding("extra-command", f"{shown} runs only under a fault; check that it does no harm")


def _succeeded(state: State) -> list[_Command]:
    """Return the distinct commands of a run that exited with code 0, except those that the user ignores."""
    commands = []
    for each in state.trace.commands:
        if not each.exit_code and each.text and not state.ignore.ignores_command(each.text):
            words = tuple(state.normalize(each.text).split())
            commands.append(_Command(state.normalize(each.target), words, each.scenario_write_count, each.step))
    return list(dict.fromkeys(commands))


def _generalized(command: _Command, own: Sequence[_Command], others: Sequence[_Command]) -> _Command | None:
    """Return ``command`` with ``ANY_WORD`` where the most similar command of another run differs, or None if that run has none.

    ``own`` are all commands of the run that has ``command``, and ``others`` those of the other run.
    """
    # The peers are the commands of the other run with the same container, moment in the scenario, and executable.
    place = command.target, command.scenario_write_count, command.words[0]
    peers = [each for each in others if (each.target, each.scenario_write_count, each.words[0]) == place]
    if any(map(command.matches, peers)):
        return command
    # A peer that both runs have is another command, and no variant of this one. Of the others, choose the one that needs the fewest
    # wildcards.
    merged = []
    for peer in peers:
        if len(peer.words) == len(command.words) and peer not in own:
            merged.append(tuple(word if word == other else ANY_WORD for word, other in zip(command.words, peer.words)))
    return command._replace(words=min(merged, key=lambda words: words.count(ANY_WORD))) if merged else None
