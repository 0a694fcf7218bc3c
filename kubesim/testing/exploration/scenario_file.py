"""Scenarios as YAML: an ``Exploration`` with steps, or plain manifests."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from operator import methodcaller
from pathlib import Path
from typing import Any

from kubesim.api.documents import Document
from kubesim.api.files import load_documents
from kubesim.api.problems import ManifestError, Problem
from kubesim.cluster.cluster import Cluster
from kubesim.cluster.conditions import parse_condition
from kubesim.cluster.config import duration_ns
from kubesim.faults.scenario import API_VERSION
from kubesim.workload import manifests

KIND = "Exploration"
FIELDS = ("apiVersion", "kind", "metadata", "nodes", "ignore", "setup", "steps")
WAITS = ("runFor", "waitFor")
SETUP_KINDS = ("CustomResourceDefinition", "Namespace")
Action = Callable[[Cluster], object]
CONVERGE = methodcaller("run_until_converged")


@dataclass
class ScenarioFile:
    """What to do before and after the operator starts, and the arguments for ``explore``."""

    setup: list[Action] = field(default_factory=list)
    steps: list[Action] = field(default_factory=list)
    ignore: list[str] = field(default_factory=list)
    nodes: Any = 3

    def play(self, start_operator: Action, cluster: Cluster) -> None:
        """Run the scenario."""
        for action in (*self.setup, start_operator, *self.steps):
            action(cluster)


def read_scenario_file(path: str) -> ScenarioFile:
    """Read and check a file. Raises ManifestError, which names the line and the field."""
    documents = load_documents(path)
    if not any(isinstance(each.value, dict) and (each.value.get("kind") == KIND or "steps" in each.value) for each in documents):
        return _from_manifests(path)
    if len(documents) > 1:
        raise ManifestError([Problem(path, f"has {len(documents)} documents; expected one {KIND}, or only manifests")])
    return _Reader(path, documents[0]).read()


def _from_manifests(path: str) -> ScenarioFile:
    """CRDs and Namespaces are the setup. Each other object is a step, so a repeated one is an edit."""
    scenario = ScenarioFile()
    for item in manifests.read(path).items:
        apply = methodcaller("apply", item.object)
        if item.object["kind"] in SETUP_KINDS:
            scenario.setup.append(apply)
        else:
            scenario.steps += [apply, CONVERGE]
    if not scenario.setup and not scenario.steps:
        raise ManifestError([Problem(path, f"is empty; expected an {KIND} or manifests")])
    return scenario


class _Reader:
    def __init__(self, path: str, document: Document) -> None:
        self._path = path
        self._document = document

    @contextmanager
    def _at(self, place: str) -> Iterator[None]:
        try:
            yield
        except ValueError as error:
            raise ManifestError([Problem(self._path, f"{place}: {error}", line=self._document.line_of(place))]) from None

    def read(self) -> ScenarioFile:
        value = self._document.value
        with self._at(KIND):
            _check_fields(value, ("apiVersion", "kind", "steps"), FIELDS)
            if (value["apiVersion"], value["kind"]) != (API_VERSION, KIND):
                raise ValueError(f"expected apiVersion {API_VERSION} and kind {KIND}")
        scenario, steps = ScenarioFile(ignore=_listed(value.get("ignore"))), _listed(value["steps"])
        with self._at("nodes"):
            nodes = value.get("nodes", scenario.nodes)
            scenario.nodes = self._source(nodes) if isinstance(nodes, str) else nodes
        with self._at("setup"):
            scenario.setup = [self._action({"apply": value["setup"]})] if value.get("setup") else []
        for index, step in enumerate(steps):
            with self._at(f"steps[{index}]"):
                action = self._action(step)
            is_timed = any(wait in each for wait in WAITS for each in (steps[index - 1], step)) if index else True
            scenario.steps += [action] if is_timed else [CONVERGE, action]
        return scenario

    def _action(self, step: Any) -> Action:
        argument: Any
        verb, argument = next(iter(step.items())) if isinstance(step, dict) and len(step) == 1 else ("", None)
        if verb == "apply" and argument:
            return methodcaller("apply", *map(self._source, _listed(argument)))
        if verb == "patch":
            _check_fields(argument, ("kind", "name", "body"), ("namespace",))
            return methodcaller("patch", **argument, patch_type="json" if isinstance(argument["body"], list) else "merge")
        if verb == "delete":
            _check_fields(argument, ("kind", "name"), ("namespace",))
            return methodcaller("delete", **argument)
        if verb == "runFor":
            return methodcaller("run_for", duration_ns(verb, argument if isinstance(argument, str) else f"{argument}s"))
        if verb == "waitFor":
            parse_condition(str(argument))
            return methodcaller("run_until", argument)
        raise ValueError(f"is {step!r:.80}; expected exactly one of apply, patch, delete, runFor and waitFor")

    def _source(self, source: Any) -> Any:
        if isinstance(source, dict) or (isinstance(source, str) and "\n" in source):
            return source
        path = Path(self._path).parent / str(source)
        if not path.exists():
            raise ValueError(f"{path} does not exist; expected an object, or a path relative to this file")
        return path


def _listed(value: Any) -> list[Any]:
    return value if isinstance(value, list) else [] if value is None else [value]


def _check_fields(value: Any, required: tuple[str, ...], optional: tuple[str, ...]) -> None:
    known = dict.fromkeys((*required, *optional))
    for name in value if isinstance(value, dict) else ():
        if name not in known:
            raise ValueError(f"has the unknown field {name!r}; expected {', '.join(known)}")
    if not isinstance(value, dict) or not all(value.get(name) for name in required):
        raise ValueError(f"expected a mapping with {', '.join(required)}")
