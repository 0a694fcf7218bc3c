"""Errors and warnings about a user's input files, each with its location."""

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import astuple, dataclass
from typing import Any, Self

from kubesim.errors import Error, code_of

SCRIPT_NOT_FOLLOWED = "script-not-followed"  # a code of a Problem, whose subject is the container
MISSING_NAMESPACE = "missing-namespace"  # another code
WEBHOOKS_NOT_CALLED = "webhooks-not-called"  # its subject is the Service or definition that would get the calls
SPLIT_JOBS = "split-jobs"  # the code of the warning that some jobs of a log are split over several nodes
UNKNOWN_COLUMNS = "unknown-columns"  # the code of the warning that some columns of a table are ignored
ONLY_CLAIMS = "only-claims"  # the code of what a Pod waits for, if that is nothing but its PersistentVolumeClaims
REPEATS_MAX = 3  # how many warnings with the same message and source are still listed separately


@dataclass(frozen=True)
class Problem(str):
    """One error or warning, with its location. Numbers count from 1, and are 0 if unknown. It is also the string that shows it."""

    source: str  # a file name, or the name of the argument or object concerned
    message: str
    document: int = 0  # the number of the YAML or JSON document in the source
    label: str = ""  # names the object that the problem is in
    line: int = 0
    column: int = 0
    code: str = ""  # names the kind of problem for programs, which must not match on the message
    subject: str = ""  # for some codes, the name that the problem is about

    def __new__(
        cls, source: str, message: str, document: int = 0, label: str = "", line: int = 0, column: int = 0, code: str = "",
        subject: str = "",
    ) -> Self:  # fmt: skip
        """Make the string."""
        where = [f"document {document}" + (f" ({label})" if label else "")] if document else []
        if label and not document:
            where.append(label)
        if line:
            where.append(f"line {line}" + (f", column {column}" if column else ""))
        return super().__new__(cls, ": ".join(filter(None, [source, ", ".join(where), message])))

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self), astuple(self)


class ManifestError(Error, ValueError):
    """Input that cannot be read or applied. ``problems`` has every problem that was found, and ``str()`` lists one per line."""

    def __init__(self, problems: Sequence[Problem]) -> None:
        super().__init__("\n".join(_error_lines(problems)))
        self.problems = tuple(problems)

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self), (self.problems,)


def _error_lines(problems: Sequence[Problem]) -> Iterator[str]:
    """Yield a line for each problem, but only one for all objects that lack the same Namespace."""
    unreported = Counter(each.message for each in problems if each.code == MISSING_NAMESPACE)
    for problem in problems:
        count = unreported.pop(problem.message, 0) if problem.code == MISSING_NAMESPACE else 1
        if count:
            yield str(problem) if count == 1 else f"{problem}; other objects need it too"


def has_problem(error: BaseException | None, code: str) -> bool:
    """Return whether an error, or one that has caused it, has a problem with this code."""
    if isinstance(error, ManifestError) and any(each.code == code for each in error.problems):
        return True
    return error is not None and has_problem(error.__cause__, code)


def refusal(source: str, message: str) -> ManifestError:
    """Return a ManifestError that concerns a whole input source."""
    return ManifestError([Problem(source, message)])


def merge_script_notices(warnings: Iterable[Any], in_full: bool = False) -> list[Any]:
    """Replace several warnings about scripts that are not followed by one, at the end. With ``in_full``, it quotes them all."""
    given: list[Any] = list(warnings)
    notices = list(dict.fromkeys(each for each in given if isinstance(each, Problem) and each.code == SCRIPT_NOT_FOLLOWED))
    if len(notices) < 2:
        return given
    others = [each for each in given if code_of(each) != SCRIPT_NOT_FOLLOWED]
    if in_full:
        return [*others, "; ".join(notices)]
    pods = list(dict.fromkeys(each.source for each in notices))
    named = ", ".join(pods[:REPEATS_MAX]) + (f" and {len(pods) - REPEATS_MAX:,} more" if len(pods) > REPEATS_MAX else "")
    return [*others, f"{len(notices):,} scripts are not followed to their end, so a later failure would not show: {named}"]


def deduplicate_warnings(warnings: Iterable[object]) -> Iterator[str]:
    """Yield the distinct warnings. If a message occurs more than ``REPEATS_MAX`` times in one source, yield it once with a count."""
    groups: dict[object, list[str]] = {}
    for text, warning in {str(each): each for each in merge_script_notices(warnings)}.items():
        key = (warning.source, warning.message) if isinstance(warning, Problem) else text
        groups.setdefault(key, []).append(text)
    for texts in groups.values():
        if len(texts) <= REPEATS_MAX:
            yield from texts
        else:
            yield f"{texts[0]} (and {len(texts) - 1:,} more like it)"
