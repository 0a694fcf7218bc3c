"""The shell of a simulated container: argument lists as exec sends them, and scripts of ``sh``.

It supports pipes, ``;``, ``&&``, ``||``, redirections, quotes and variables. Anything else (loops, ``$(...)``) is a syntax error.
"""

import re
from collections.abc import Sequence

from kubesim.kubelet.exec_rules import ExecCall, ExecRule, first_result
from kubesim.server.apiserver.exec.container_files import Files
from kubesim.server.apiserver.exec.programs import MISUSED, NOT_FOUND, PROGRAMS, Outcome, Session, failure

SHELLS = ("sh", "bash", "ash")
BUILT_INS = ("command", "env", "exec", "timeout", "type", "which")
DEPTH_MAX = 16
READERS = frozenset((*SHELLS, "cat", "grep", "head", "tail", "tar"))
_TOKEN = re.compile(
    r"""\s+|(?P<comment>\#[^\n]*)|(?P<operator>&&|\|\||[12]?>&[12]|[12&]?>>?|[;|<&\n()])"""
    r"""|(?P<word>(?:'[^']*'|"(?:\\.|[^"\\])*"|\\.|[^\s;|><&()'"\\])+)"""
)
_PIECE = re.compile(r"""'([^']*)'|"((?:\\.|[^"\\])*)"|\\(.)|([^'"\\]+)""", re.DOTALL)
_VARIABLE = re.compile(r"\$(?:\{(\w+)\}|(\w+|\?))")
_ASSIGNMENT = re.compile(r"([A-Za-z_]\w*)=(.*)", re.DOTALL)
_KEYWORDS = frozenset(("if", "for", "while", "until", "case", "function", "{"))


class Shell(Session):
    """Runs commands in a container."""

    wants_session = False  # the script started a shell that reads standard input
    _depth = 0

    def __init__(self, files: Files, now_text: str, rules: Sequence[ExecRule] = ()) -> None:
        super().__init__(files, now_text)
        self._rules = rules

    def _call(self, command: Sequence[str], given: bytes = b"") -> ExecCall:
        return ExecCall(self.files.pod, self.files.container["name"], list(command), given)

    def has_rule_that_reads(self, command: Sequence[str]) -> bool:
        """Whether a rule of ``on_exec`` wants the standard input of this command."""
        return any(rule.reads_stdin and rule.matches(self._call(command)) for rule in self._rules)

    def run(self, command: Sequence[str], given: bytes = b"") -> Outcome:
        """Run a program with arguments and standard input. Raises ApiError 500 if a function of ``on_exec`` fails."""
        if result := first_result(self._rules, self._call(command, given)):
            return Outcome(_as_bytes(result.stdout), _as_bytes(result.stderr), result.exit_code)
        name, arguments = (command[0].rpartition("/")[2], list(command[1:])) if command else ("", [])
        if name in (*SHELLS, *BUILT_INS):
            if self._depth == DEPTH_MAX:
                return failure(f"sh: commands are nested more than {DEPTH_MAX} deep", MISUSED)
            self._depth += 1
            try:
                return self._shell(arguments, given) if name in SHELLS else self._built_in(name, arguments, given)
            finally:
                self._depth -= 1
        program = PROGRAMS.get(name)
        if program is None:
            return failure(f"{name or 'command'}: executable file not found in $PATH: a container of kubesim is a model", NOT_FOUND)
        return program(self, arguments, given)

    def _shell(self, arguments: list[str], given: bytes) -> Outcome:
        for at, word in enumerate(arguments):
            if re.fullmatch("-[a-z]+", word) and "c" in word:
                return self.script("".join(arguments[at + 1 : at + 2]))
        self.wants_session = not given
        return self.script(given.decode("utf-8", "replace"))

    def _built_in(self, name: str, arguments: list[str], given: bytes) -> Outcome:
        if name in ("which", "type") or (name == "command" and arguments[:1] in (["-v"], ["-V"])):
            asked = [word.rpartition("/")[2] for word in arguments if word[:1] != "-"]
            ruled = [rule.prefix[0] for rule in self._rules if rule.prefix and rule.matches(self._call(rule.prefix))]
            found = [word for word in asked if word in (*SHELLS, *BUILT_INS, *PROGRAMS, *ruled)]
            return Outcome("".join(f"/bin/{word}\n" for word in found).encode(), code=int(found != asked))
        if name == "env":
            return self._env(arguments, given)
        if name == "timeout":
            return self._timeout(arguments, given)
        if not arguments:
            return Outcome()
        done = self.run(arguments, given)
        self.has_ended |= name == "exec" and not self.wants_session
        return done

    def _env(self, arguments: list[str], given: bytes) -> Outcome:
        """Run a command with further variables; without one, print them all."""
        outer, self.variables = self.variables, dict(self.variables)
        try:
            while arguments and (assigned := _ASSIGNMENT.fullmatch(arguments[0])):
                self.variables[assigned[1]] = assigned[2]
                del arguments[0]
            if arguments and arguments[0].startswith("-"):
                return failure("env: expected '[NAME=VALUE]... [COMMAND]'", MISUSED)
            return self.run(arguments or ["printenv"], given)
        finally:
            self.variables = outer

    def _timeout(self, arguments: list[str], given: bytes) -> Outcome:
        """Commands take no time, so none is stopped."""
        if len(arguments) < 2 or not re.fullmatch(r"[\d.]+[smhd]?", arguments[0]):
            return failure("timeout: expected 'DURATION COMMAND'", MISUSED)
        return self.run(arguments[1:], given)

    def script(self, text: str) -> Outcome:
        """Run the text of a script."""
        tokens = _tokens(text)
        if tokens is None:
            return failure("sh: syntax error: a shell of kubesim knows pipes, lists, redirections, quotes and variables", MISUSED)
        stdout, stderr, skips = b"", b"", False
        pipeline: list[str] = []
        for is_operator, token in [*tokens, (True, ";")]:
            if not is_operator or token not in (";", "&&", "||"):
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
        command, rest = [], iter(words)
        targets = {"1": "1", "2": "2"}  # where each stream goes: to a stream, or to a path
        written = {"1": b"", "2": b""}
        for word in rest:
            if word[:1] != "\0":
                command.append(self._expanded(word))
                continue
            source, _, mode = word[1:].partition(">")
            if mode[:1] == "&":
                targets[source or "1"] = targets[mode[1]]
                continue
            path = self.path(self._expanded(next(rest, "")))
            found = self.files.all().get(path)
            if source != "<":
                targets |= dict.fromkeys("12" if source == "&" else source or "1", path)
                written[path] = (found or b"") if mode == ">" else b""
            elif found is None:
                return failure(f"sh: can't open {path}: no such file")
            else:
                given = found
        while command and (assigned := _ASSIGNMENT.fullmatch(command[0])):
            self.variables[assigned[1]] = assigned[2]
            del command[0]
        done = self.run(command, given) if command else Outcome()
        written[targets["1"]] += done.stdout
        written[targets["2"]] += done.stderr
        return self._store(written, done.code)

    def _store(self, written: dict[str, bytes], code: int) -> Outcome:
        for path, data in written.items():
            if path not in ("1", "2", "/dev/null") and (trouble := self.files.write(path, data)):
                return failure(f"sh: can't create {path}: {trouble}")
        return Outcome(written["1"], written["2"], code)

    def _expanded(self, word: str) -> str:
        def variable(match: re.Match[str]) -> str:
            name = match[1] or match[2]
            return str(self.code) if name == "?" else self.variables.get(name, "")

        parts = []
        for single, double, escaped, plain in _PIECE.findall(word):
            parts.append(single or escaped or _VARIABLE.sub(variable, re.sub(r'\\(["\\$`])', r"\1", double) if double else plain))
        return "".join(parts)


def _tokens(text: str) -> list[tuple[bool, str]] | None:
    """Split a script into (is_operator, text) tokens. Returns None for unsupported syntax."""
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


def _as_bytes(output: str | bytes) -> bytes:
    return output.encode() if isinstance(output, str) else output
