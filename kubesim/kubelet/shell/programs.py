"""The programs of the shell: enough to inspect files and the environment, write a file, and run ``kubectl cp``.

Each program is a function of the shell session, its arguments and its standard input. It works on the container's simulated files and does
no real I/O.
"""

import io
import posixpath
import re
from collections.abc import Callable, Mapping, Sequence
from datetime import UTC, datetime
from pathlib import PurePosixPath
from typing import NamedTuple, Protocol

from kubesim.api.go.go_regexp import BadPattern, compile_pattern
from kubesim.kernel.time import DAY, DURATION_NS_MAX, SECOND, parse_duration
from kubesim.types import Object

UNKNOWN = "\uffff"  # stands for text that comes from the image
FAILED, USAGE_ERROR, NOT_FOUND = 1, 2, 127  # exit statuses; USAGE_ERROR is for invalid arguments or syntax
DEFAULT_LINE_COUNT = 10  # for head and tail
FOR_EVER_NS = 3650 * DAY  # a run time of at least this long is treated as infinite
WRITTEN_BYTES_MAX = 64 << 20
_SECONDS = re.compile(r"\d+(\.\d+)?[smhd]?", re.ASCII)
_DATE_LAYOUTS = {"": "%a %b %e %T UTC %Y", "-Iseconds": "%FT%T+00:00"}
_OPTION_LETTERS = {"errexit": "e", "nounset": "u"}
_ESCAPES = {"n": "\n", "t": "\t", "\\": "\\"}  # of ``echo -e``


class CommandRun(NamedTuple):
    """What a command does. Its times count from its start.

    Attributes:
        after_ns: When it exits, or how far it was followed.
        code: Its exit code; None if it was not followed to its end.
        guessed_word: The word at which it was not followed further, unless that is only the start of the image's own program.
        output: The time and the bytes of each thing that it prints.
        depends_on_pod: Whether it has looked at anything that can differ between the Pods of a template.
    """

    after_ns: int
    code: int | None
    guessed_word: str = ""
    output: Sequence[tuple[int, bytes]] = ()
    depends_on_pod: bool = False


class CommandResult(NamedTuple):
    """The output and exit status of a command."""

    stdout: bytes = b""
    stderr: bytes = b""
    code: int = 0


def failure(text: str, code: int = FAILED) -> CommandResult:
    """Return the result of a command that failed with the error message ``text``."""
    return CommandResult(b"", f"{text}\n".encode(), code)


class Files(Protocol):
    """What a shell sees of its container. ``files.py:ContainerFiles`` derives it from a Pod."""

    pod: Object
    container: Object
    variables: dict[str, str]

    def all(self) -> Mapping[str, bytes]:
        """Return the content of every file, by absolute path."""

    def directories(self, files: Mapping[str, bytes]) -> set[str]:
        """Return the path of every directory, given the result of ``all``."""

    def write(self, path: str, data: bytes | None, appends: bool = False) -> str:
        """Write a file, or remove it with None. Returns an error message, or ""."""

    def is_known(self, path: str) -> bool:
        """Whether a real container would have the same at this path, or lack it too."""

    def may_execute(self, path: str) -> bool:
        """Whether a file may have a mode that lets it run."""


class Session:
    """Shell state between commands: working directory, variables and the last exit status."""

    def __init__(self, files: Files, now_ns: int) -> None:
        self.files = files
        self.variables = dict(files.variables)
        self.directory = files.container.get("workingDir") or "/"
        self.now_ns = now_ns  # the shell's own clock, which only ``sleep`` advances
        self.options: set[str] = set()  # those that ``set`` has turned on, by their letters if they have one
        self.code = 0
        self.has_ended = False  # the shell has exited

    def path(self, text: str) -> str:
        """Resolve an argument to an absolute path."""
        return posixpath.normpath(posixpath.join(self.directory, text)).replace("//", "/")

    def create(self, path: str, data: bytes = b"", appends: bool = False) -> str:
        """Write a file, unless its directory is known to be missing. Returns an error message, or ""."""
        parent = posixpath.dirname(path.removesuffix("/."))
        if self.files.is_known(parent) and parent not in self.files.directories(self.files.all()):
            return "No such file or directory"
        return self.files.write(path, data, appends)


Program = Callable[[Session, list[str], bytes], CommandResult]


def _success(text: str) -> CommandResult:
    return CommandResult(text.encode())


def _echo(session: Session, arguments: list[str], stdin: bytes) -> CommandResult:
    options = ""
    while arguments and re.fullmatch("-[ne]+", arguments[0]):
        options += arguments.pop(0)
    text = " ".join(arguments)
    if "e" in options:
        text = re.sub(r"\\(.)", lambda match: _ESCAPES.get(match[1], match[0]), text)
    return _success(text if "n" in options else f"{text}\n")


def _sleep(session: Session, arguments: list[str], stdin: bytes) -> CommandResult:
    text = " ".join(arguments)
    if text not in ("inf", "infinity") and not _SECONDS.fullmatch(text):
        return failure(f"sleep: invalid number '{text}'")
    try:
        session.now_ns += min(parse_duration(f"{text}s" if text[-1].isdigit() else text), FOR_EVER_NS)
    except ValueError:  # infinite, or beyond 292 years
        session.now_ns += FOR_EVER_NS
    return CommandResult()


def _set(session: Session, arguments: list[str], stdin: bytes) -> CommandResult:
    """Turn options on with "-" and off with "+". The word after an ``o`` names one."""
    words = iter(arguments)
    for word in words:
        if not re.fullmatch("[-+][a-zA-Z]+", word):
            continue
        options = set(word[1:])
        if "o" in options:
            name = next(words, "")
            options.add(_OPTION_LETTERS.get(name, name))
        session.options = session.options | options if word[0] == "-" else session.options - options
    return CommandResult()


def _date(session: Session, arguments: list[str], stdin: bytes) -> CommandResult:
    text = " ".join(word for word in arguments if word not in ("-u", "--utc"))
    layout = text[1:] if text[:1] == "+" else _DATE_LAYOUTS.get(text)
    if layout is None:
        return failure("date: a shell of kubesim knows +FORMAT, -Iseconds and -u")
    seconds, nanoseconds = divmod(min(session.now_ns, DURATION_NS_MAX), SECOND)
    own = {"%s": str(seconds), "%N": f"{nanoseconds:09}"}  # strftime's %s depends on the host's time zone, and it has no %N
    now = datetime.fromtimestamp(seconds, UTC)
    return _success(re.sub("%[a-zA-Z%]", lambda match: own.get(match[0]) or now.strftime(match[0]), layout) + "\n")


def _split_options(arguments: list[str]) -> tuple[str, list[str]]:
    """Return the letters of all options as one string, and the other arguments."""
    options = [each for each in arguments if each[:1] == "-" and len(each) > 1]
    return "".join(each[1:] for each in options), [each for each in arguments if each not in options]


def _cat(session: Session, arguments: list[str], stdin: bytes) -> CommandResult:
    files = session.files.all()
    parts, errors = [], []
    for name in _split_options(arguments)[1] or ["-"]:
        data = stdin if name == "-" else files.get(session.path(name))
        if data is None:
            errors.append(f"cat: can't open '{name}': No such file or directory\n")
        else:
            parts.append(data)
    if sum(map(len, parts)) > WRITTEN_BYTES_MAX:
        return failure("cat: write error: No space left on device")
    return CommandResult(b"".join(parts), "".join(errors).encode(), FAILED if errors else 0)


def _ls(session: Session, arguments: list[str], stdin: bytes) -> CommandResult:
    options, names = _split_options(arguments)
    files = session.files.all()
    lines, errors = [], []
    directories = session.files.directories(files)
    for name in names or ["."]:
        path = session.path(name)
        if path in files or ("d" in options and path in directories):
            found = {name: path}
        elif path in directories:
            found = {posixpath.basename(each): each for each in (*files, *directories) if each != "/" and posixpath.dirname(each) == path}
            lines += [f"{name}:"] if len(names) > 1 else []
        else:
            errors.append(f"ls: {name}: No such file or directory\n")
            continue
        for display_name, each in sorted(found.items()):
            if not display_name.startswith(".") or "a" in options or "A" in options:
                kind = "-rw-r--r--" if each in files else "drwxr-xr-x"
                lines.append(
                    f"{kind}    1 root     root     {len(files.get(each, b'')):9} {display_name}" if "l" in options else display_name
                )
    return CommandResult("".join(f"{line}\n" for line in lines).encode(), "".join(errors).encode(), FAILED if errors else 0)


def _cd(session: Session, arguments: list[str], stdin: bytes) -> CommandResult:
    path = session.path(arguments[0]) if arguments else "/root"
    if path not in session.files.directories(session.files.all()):
        return failure(f"sh: cd: can't cd to {arguments[0]}: No such file or directory", USAGE_ERROR)
    session.directory = path
    return CommandResult()


def _exit(session: Session, arguments: list[str], stdin: bytes) -> CommandResult:
    session.has_ended = True
    status = " ".join(arguments) or str(session.code)
    return (
        CommandResult(code=int(status) & 255)
        if re.fullmatch("[0-9]{1,18}", status)
        else failure(f"sh: exit: Illegal number: {status}", USAGE_ERROR)
    )


def _export(session: Session, arguments: list[str], stdin: bytes) -> CommandResult:
    session.variables |= {name: value for name, _, value in (each.partition("=") for each in arguments if "=" in each)}
    return CommandResult()


def _printenv(session: Session, arguments: list[str], stdin: bytes) -> CommandResult:
    if arguments:
        values = [session.variables[name] for name in arguments if name in session.variables]
        return CommandResult("".join(f"{value}\n" for value in values).encode(), code=int(len(values) < len(arguments)))
    return _success("".join(f"{name}={value}\n" for name, value in session.variables.items()))


def _test(session: Session, arguments: list[str], stdin: bytes) -> CommandResult:
    words = arguments[:-1] if arguments[-1:] == ["]"] else arguments
    if len(words) == 3 and words[1] in ("=", "==", "!="):
        left, operator, right = words
        is_true = left != right if operator == "!=" else left == right
        return CommandResult(code=int(not is_true))
    if len(words) == 2 and words[0] in ("-n", "-z"):
        return CommandResult(code=int(bool(words[1]) == (words[0] == "-z")))
    if len(words) == 2 and words[0] in ("-d", "-e", "-f", "-s"):
        files, path = session.files.all(), session.path(words[1])
        is_directory = path in session.files.directories(files)
        results = {"-d": is_directory, "-e": is_directory or path in files, "-f": path in files, "-s": bool(files.get(path))}
        return CommandResult(code=int(not results[words[0]]))
    if len(words) == 2 and {"=", "==", "!="} & set(words):  # an unquoted variable was empty
        return CommandResult(code=USAGE_ERROR)
    if len(words) > 1:
        return failure("test: a shell of kubesim knows =, !=, -d, -e, -f, -n, -s and -z", USAGE_ERROR)
    return CommandResult(code=int(not any(words)))  # ``test STRING`` is true for a non-empty string


def _head_or_tail(name: str) -> Program:
    def program(session: Session, arguments: list[str], stdin: bytes) -> CommandResult:
        count, rest = DEFAULT_LINE_COUNT, list(arguments)
        if rest[:1] == ["-n"] and len(rest) > 1:
            digits = rest[1].lstrip("-+")
            count = int(digits) if digits.isdecimal() else DEFAULT_LINE_COUNT
            rest = rest[2:]
        elif rest and rest[0].lstrip("-n").isdecimal() and rest[0][0] == "-":  # -5 or -n5
            count, rest = int(rest[0].lstrip("-n")), rest[1:]
        input_result = _cat(session, rest, stdin)
        letters = _split_options(arguments)[0]
        if "F" in letters or ("f" in letters and not input_result.code):  # a usual way to keep a container up
            session.now_ns += FOR_EVER_NS
            input_result = input_result._replace(code=0)
        lines = input_result.stdout.splitlines(keepends=True)
        return input_result._replace(stdout=b"".join(lines[:count] if name == "head" else lines[max(len(lines) - count, 0) :]))

    return program


def _grep(session: Session, arguments: list[str], stdin: bytes) -> CommandResult:
    options, rest = _split_options(arguments)
    if not rest:
        return failure("grep: no pattern", USAGE_ERROR)
    try:
        pattern = compile_pattern((b"(?i)" if "i" in options else b"") + rest[0].encode())
    except BadPattern as error:
        return failure(f"grep: bad regex '{rest[0]}': {error}", USAGE_ERROR)
    input_result = _cat(session, rest[1:], stdin)
    is_inverted = "v" in options
    lines = [line for line in input_result.stdout.splitlines(keepends=True) if bool(pattern.search(line.rstrip(b"\n"))) != is_inverted]
    code = USAGE_ERROR if input_result.code else int(not lines)
    return CommandResult(b"" if "q" in options else b"".join(lines), input_result.stderr, code)


def _rm(session: Session, arguments: list[str], stdin: bytes) -> CommandResult:
    options, names = _split_options(arguments)
    for name in names:
        path, files = session.path(name), session.files.all()
        found = [each for each in files if each == path or ("r" in options.lower() and each.startswith(f"{path}/"))]
        if not found and "f" not in options:
            return failure(f"rm: can't remove '{name}': No such file or directory")
        for each in found:
            error_message = session.files.write(each, None)  # writing None deletes the file
            if error_message:
                return failure(f"rm: can't remove '{name}': {error_message}")
    return CommandResult()


def _touch(session: Session, arguments: list[str], stdin: bytes) -> CommandResult:
    for name in _split_options(arguments)[1]:
        path = session.path(name)
        error_message = "" if path in session.files.all() else session.create(path)
        if error_message:
            return failure(f"touch: {name}: {error_message}")
    return CommandResult()


def _mkdir(session: Session, arguments: list[str], stdin: bytes) -> CommandResult:
    """An empty directory is kept as its entry "."."""
    options, names = _split_options(arguments)
    for path in map(session.path, names):
        directories = session.files.directories(session.files.all())
        parents = PurePosixPath(path).parents if "p" in options else ()
        for each in (*map(str, reversed(parents)), path):
            if each not in directories and (error_message := session.create(f"{each}/.")):
                return failure(f"mkdir: can't create directory '{path}': {error_message}")
    return CommandResult()


def _tar(session: Session, arguments: list[str], stdin: bytes) -> CommandResult:
    """Support the two forms that ``kubectl cp`` runs: ``tar cf - NAME...`` and ``tar -xmf - -C DIRECTORY``."""
    letters = arguments[0].lstrip("-") if arguments else ""
    names = []
    directory = session.directory
    rest = iter(arguments[1:])
    for word in rest:
        if word == "-C":
            directory = session.path(next(rest, "."))
        elif word != "-" and word[:2] != "--":
            names.append(word)
    if letters[:1] not in ("c", "x") or "f" not in letters:
        return failure("tar: expected 'cf - NAME...' or 'xf - [-C DIRECTORY]'", USAGE_ERROR)
    return _extract_archive(session, directory, stdin) if letters[0] == "x" else _create_archive(session, directory, names)


def _create_archive(session: Session, directory: str, names: list[str]) -> CommandResult:
    import tarfile  # slow to import, and every cluster imports this module

    files = session.files.all()
    buffer = io.BytesIO()
    errors = []
    with tarfile.open(fileobj=buffer, mode="w") as archive:
        for name in names:
            root = posixpath.normpath(posixpath.join(directory, name))
            found = [path for path in sorted(files) if path == root or path.startswith(f"{root}/") or root == "/"]
            if not found:
                errors.append(f"tar: {name}: Cannot stat: No such file or directory\n")
            for path in found:
                if path.endswith("/."):
                    continue
                member = tarfile.TarInfo((name.rstrip("/") + path[len(root) :]).lstrip("/"))
                member.size, member.mode = len(files[path]), 0o644
                archive.addfile(member, io.BytesIO(files[path]))
    return CommandResult(buffer.getvalue(), "".join(errors).encode(), USAGE_ERROR if errors else 0)


def _extract_archive(session: Session, directory: str, stdin: bytes) -> CommandResult:
    import tarfile

    try:
        with tarfile.open(fileobj=io.BytesIO(stdin), mode="r:") as archive:
            for member in archive:
                data = archive.extractfile(member) if member.isfile() else None
                if data is not None:
                    path = posixpath.normpath(posixpath.join(directory, member.name.lstrip("/")))
                    error_message = session.files.write(path, data.read())
                    if error_message:
                        return failure(f"tar: {member.name}: Cannot open: {error_message}", USAGE_ERROR)
    except tarfile.TarError as error:
        return failure(f"tar: {error}", USAGE_ERROR)
    return CommandResult()


PROGRAMS: Mapping[str, Program] = {
    "[": _test, "cat": _cat, "cd": _cd, "exit": _exit, "export": _export, "grep": _grep, "head": _head_or_tail("head"),
    "ls": _ls, "printenv": _printenv, "rm": _rm, "tail": _head_or_tail("tail"), "tar": _tar, "test": _test, "touch": _touch,
    "date": _date, "echo": _echo, "mkdir": _mkdir, "set": _set, "sleep": _sleep,
    "false": lambda session, arguments, stdin: CommandResult(code=FAILED),
    "hostname": lambda session, arguments, stdin: _success(f"{session.variables['HOSTNAME']}\n"),
    "pwd": lambda session, arguments, stdin: _success(f"{session.directory}\n"),
    "whoami": lambda session, arguments, stdin: _success("root\n"),
    **dict.fromkeys(("true", ":", "clear"), lambda session, arguments, stdin: CommandResult()),
}  # fmt: skip
