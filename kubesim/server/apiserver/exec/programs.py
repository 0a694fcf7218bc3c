"""Emulated Unix programs for ``kubectl exec``: enough to inspect files and the environment, write a file, and run ``kubectl cp``.

Each program is a function of the shell session, its arguments and its standard input. It works on the container's simulated files and does
no real I/O. Apart from a few fixed ones and the mount points, a directory exists only if it contains a file.
"""

import io
import posixpath
import tarfile
from collections.abc import Callable, Mapping
from typing import NamedTuple

from kubesim.api.go_regexp import BadPattern, compile_pattern
from kubesim.server.apiserver.exec.container_files import ContainerFiles

FAILED, USAGE_ERROR, NOT_FOUND = 1, 2, 127  # exit statuses; USAGE_ERROR is for invalid arguments or syntax
DEFAULT_LINE_COUNT = 10  # for head and tail


class CommandResult(NamedTuple):
    """The output and exit status of a command."""

    stdout: bytes = b""
    stderr: bytes = b""
    code: int = 0


def failure(text: str, code: int = FAILED) -> CommandResult:
    """Return the result of a command that failed with the error message ``text``."""
    return CommandResult(b"", f"{text}\n".encode(), code)


class Session:
    """Shell state between commands: working directory, variables and the last exit status."""

    def __init__(self, files: ContainerFiles, now_text: str) -> None:
        self.files = files
        self.variables = files.environment()
        self.directory = files.container.get("workingDir") or "/"
        self.now_text = now_text  # what ``date`` prints
        self.code = 0
        self.has_ended = False  # the shell has exited

    def path(self, text: str) -> str:
        """Resolve an argument to an absolute path."""
        return posixpath.normpath(posixpath.join(self.directory, text)).replace("//", "/")


Program = Callable[[Session, list[str], bytes], CommandResult]


def _success(text: str) -> CommandResult:
    return CommandResult(text.encode())


def _echo(session: Session, arguments: list[str], stdin: bytes) -> CommandResult:
    if arguments[:1] == ["-n"]:
        return _success(" ".join(arguments[1:]))
    return _success(" ".join(arguments) + "\n")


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
    has_status = arguments and arguments[0].isdecimal()
    return CommandResult(code=int(arguments[0]) & 255 if has_status else session.code)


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
    files = session.files.all()
    if len(words) == 3 and words[1] in ("=", "==", "!="):
        left, operator, right = words
        is_true = left != right if operator == "!=" else left == right
        return CommandResult(code=int(not is_true))
    if len(words) == 2 and words[0] in ("-d", "-e", "-f", "-s", "-n", "-z"):
        path = session.path(words[1])
        is_directory = path in session.files.directories(files)
        results = {
            "-d": is_directory, "-e": is_directory or path in files, "-f": path in files, "-s": bool(files.get(path)), "-n": bool(words[1]),
            "-z": not words[1],
        }  # fmt: skip
        return CommandResult(code=int(not results[words[0]]))
    is_true = len(words) == 1 and words[0] != ""  # ``test STRING`` is true for a non-empty string
    return CommandResult(code=int(not is_true))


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
    return CommandResult(b"".join(lines), input_result.stderr, input_result.code or int(not lines))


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
        error_message = "" if path in session.files.all() else session.files.write(path, b"")
        if error_message:
            return failure(f"touch: {name}: {error_message}")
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
                member = tarfile.TarInfo((name.rstrip("/") + path[len(root) :]).lstrip("/"))
                member.size, member.mode = len(files[path]), 0o644
                archive.addfile(member, io.BytesIO(files[path]))
    return CommandResult(buffer.getvalue(), "".join(errors).encode(), USAGE_ERROR if errors else 0)


def _extract_archive(session: Session, directory: str, stdin: bytes) -> CommandResult:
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
    "date": lambda session, arguments, stdin: _success(f"{session.now_text}\n"),
    "echo": _echo,
    "false": lambda session, arguments, stdin: CommandResult(code=FAILED),
    "hostname": lambda session, arguments, stdin: _success(f"{session.variables['HOSTNAME']}\n"),
    "pwd": lambda session, arguments, stdin: _success(f"{session.directory}\n"),
    "whoami": lambda session, arguments, stdin: _success("root\n"),
    **dict.fromkeys(("true", ":", "sleep", "mkdir", "clear"), lambda session, arguments, stdin: CommandResult()),
}  # fmt: skip
