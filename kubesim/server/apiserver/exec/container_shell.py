"""The shell of a simulated container: argument lists as exec sends them, and scripts of ``sh``.

It knows pipes, ``;``, ``&&``, ``||``, ``>``, ``>>``, ``<``, quotes and variables; what it does not know (loops, ``$(...)``) is a syntax
error.
"""

import re
from collections.abc import Sequence

from kubesim.server.apiserver.exec.programs import MISUSED, NOT_FOUND, PROGRAMS, Outcome, Session, failure

SHELLS = ("sh", "bash", "ash")
READERS = frozenset((*SHELLS, "cat", "grep", "head", "tail", "tar"))
_TOKEN = re.compile(
    r"""\s+|(?P<comment>\#[^\n]*)|(?P<operator>&&|\|\||>>|[;|><&\n()])"""
    r"""|(?P<word>(?:'[^']*'|"(?:\\.|[^"\\])*"|\\.|[^\s;|><&()'"\\])+)"""
)
_PIECE = re.compile(r"""'([^']*)'|"((?:\\.|[^"\\])*)"|\\(.)|([^'"\\]+)""", re.DOTALL)
_VARIABLE = re.compile(r"\$(?:\{(\w+)\}|(\w+|\?))")
_ASSIGNMENT = re.compile(r"([A-Za-z_]\w*)=(.*)", re.DOTALL)
_KEYWORDS = frozenset(("if", "for", "while", "until", "case", "function", "{"))


class Shell(Session):
    """Runs commands in a container."""

    def run(self, command: Sequence[str], given: bytes = b"") -> Outcome:
        """Run a program with arguments and standard input."""
        name, arguments = (command[0].rpartition("/")[2], list(command[1:])) if command else ("", [])
        if name in SHELLS:
            if arguments[:1] and arguments[0].lstrip("-") in ("c", "ec", "lc", "xc", "exc"):
                return self.script(arguments[1] if len(arguments) > 1 else "")
            return self.script(given.decode("utf-8", "replace"))
        program = PROGRAMS.get(name)
        if program is None:
            return failure(f"{name or 'command'}: executable file not found in $PATH: a container of kubesim is a model", NOT_FOUND)
        return program(self, arguments, given)

    def script(self, text: str) -> Outcome:
        """Run the text of a script."""
        tokens = _tokens(text)
        if tokens is None:
            return failure("sh: syntax error: a shell of kubesim knows pipes, lists, redirections, quotes and variables", MISUSED)
        stdout, stderr, skips = b"", b"", False
        pipeline: list[str] = []
        for is_operator, token in [*tokens, (True, ";")]:
            if not is_operator or token in ("|", ">", ">>", "<"):
                pipeline.append(f"\0{token}" if is_operator else token)
                continue
            if pipeline and not skips:
                done = self._pipeline(pipeline)
                stdout, stderr, self.code = stdout + done.stdout, stderr + done.stderr, done.code
            skips = (token == "&&" and self.code != 0) or (token == "||" and self.code == 0)
            pipeline = []
            if self.has_ended:
                break
        return Outcome(stdout, stderr, self.code)

    def _pipeline(self, words: list[str]) -> Outcome:
        given, stderr, done = b"", b"", Outcome()
        while words:
            end = words.index("\0|") if "\0|" in words else len(words)
            command, words = words[:end], words[end + 1 :]
            done = self._redirected(command, given)
            given, stderr = done.stdout, stderr + done.stderr
        return Outcome(done.stdout, stderr, done.code)

    def _redirected(self, words: list[str], given: bytes) -> Outcome:
        target, appends, command = "", False, []
        rest = iter(words)
        for word in rest:
            if word[:1] != "\0":
                command.append(self._expanded(word))
                continue
            path = self.path(self._expanded(next(rest, "")))
            if word == "\0<":
                found = self.files.all().get(path)
                if found is None:
                    return failure(f"sh: can't open {path}: no such file")
                given = found
            else:
                target, appends = path, word == "\0>>"
        while command and (assigned := _ASSIGNMENT.fullmatch(command[0])):
            self.variables[assigned[1]] = assigned[2]
            del command[0]
        done = self.run(command, given) if command else Outcome()
        if not target or target == "/dev/null":
            return Outcome(b"", done.stderr, done.code) if target else done
        before = self.files.all().get(target, b"") if appends else b""
        trouble = self.files.write(target, before + done.stdout)
        return failure(f"sh: can't create {target}: {trouble}") if trouble else Outcome(b"", done.stderr, done.code)

    def _expanded(self, word: str) -> str:
        def variable(match: re.Match[str]) -> str:
            name = match[1] or match[2]
            return str(self.code) if name == "?" else self.variables.get(name, "")

        parts = []
        for single, double, escaped, plain in _PIECE.findall(word):
            parts.append(single or escaped or _VARIABLE.sub(variable, re.sub(r'\\(["\\$`])', r"\1", double) if double else plain))
        return "".join(parts)


def _tokens(text: str) -> list[tuple[bool, str]] | None:
    """(is an operator, text) of each token; None for what this shell does not know."""
    found: list[tuple[bool, str]] = []
    at = 0
    while at < len(text):
        match = _TOKEN.match(text, at)
        if match is None or match["operator"] in ("&", "(", ")"):
            return None
        if match["operator"]:
            found.append((True, ";" if match["operator"] == "\n" else match["operator"]))
        elif match["word"]:
            if "`" in match["word"] or "$(" in match["word"] or (match["word"] in _KEYWORDS and (not found or found[-1] == (True, ";"))):
                return None
            found.append((False, match["word"]))
        elif "\n" in match[0]:
            found.append((True, ";"))
        at = match.end()
    return found


def is_session(command: Sequence[str]) -> bool:
    """Whether a command is a shell that takes its lines from standard input."""
    return len(command) == 1 and command[0].rpartition("/")[2] in SHELLS


def reads_input(command: Sequence[str]) -> bool:
    """Whether a command may wait for its standard input."""
    name = command[0].rpartition("/")[2] if command else ""
    return name in READERS and not (name in SHELLS and len(command) > 1)
