"""An emulated ``sh`` that runs the commands of ``kubectl exec`` in a simulated container. No real process is started.

It supports pipes, ``;``, ``&&``, ``||``, redirections, quotes and variables. Anything else (loops, ``$(...)``) is a syntax error. A command
first goes to the rules that the user registered with ``Cluster.on_exec``, and otherwise to the programs in ``programs.py``.
"""

import re
from collections.abc import Sequence

from kubesim.kubelet.exec_rules import ExecCall, ExecRule, first_result
from kubesim.server.apiserver.exec.container_files import ContainerFiles
from kubesim.server.apiserver.exec.programs import NOT_FOUND, PROGRAMS, USAGE_ERROR, CommandResult, Session, failure

SHELLS = ("sh", "bash", "ash")
BUILT_INS = ("command", "env", "exec", "timeout", "type", "which")
DEPTH_MAX = 16
STDIN_READERS = frozenset((*SHELLS, "cat", "grep", "head", "tail", "tar"))
_TOKEN = re.compile(
    r"""\s+|(?P<comment>\#[^\n]*)|(?P<operator>&&|\|\||[12]?>&[12]|[12&]?>>?|[;|<&\n()])"""
    r"""|(?P<word>(?:'[^']*'|"(?:\\.|[^"\\])*"|\\.|[^\s;|><&()'"\\])+)"""
)
# The groups are single-quoted text, double-quoted text, an escaped character and unquoted text.
_WORD_SEGMENT = re.compile(r"""'([^']*)'|"((?:\\.|[^"\\])*)"|\\(.)|([^'"\\]+)""", re.DOTALL)
_VARIABLE = re.compile(r"\$(?:\{(\w+)\}|(\w+|\?))")
_ASSIGNMENT = re.compile(r"([A-Za-z_]\w*)=(.*)", re.DOTALL)
_KEYWORDS = frozenset(("if", "for", "while", "until", "case", "function", "{"))


class Shell(Session):
    """Runs commands in a container. ``now_text`` is what ``date`` prints.

    The base class keeps the state between commands: the ``variables``, the working directory and the last exit status (``code``).
    """

    wants_session = False  # the command started a shell without a script, so an interactive session should follow
    _depth = 0  # how many shells and built-ins are running inside one another

    def __init__(self, files: ContainerFiles, now_text: str, rules: Sequence[ExecRule] = ()) -> None:
        super().__init__(files, now_text)
        self._rules = rules
        self.missing: dict[str, None] = {}  # an ordered set of the programs that were not found

    def exec_call(self, command: Sequence[str], stdin: bytes = b"") -> ExecCall:
        """Describe a command in this container."""
        return ExecCall(self.files.pod, self.files.container["name"], list(command), stdin)

    def has_rule_reading_stdin(self, command: Sequence[str]) -> bool:
        """Whether an ``on_exec`` rule matches this command and needs its standard input."""
        return any(rule.reads_stdin and rule.matches(self.exec_call(command)) for rule in self._rules)

    def run(self, command: Sequence[str], stdin: bytes = b"") -> CommandResult:
        """Run a command, given as a list of arguments."""
        if rule_result := first_result(self._rules, self.exec_call(command, stdin)):
            return CommandResult(_as_bytes(rule_result.stdout), _as_bytes(rule_result.stderr), rule_result.exit_code)
        name = command[0].rpartition("/")[2] if command else ""
        arguments = list(command[1:])
        if name in (*SHELLS, *BUILT_INS):
            if self._depth == DEPTH_MAX:
                return failure(f"sh: commands are nested more than {DEPTH_MAX} deep", USAGE_ERROR)
            self._depth += 1
            try:
                return self._run_shell(arguments, stdin) if name in SHELLS else self._run_built_in(name, arguments, stdin)
            finally:
                self._depth -= 1
        program = PROGRAMS.get(name)
        if program is None:
            self.missing[name] = None
            return failure(f"{name or 'command'}: executable file not found in $PATH: a container of kubesim is a model", NOT_FOUND)
        return program(self, arguments, stdin)

    def _run_shell(self, arguments: list[str], stdin: bytes) -> CommandResult:
        """Run ``sh``. The script is the argument after ``-c``, or else standard input."""
        for index, word in enumerate(arguments):
            if re.fullmatch("-[a-z]+", word) and "c" in word:
                return self.script("".join(arguments[index + 1 : index + 2]))
        self.wants_session = not stdin
        return self.script(stdin.decode("utf-8", "replace"))

    def _run_built_in(self, name: str, arguments: list[str], stdin: bytes) -> CommandResult:
        if name in ("which", "type") or (name == "command" and arguments[:1] in (["-v"], ["-V"])):
            names = [word.rpartition("/")[2] for word in arguments if word[:1] != "-"]
            rule_programs = [rule.prefix[0] for rule in self._rules if rule.prefix and rule.matches(self.exec_call(rule.prefix))]
            found = [word for word in names if word in (*SHELLS, *BUILT_INS, *PROGRAMS, *rule_programs)]
            return CommandResult("".join(f"/bin/{word}\n" for word in found).encode(), code=int(found != names))
        if name == "env":
            return self._env(arguments, stdin)
        if name == "timeout":
            return self._timeout(arguments, stdin)
        if not arguments:
            return CommandResult()
        result = self.run(arguments, stdin)
        if name == "exec" and not self.wants_session:  # exec replaces the shell, so the shell ends with the command
            self.has_ended = True
        return result

    def _env(self, arguments: list[str], stdin: bytes) -> CommandResult:
        """Run a command with additional variables or, if there is no command, print all variables."""
        saved_variables, self.variables = self.variables, dict(self.variables)
        try:
            while arguments and (assignment := _ASSIGNMENT.fullmatch(arguments[0])):
                self.variables[assignment[1]] = assignment[2]
                del arguments[0]
            if arguments and arguments[0].startswith("-"):
                return failure("env: expected '[NAME=VALUE]... [COMMAND]'", USAGE_ERROR)
            return self.run(arguments or ["printenv"], stdin)
        finally:
            self.variables = saved_variables

    def _timeout(self, arguments: list[str], stdin: bytes) -> CommandResult:
        """Run the command and ignore the time limit, because emulated commands take no time."""
        if len(arguments) < 2 or not re.fullmatch(r"[\d.]+[smhd]?", arguments[0]):
            return failure("timeout: expected 'DURATION COMMAND'", USAGE_ERROR)
        return self.run(arguments[1:], stdin)

    def script(self, text: str) -> CommandResult:
        """Run the text of a script."""
        tokens = _tokenize(text)
        if tokens is None:
            return failure("sh: syntax error: a shell of kubesim knows pipes, lists, redirections, quotes and variables", USAGE_ERROR)
        stdout, stderr = b"", b""
        skips_next = False  # set by a short-circuiting && or ||
        pipeline: list[str] = []  # words and operators; an operator is marked by a leading NUL character
        for is_operator, token in [*tokens, (True, ";")]:
            if not is_operator or token not in (";", "&&", "||"):
                pipeline.append(f"\0{token}" if is_operator else token)
                continue
            if pipeline and not skips_next:
                result = self._run_pipeline(pipeline)
                stdout += result.stdout
                stderr += result.stderr
                self.code = result.code
            skips_next = (token == "&&" and self.code != 0) or (token == "||" and self.code == 0)
            pipeline = []
            if self.has_ended:
                break
        return CommandResult(stdout, stderr, self.code)

    def _run_pipeline(self, words: list[str]) -> CommandResult:
        """Run the commands between the ``|`` operators, passing each one's output to the next."""
        stdin, stderr = b"", b""
        result = CommandResult()
        while words:
            end = words.index("\0|") if "\0|" in words else len(words)
            command, words = words[:end], words[end + 1 :]
            result = self._run_with_redirections(command, stdin)
            stdin = result.stdout
            stderr += result.stderr
        return CommandResult(result.stdout, stderr, result.code)

    def _run_with_redirections(self, words: list[str], stdin: bytes) -> CommandResult:
        """Run one command of a pipeline, with its redirections and leading variable assignments."""
        command = []
        rest = iter(words)
        targets = {"1": "1", "2": "2"}  # file descriptor -> the descriptor or path that it is redirected to
        outputs = {"1": b"", "2": b""}  # descriptor or path -> the bytes that it gets
        for word in rest:
            if word[:1] != "\0":  # not an operator
                command.append(self._expand(word))
                continue
            # Split the operator into (source, mode): "2>&1" is ("2", "&1"), ">>" is ("", ">"), "&>" is ("&", "") and "<" is ("<", "").
            source, _, mode = word[1:].partition(">")
            if mode[:1] == "&":
                targets[source or "1"] = targets[mode[1]]
                continue
            path = self.path(self._expand(next(rest, "")))
            content = self.files.all().get(path)
            if source != "<":
                descriptors = ("1", "2") if source == "&" else (source or "1",)
                targets |= dict.fromkeys(descriptors, path)
                outputs[path] = (content or b"") if mode == ">" else b""  # ">>" appends
            elif content is None:
                return failure(f"sh: can't open {path}: no such file")
            else:
                stdin = content
        while command and (assignment := _ASSIGNMENT.fullmatch(command[0])):
            self.variables[assignment[1]] = assignment[2]
            del command[0]
        result = self.run(command, stdin) if command else CommandResult()
        outputs[targets["1"]] += result.stdout
        outputs[targets["2"]] += result.stderr
        return self._write_outputs(outputs, result.code)

    def _write_outputs(self, outputs: dict[str, bytes], code: int) -> CommandResult:
        """Write redirected output to its files, and return the rest as the command's result."""
        for path, data in outputs.items():
            if path not in ("1", "2", "/dev/null") and (error := self.files.write(path, data)):
                return failure(f"sh: can't create {path}: {error}")
        return CommandResult(outputs["1"], outputs["2"], code)

    def _expand(self, word: str) -> str:
        """Remove the quotes and escapes of a word, and substitute its variables."""

        def variable(match: re.Match[str]) -> str:
            name = match[1] or match[2]
            return str(self.code) if name == "?" else self.variables.get(name, "")

        parts = []
        for single_quoted, double_quoted, escaped, unquoted in _WORD_SEGMENT.findall(word):
            expandable = re.sub(r'\\(["\\$`])', r"\1", double_quoted) if double_quoted else unquoted
            parts.append(single_quoted or escaped or _VARIABLE.sub(variable, expandable))
        return "".join(parts)


def _tokenize(text: str) -> list[tuple[bool, str]] | None:
    """Split a script into (is_operator, text) tokens. Returns None for unsupported syntax."""
    tokens: list[tuple[bool, str]] = []
    index = 0
    while index < len(text):
        match = _TOKEN.match(text, index)
        if match is None or match["operator"] in ("&", "(", ")"):
            return None
        if match["operator"]:
            tokens.append((True, ";" if match["operator"] == "\n" else match["operator"]))
        elif match["word"]:
            starts_command = not tokens or tokens[-1] == (True, ";")
            if "`" in match["word"] or "$(" in match["word"] or (starts_command and match["word"] in _KEYWORDS):
                return None
            tokens.append((False, match["word"]))
        elif "\n" in match[0]:
            tokens.append((True, ";"))
        index = match.end()
    return tokens


def is_session(command: Sequence[str]) -> bool:
    """Whether a command starts an interactive shell, which takes its lines from standard input."""
    return len(command) == 1 and command[0].rpartition("/")[2] in SHELLS


def reads_input(command: Sequence[str]) -> bool:
    """Whether a command may wait for its standard input."""
    name = command[0].rpartition("/")[2] if command else ""
    return name in STDIN_READERS and not (name in SHELLS and len(command) > 1)


def _as_bytes(output: str | bytes) -> bytes:
    return output.encode() if isinstance(output, str) else output
