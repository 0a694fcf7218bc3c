"""Runs the command, the exec probes and the hooks of a container in its Pod. ``commands.py`` has the shell that follows them.

A command runs once, when it starts, and sees the files as they are then. Its writes take effect at their times.
"""

from typing import TYPE_CHECKING

from kubesim.api.meta import PLACEHOLDER_ANNOTATION, annotations_of
from kubesim.api.problems import SCRIPT_NOT_FOLLOWED, Problem
from kubesim.kernel.loop import PRIORITY_BACKGROUND
from kubesim.kubelet.facts import INIT, Command
from kubesim.kubelet.pod_state import REPROBE, RUNNING, Container
from kubesim.kubelet.shell.environment import FileKey
from kubesim.kubelet.shell.files import ContainerFiles
from kubesim.kubelet.shell.programs import UNKNOWN, CommandRun
from kubesim.kubelet.worker import output
from kubesim.kubelet.worker.context import PodContext

if TYPE_CHECKING:
    from kubesim.kubelet.commands import Follower

DECIDING_SETTINGS = frozenset(("crash-loop", "exit-code", "run-for"))  # with one of these, the user has said how a container ends


class _ScriptFiles(ContainerFiles):
    """A container's files for a script, which runs ahead of the cluster's clock. ``writes`` has the time, key and data of each write."""

    shell: "Follower"
    writes: list[tuple[int, FileKey, bytes | None]]

    def _put(self, key: FileKey, data: bytes | None) -> bool:
        if data and UNKNOWN.encode() in data:
            self.known_areas = ()
        self.writes.append((self.shell.now_ns, key, data))
        return True

    def _written_files(self) -> dict[FileKey, bytes | None]:
        return super()._written_files() | {key: data for _, key, data in self.writes}


def run_quietly(worker: PodContext, container: Container, command: Command) -> CommandRun:
    """Run one of the commands of a container that has started."""
    if command.run.depends_on_pod and not _uses_stand_ins(worker, container):
        return _run_in_pod(worker, container, command)
    return command.run


def run_command(worker: PodContext, container: Container, command: Command) -> CommandRun:
    """Like ``run_quietly``, but warn if the command's end is a guess."""
    run = run_quietly(worker, container, command)
    parsed = container.parsed
    if run.guessed_word and DECIDING_SETTINGS.isdisjoint(worker.behaviour.of(parsed.name).explicit_settings):
        word = run.guessed_word[:40]
        text = f'container "{parsed.name}": a script is not followed from `{word}` on, so a failure after that would not show'
        problem = Problem(f"Pod {worker.namespace}/{worker.name}", text, code=SCRIPT_NOT_FOLLOWED, subject=parsed.name)
        worker.node.kubelets.warn_once((problem.code, *command.words), problem)  # all Pods that run this script share the warning
    return run


def _uses_stand_ins(worker: PodContext, container: Container) -> bool:
    """Whether a ConfigMap or Secret only stands in for one that a dump lacks."""
    for ref in (*container.parsed.env_refs, *worker.state.parsed.volume_refs):
        found = worker.node.kubelets.objects.peek(ref.resource, worker.namespace, ref.name)
        if found is not None and PLACEHOLDER_ANNOTATION in annotations_of(found):
            return True
    return False


def _run_in_pod(worker: PodContext, container: Container, command: Command) -> CommandRun:
    kubelets, spec = worker.node.kubelets, container.parsed.spec
    now_ns = kubelets.kernel.now_ns
    from kubesim.kubelet.commands import Follower  # most Pods run no script

    is_main = command is container.parsed.command
    variables = output.variables_of(worker, spec, output.latest_run(worker, container))
    pod = output.with_addresses(worker, worker.pod)
    files = _ScriptFiles(pod, spec, variables, kubelets.objects, kubelets.written, container.container_id)
    files.writes = []
    files.known_areas = _known_areas(worker, container, is_main)
    files.shell = Follower(files, container.started_ns if is_main else now_ns, is_main)
    files.shell.is_alone = container.container_id in files.known_areas
    run = files.shell.follow(command.words)
    for time_ns, key, data in files.writes:
        if time_ns <= now_ns:
            _store(worker, key, data)
        else:
            kubelets.kernel.at(time_ns, _write_later, worker, container, container.attempt, key, data, priority=PRIORITY_BACKGROUND)
    return run


def _known_areas(worker: PodContext, container: Container, is_main: bool) -> set[str]:
    """Return the ``known_areas`` of a container: those in which no program of an image, and no other script, may be at work."""
    areas = {container.container_id}
    if worker.empty_dirs is None:  # no annotation and no caller writes to them
        areas.update(worker.state.parsed.empty_dirs)
    for other in worker.state.containers:
        if other is container and is_main:
            continue
        if container.parsed.kind == INIT and not other.attempt:  # it starts after this one has ended
            continue
        is_followed = other.command_run is not None and other.command_run.code is not None and not other.parsed.has_post_start
        if not is_followed or (is_main and other.status == RUNNING):
            areas.discard(other.container_id)
            areas -= {mount["name"] for mount in other.parsed.spec.get("volumeMounts") or () if not mount.get("readOnly")}
    return areas


def _store(worker: PodContext, key: FileKey, data: bytes | None) -> None:
    worker.node.kubelets.written.put(key, data and data.replace(UNKNOWN.encode(), b""))


def _write_later(worker: PodContext, container: Container, attempt: int, key: FileKey, data: bytes | None) -> None:
    if worker.node.alive and container.attempt == attempt and container.status == RUNNING:
        _store(worker, key, data)
        worker.handle((REPROBE,))
