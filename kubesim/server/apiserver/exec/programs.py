"""The programs of a simulated container: enough to inspect files and environment, write a file, and run ``kubectl cp``.

A directory exists if it contains a file. There is no I/O: the caller supplies the files and the environment.
"""

import io
import posixpath
import tarfile
from collections.abc import Callable, Mapping
from typing import NamedTuple

from kubesim.api.go_regexp import BadPattern, compile_pattern
from kubesim.server.apiserver.exec.container_files import Files

FAILED, MISUSED, NOT_FOUND = 1, 2, 127
LINES = 10  # of head and tail


class Outcome(NamedTuple):
    """The output and exit status of a command."""

    stdout: bytes = b""
    stderr: bytes = b""
    code: int = 0


def failure(text: str, code: int = FAILED) -> Outcome:
    """A failed outcome with only an error message."""
    return Outcome(b"", f"{text}\n".encode(), code)


class Session:
    """Shell state between commands: working directory, variables and the last exit status."""

    def __init__(self, files: Files, now_text: str) -> None:
        self.files = files
        self.variables = files.environment()
        self.directory = files.container.get("workingDir") or "/"
        self.now_text = now_text
        self.code = 0
        self.has_ended = False

    def path(self, text: str) -> str:
        """Resolve an argument to an absolute path."""
        return posixpath.normpath(posixpath.join(self.directory, text)).replace("//", "/")


Program = Callable[[Session, list[str], bytes], Outcome]


def _text(text: str) -> Outcome:
    return Outcome(text.encode())


def _echo(session: Session, arguments: list[str], given: bytes) -> Outcome:
    is_open = arguments[:1] == ["-n"]
    return _text(" ".join(arguments[is_open:]) + "\n" * (not is_open))


def _split(arguments: list[str]) -> tuple[str, list[str]]:
    """The letters of the options, and the rest."""
    options = [each for each in arguments if each[:1] == "-" and len(each) > 1]
    return "".join(each[1:] for each in options), [each for each in arguments if each not in options]


def _cat(session: Session, arguments: list[str], given: bytes) -> Outcome:
    files, parts, complaints = session.files.all(), [], []
    for name in _split(arguments)[1] or ["-"]:
        data = given if name == "-" else files.get(session.path(name))
        if data is None:
            complaints.append(f"cat: can't open '{name}': No such file or directory\n")
        else:
            parts.append(data)
    return Outcome(b"".join(parts), "".join(complaints).encode(), FAILED if complaints else 0)


def _ls(session: Session, arguments: list[str], given: bytes) -> Outcome:
    options, names = _split(arguments)
    files, lines, complaints = session.files.all(), [], []
    directories = session.files.directories(files)
    for name in names or ["."]:
        path = session.path(name)
        if path in files or ("d" in options and path in directories):
            found = {name: path}
        elif path in directories:
            found = {posixpath.basename(each): each for each in (*files, *directories) if each != "/" and posixpath.dirname(each) == path}
            lines += [f"{name}:"] if len(names) > 1 else []
        else:
            complaints.append(f"ls: {name}: No such file or directory\n")
            continue
        for shown, each in sorted(found.items()):
            if not shown.startswith(".") or "a" in options or "A" in options:
                kind = "-rw-r--r--" if each in files else "drwxr-xr-x"
                lines.append(f"{kind}    1 root     root     {len(files.get(each, b'')):9} {shown}" if "l" in options else shown)
    return Outcome("".join(f"{line}\n" for line in lines).encode(), "".join(complaints).encode(), FAILED if complaints else 0)


def _cd(session: Session, arguments: list[str], given: bytes) -> Outcome:
    path = session.path(arguments[0]) if arguments else "/root"
    if path not in session.files.directories(session.files.all()):
        return failure(f"sh: cd: can't cd to {arguments[0]}: No such file or directory", MISUSED)
    session.directory = path
    return Outcome()


def _exit(session: Session, arguments: list[str], given: bytes) -> Outcome:
    session.has_ended = True
    return Outcome(code=int(arguments[0]) & 255 if arguments and arguments[0].isdecimal() else session.code)


def _export(session: Session, arguments: list[str], given: bytes) -> Outcome:
    session.variables |= {name: value for name, _, value in (each.partition("=") for each in arguments if "=" in each)}
    return Outcome()


def _printenv(session: Session, arguments: list[str], given: bytes) -> Outcome:
    if arguments:
        values = [session.variables[name] for name in arguments if name in session.variables]
        return Outcome("".join(f"{value}\n" for value in values).encode(), code=int(len(values) < len(arguments)))
    return _text("".join(f"{name}={value}\n" for name, value in session.variables.items()))


def _test(session: Session, arguments: list[str], given: bytes) -> Outcome:
    words = arguments[:-1] if arguments[-1:] == ["]"] else arguments
    files = session.files.all()
    if len(words) == 3 and words[1] in ("=", "==", "!="):
        return Outcome(code=int((words[0] == words[2]) != (words[1] != "!=")))
    if len(words) == 2 and words[0] in ("-d", "-e", "-f", "-s", "-n", "-z"):
        path = session.path(words[1])
        is_directory = path in session.files.directories(files)
        holds = {
            "-d": is_directory, "-e": is_directory or path in files, "-f": path in files, "-s": bool(files.get(path)), "-n": bool(words[1]),
            "-z": not words[1],
        }  # fmt: skip
        return Outcome(code=int(not holds[words[0]]))
    return Outcome(code=int(len(words) != 1 or not words[0]))


def _some_lines(name: str) -> Program:
    def program(session: Session, arguments: list[str], given: bytes) -> Outcome:
        count, rest = LINES, list(arguments)
        if rest[:1] == ["-n"] and len(rest) > 1:
            count, rest = int(rest[1].lstrip("-+") or 0) if rest[1].lstrip("-+").isdecimal() else LINES, rest[2:]
        elif rest and rest[0].lstrip("-n").isdecimal() and rest[0][0] == "-":
            count, rest = int(rest[0].lstrip("-n")), rest[1:]
        read = _cat(session, rest, given)
        lines = read.stdout.splitlines(keepends=True)
        return read._replace(stdout=b"".join(lines[:count] if name == "head" else lines[max(len(lines) - count, 0) :]))

    return program


def _grep(session: Session, arguments: list[str], given: bytes) -> Outcome:
    options, rest = _split(arguments)
    if not rest:
        return failure("grep: no pattern", MISUSED)
    try:
        pattern = compile_pattern((b"(?i)" if "i" in options else b"") + rest[0].encode())
    except BadPattern as error:
        return failure(f"grep: bad regex '{rest[0]}': {error}", MISUSED)
    read = _cat(session, rest[1:], given)
    lines = [line for line in read.stdout.splitlines(keepends=True) if bool(pattern.search(line.rstrip(b"\n"))) != ("v" in options)]
    return Outcome(b"".join(lines), read.stderr, read.code or int(not lines))


def _rm(session: Session, arguments: list[str], given: bytes) -> Outcome:
    options, names = _split(arguments)
    for name in names:
        path, files = session.path(name), session.files.all()
        found = [each for each in files if each == path or ("r" in options.lower() and each.startswith(f"{path}/"))]
        if not found and "f" not in options:
            return failure(f"rm: can't remove '{name}': No such file or directory")
        for each in found:
            trouble = session.files.write(each, None)
            if trouble:
                return failure(f"rm: can't remove '{name}': {trouble}")
    return Outcome()


def _touch(session: Session, arguments: list[str], given: bytes) -> Outcome:
    for name in _split(arguments)[1]:
        path = session.path(name)
        trouble = "" if path in session.files.all() else session.files.write(path, b"")
        if trouble:
            return failure(f"touch: {name}: {trouble}")
    return Outcome()


def _tar(session: Session, arguments: list[str], given: bytes) -> Outcome:
    """``tar cf - NAME...`` and ``tar -xmf - -C DIRECTORY``: what ``kubectl cp`` runs."""
    letters, names, directory = arguments[0].lstrip("-") if arguments else "", [], session.directory
    rest = iter(arguments[1:])
    for word in rest:
        if word == "-C":
            directory = session.path(next(rest, "."))
        elif word != "-" and word[:2] != "--":
            names.append(word)
    if letters[:1] not in ("c", "x") or "f" not in letters:
        return failure("tar: expected 'cf - NAME...' or 'xf - [-C DIRECTORY]'", MISUSED)
    return _unpacked(session, directory, given) if letters[0] == "x" else _packed(session, directory, names)


def _packed(session: Session, directory: str, names: list[str]) -> Outcome:
    files, buffer, complaints = session.files.all(), io.BytesIO(), []
    with tarfile.open(fileobj=buffer, mode="w") as archive:
        for name in names:
            root = posixpath.normpath(posixpath.join(directory, name))
            found = [path for path in sorted(files) if path == root or path.startswith(f"{root}/") or root == "/"]
            if not found:
                complaints.append(f"tar: {name}: Cannot stat: No such file or directory\n")
            for path in found:
                member = tarfile.TarInfo((name.rstrip("/") + path[len(root) :]).lstrip("/"))
                member.size, member.mode = len(files[path]), 0o644
                archive.addfile(member, io.BytesIO(files[path]))
    return Outcome(buffer.getvalue(), "".join(complaints).encode(), MISUSED if complaints else 0)


def _unpacked(session: Session, directory: str, given: bytes) -> Outcome:
    try:
        with tarfile.open(fileobj=io.BytesIO(given), mode="r:") as archive:
            for member in archive:
                data = archive.extractfile(member) if member.isfile() else None
                if data is not None:
                    path = posixpath.normpath(posixpath.join(directory, member.name.lstrip("/")))
                    trouble = session.files.write(path, data.read())
                    if trouble:
                        return failure(f"tar: {member.name}: Cannot open: {trouble}", MISUSED)
    except tarfile.TarError as error:
        return failure(f"tar: {error}", MISUSED)
    return Outcome()


PROGRAMS: Mapping[str, Program] = {
    "[": _test, "cat": _cat, "cd": _cd, "exit": _exit, "export": _export, "grep": _grep, "head": _some_lines("head"),
    "ls": _ls, "printenv": _printenv, "rm": _rm, "tail": _some_lines("tail"), "tar": _tar, "test": _test, "touch": _touch,
    "date": lambda session, arguments, given: _text(f"{session.now_text}\n"),
    "echo": _echo,
    "false": lambda session, arguments, given: Outcome(code=FAILED),
    "hostname": lambda session, arguments, given: _text(f"{session.variables['HOSTNAME']}\n"),
    "pwd": lambda session, arguments, given: _text(f"{session.directory}\n"),
    "whoami": lambda session, arguments, given: _text("root\n"),
    **dict.fromkeys(("true", ":", "sleep", "mkdir", "clear"), lambda session, arguments, given: Outcome()),
}  # fmt: skip
