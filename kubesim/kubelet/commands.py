"""Runs a container's command, exec probe or hook in the shell. That one run gives its output, its writes, its time and its exit code.

The shell knows nothing of images, and what it does not know decides nothing. Where a command needs a program, a file, a variable or
syntax that the shell lacks, the run stops, and the container goes on as its model says.
"""

import posixpath
import re
from collections.abc import Mapping, Sequence
from typing import NamedTuple, NoReturn

from kubesim.kubelet.container_config import expand
from kubesim.kubelet.shell.interpreter import BUILT_INS, SHELLS, Shell, program_name
from kubesim.kubelet.shell.programs import FOR_EVER_NS, NOT_FOUND, PROGRAMS, UNKNOWN, CommandResult, CommandRun, Files, failure
from kubesim.types import Object

WORK_BYTES_MAX = 4 << 20  # of variables and output together, since a short script can double them again and again
PROGRAM_WORK_BYTES = 1024  # what starting a program counts towards that
NOT_EXECUTABLE = 126  # an exit status
PASSING_TEXT_ON = frozenset((":", "date", "echo", "export", "true"))  # these succeed whatever their arguments are
NETWORK_TOOLS = frozenset(("curl", "dig", "nc", "nslookup", "ping", "wget"))
# Ordinary steps of a script, which the shell lacks.
UTILITIES = frozenset((".", "awk", "chmod", "cp", "diff", "eval", "kill", "mv", "printf", "sed", "source", "stat"))
INTERPRETERS = frozenset(("node", "perl", "python", "python3", "ruby"))  # with -c or -e, they run a script of the manifest
# ``args`` without ``command`` go to the image's entrypoint, as in ``dbt test``. Only these words are taken for programs there.
PROGRAMS_IN_ARGS = frozenset((*SHELLS, *NETWORK_TOOLS, "echo", "false", "sleep", "tail", "true"))
_UNKNOWN_ARGUMENT = re.compile(rf"{UNKNOWN}|\$\(")
_SPECIAL_PATH = re.compile(r"[*?[{~]|/\.\.\w")  # wildcards, and the links in a ConfigMap's volume
_SPECIAL_GREP = re.compile(r"^-[Eiqv]*[^Eiqv]|[\\|+?({]")  # other options, and what differs between dialects of regular expressions


class CommandExit(NamedTuple):
    """A command exits with ``code`` after ``after_ns``."""

    after_ns: int
    code: int


class _Stop(Exception):
    """The command is not followed any further. The argument is the ``guessed_word``."""


class Follower(Shell):
    """A shell that stops where a real container could do something else. ``is_main`` is False for a probe or a hook."""

    is_alone = False  # no program of the image runs in the container, so none can have written a file that a probe looks for

    def __init__(self, files: Files, started_ns: int, is_main: bool) -> None:
        super().__init__(files, started_ns)
        self._started_ns = started_ns
        self._is_main = is_main
        self._output: list[tuple[int, bytes]] = []
        self._statement_ns = 0  # when the running statement began
        self._paths: list[str] = []  # those that the running program has looked at
        self._waits_for_input = is_main and (files.container.get("stdin") or files.container.get("tty"))
        self._work_bytes = 0
        self._depends_on_pod = False

    def follow(self, words: Sequence[str]) -> CommandRun:
        """Run a command whose ``$(NAME)`` references are not expanded yet."""
        self._depends_on_pod = any("$(" in word for word in words)
        code, guessed_word = None, ""
        try:
            code = self._deliver(self.run([self._count(expand(word, self.variables)) for word in words])).code
        except _Stop as stop:
            guessed_word = stop.args[0].replace(UNKNOWN, "")
        if self._is_main and program_name(words) not in PROGRAMS_IN_ARGS and not self.files.container.get("command"):
            code, guessed_word = None, ""
        after_ns = self.now_ns - self._started_ns
        if after_ns >= FOR_EVER_NS:  # the rest is never reached
            code, guessed_word = 0, ""
        return CommandRun(after_ns, code, guessed_word, self._output, self._depends_on_pod)

    def path(self, text: str) -> str:
        """Resolve an argument to an absolute path, and note it."""
        path = super().path(text)
        if UNKNOWN in path or _SPECIAL_PATH.search(path):
            raise _Stop(text or path)
        self._depends_on_pod |= path not in ("/dev/null", "/dev/stdout", "/dev/stderr")
        self._paths.append(path)
        return path

    def _count(self, text: str, extra_bytes: int = 0) -> str:
        self._work_bytes += len(text) + extra_bytes
        if self._work_bytes > WORK_BYTES_MAX:
            raise _Stop("sh")
        return text

    def _variable(self, name: str, default: str) -> str:
        self._depends_on_pod |= name != "?"
        if name == "?" or name in self.variables:
            return self._count(super()._variable(name, default))
        if "u" in self.options and not default:
            raise _Stop(f"${name}")
        return UNKNOWN + default  # the image may set it

    def _run_program(self, name: str, arguments: list[str], stdin: bytes) -> CommandResult:
        if "/" in name and _is_mounted(posixpath.join(self.directory, name), self.files.container):
            return self._run_mounted_file(name, stdin)
        if name not in PROGRAMS:
            is_part_of_script = _is_guess([name, *arguments])
            raise _Stop(name if self.has_more_statements or (self._is_main and is_part_of_script) else "")
        if name not in PASSING_TEXT_ON and any(map(_UNKNOWN_ARGUMENT.search, arguments)):
            raise _Stop(name)
        if name == "grep" and any(map(_SPECIAL_GREP.search, arguments)):
            raise _Stop(name)
        if name == "[" and arguments[-1:] != ["]"]:
            raise _Stop(name)
        if name == "cat" and not (arguments or stdin) and self._waits_for_input:
            self.now_ns += FOR_EVER_NS
        self._depends_on_pod |= name in ("date", "hostname", "printenv")
        self._paths = []
        result = super()._run_program(name, arguments, stdin)
        self._count(name, PROGRAM_WORK_BYTES + len(result.stdout))
        if result.code and name == "date":  # the image's has more options
            return CommandResult(f"{UNKNOWN}\n".encode())
        if result.code and not self._is_real_failure(name, result):
            raise _Stop(name if self._is_main or self.is_alone or self.has_more_statements else "")
        return result

    def _run_mounted_file(self, name: str, stdin: bytes) -> CommandResult:
        """Run a file of a volume with the interpreter of its first line."""
        path = self.path(name)
        content = self.files.all().get(path)
        if content is None and self.files.is_known(path):
            return failure(f"sh: {name}: not found", NOT_FOUND)
        if content is not None and not self.files.may_execute(path):
            return failure(f"sh: {name}: Permission denied", NOT_EXECUTABLE)
        if content is None or not content.startswith(b"#!"):
            raise _Stop(name if content or self.has_more_statements else "")
        interpreter = content[2:].partition(b"\n")[0].decode("utf-8", "replace")
        return self.run([*interpreter.split(), name], stdin)

    def _is_real_failure(self, name: str, result: CommandResult) -> bool:
        """Whether a program would fail in any image, and not because the shell lacks an option or a file."""
        if self._paths:
            return all(map(self.files.is_known, self._paths))
        return name in ("exit", "false", "test", "[") and not result.stderr

    def _run_shell(self, arguments: list[str], stdin: bytes) -> CommandResult:
        result = super()._run_shell(arguments, stdin)
        if self.wants_session and self._waits_for_input:
            self.now_ns += FOR_EVER_NS
        return result

    def _run_built_in(self, name: str, arguments: list[str], stdin: bytes) -> CommandResult:
        if name not in ("env", "exec"):  # the others ask for the image's programs, or would have to interrupt one
            raise _Stop(name)
        return super()._run_built_in(name, arguments, stdin)

    def _unsupported(self, word: str) -> NoReturn:
        raise _Stop(word)

    def _fail(self, text: str, code: int) -> NoReturn:
        raise _Stop(text.partition(":")[0])

    def _deliver(self, result: CommandResult) -> CommandResult:
        if data := (result.stdout + result.stderr).replace(UNKNOWN.encode(), b""):
            self._output.append((self._statement_ns, data))
        self._statement_ns = self.now_ns - self._started_ns
        return CommandResult(code=result.code)


class _NoPod:
    """The ``Files`` of a container of which only the spec is known. Writes succeed, and nothing can be read."""

    def __init__(self, container: Object) -> None:
        self.container = container
        self.pod: Object = {}
        self.variables = {"HOSTNAME": UNKNOWN}

    def all(self) -> Mapping[str, bytes]:
        return {"/dev/null": b""}

    def directories(self, files: Mapping[str, bytes]) -> set[str]:
        return set()

    def write(self, path: str, data: bytes | None, appends: bool = False) -> str:
        return ""

    def is_known(self, path: str) -> bool:
        return False

    def may_execute(self, path: str) -> bool:
        return True


def _is_guess(words: Sequence[str]) -> bool:
    """Whether the outcome of an image's program depends on the manifest or the cluster."""
    name = program_name(words)
    return name in NETWORK_TOOLS or name in UTILITIES or (name in INTERPRETERS and "".join(words[1:2]) in ("-c", "-e"))


def _is_mounted(path: str, container: Object) -> bool:
    return any(path.startswith(mount["mountPath"]) for mount in container.get("volumeMounts") or ())


def run_without_pod(words: Sequence[str], container: Object, is_main: bool = True) -> CommandRun | None:
    """Return the run that all Pods of a template share, unless it ``depends_on_pod``. None if the program is the image's own."""
    name = program_name(words)
    is_in_shell = name in PROGRAMS or name in SHELLS or name in BUILT_INS
    if is_in_shell or _is_guess(words) or _is_mounted(name, container):
        return Follower(_NoPod(container), 0, is_main).follow(words)
    return None


def predict_exit(words: Sequence[str], container: Object | None = None) -> CommandExit | None:
    """Return when and with which code a command exits, if that is the same in every Pod and image.

    >>> predict_exit(["sh", "-c", "echo start; sleep 2 && exit 3"]), predict_exit(["nginx"])
    (CommandExit(after_ns=2000000000, code=3), None)
    """
    run = run_without_pod(words, container or {"command": words})
    return None if run is None or run.code is None else CommandExit(run.after_ns, run.code)
