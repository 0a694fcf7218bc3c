"""The base class for the results of what-if commands, which load a dump of a real cluster and simulate a change, such as draining a node.
"""

from abc import ABC, abstractmethod
from collections.abc import Sequence
from dataclasses import asdict, dataclass, field

from kubesim.report import Report, Section
from kubesim.types import Object

TRAILING_KEYS = ("warnings", "assumptions")  # these come last in the JSON output


@dataclass(kw_only=True)
class Answer(ABC):
    """The result of a what-if question.

    Attributes:
        warnings: Circumstances that may make this answer wrong, the most specific first.
        assumptions: Other assumptions made when the cluster dump was loaded, which should not affect this answer.
    """

    warnings: list[str] = field(default_factory=list)
    assumptions: list[str] = field(default_factory=list)

    @property
    @abstractmethod
    def harmful(self) -> bool:
        """Whether the result should fail a CI pipeline. If so, the command exits with status 1."""

    @abstractmethod
    def __str__(self) -> str:
        """The answer in a sentence or two."""

    @abstractmethod
    def sections(self) -> Sequence[Section]:
        """The details, as tables."""

    @property
    def summary(self) -> str:
        """The answer in a sentence or two."""
        return str(self)

    def as_dict(self) -> Object:
        """The answer as ``--json`` prints it."""
        fields = asdict(self)
        return {
            "summary": str(self),
            "harmful": self.harmful,
            **{key: fields[key] for key in sorted(fields, key=TRAILING_KEYS.__contains__)},
        }

    def report(self) -> Report:
        """The answer as a report; ``report().write("answer.html")`` saves it."""
        title = f"kubesim {type(self).__name__.lower()}"
        sections = [each for each in self.sections() if each.rows]
        if self.assumptions:
            sections.append(Section("Other assumptions", ("Assumption",), [(each,) for each in self.assumptions]))
        return Report(title, str(self), verdict="bad" if self.harmful else "good", sections=sections, warnings=self.warnings)

    def _repr_html_(self) -> str:
        return self.report()._repr_html_()
