"""Save what the kubelets have drawn for their Pods, so that a loaded cluster goes on with the same values, also with another seed.

The saved form is ``{Pod's uid: {"seed": ..., "exits": {container's name: [...]}}}``. ``seed`` is that of the Pod's ``Draws``. A container's
list has its restart count, the time of its exit or None, its exit code, and then the ``repr`` of each of its ``EXIT_FIELDS``. Those are the
settings that decided the exit. They show after loading whether a setting has been edited since.
"""

from collections.abc import Iterable
from dataclasses import fields, is_dataclass, replace
from hashlib import blake2b

from kubesim.kubelet.models.contract import ContainerBehaviour, Model
from kubesim.kubelet.models.default import DefaultModel, Latencies
from kubesim.kubelet.node_agent import TERMINAL, NodeAgent
from kubesim.kubelet.pod_state import NEVER_NS, NO_EXIT, Container, Exit
from kubesim.kubelet.pod_worker import PodWorker
from kubesim.types import Object

EXIT_FIELDS = ("run_for_ns", "exit_codes", "crashes")


def model_hash(model: Model) -> str:
    """Return a hash of a model's class and settings. The saved exits hold only for a model with the same hash."""
    if type(model) is DefaultModel:
        settings: object = model.latencies  # its other attributes decide no exit
    else:
        settings = _comparable(getattr(model, "__dict__", {}))
    return blake2b(f"{type(model).__qualname__} {settings!r}".encode(), digest_size=8).hexdigest()


def _comparable(value: object, parents: tuple[int, ...] = ()) -> object:
    """Return the numbers and strings in a value, in a form whose ``repr`` is the same in each process. Other objects give None."""
    if isinstance(value, int | float | str | Latencies):
        return value
    if id(value) in parents:
        return None
    parents = (*parents, id(value))
    if to_list := getattr(type(value), "tolist", None):  # an array, or one of numpy's numbers
        value = to_list(value)
    elif is_dataclass(value):
        value = {field.name: getattr(value, field.name, None) for field in fields(value)}
    if isinstance(value, dict):
        items = ((_comparable(key), _comparable(each, parents)) for key, each in value.items())
        return {key if isinstance(key, str) else repr(key): each for key, each in items if each not in (None, [], {})}
    if isinstance(value, set | frozenset):
        return sorted(repr(_comparable(each)) for each in value)
    if isinstance(value, list | tuple):
        return [_comparable(each, parents) for each in value]
    return value if isinstance(value, int | float) else None


def save_draws(agents: Iterable[NodeAgent]) -> Object:
    """Return the values of the Pods that have not ended."""
    saved: Object = {}
    for agent in agents:
        for worker in agent.started_workers():
            if worker.pod.get("status", {}).get("phase") in TERMINAL:
                continue
            entry: Object = {"seed": agent.draws[worker.uid].seed} if worker.uid in agent.draws else {}
            if exits := {each.parsed.name: _saved_exit(worker, each) for each in worker.state.containers if each.planned_exit}:
                entry["exits"] = exits
            if entry:
                saved[worker.uid] = entry
    return saved


def _saved_exit(worker: PodWorker, container: Container) -> list[object]:
    run_ns, code = container.planned_exit or NO_EXIT
    end_ns = container.started_ns + int(run_ns)
    behaviour = worker.behaviour.of(container.parsed.name)
    return [container.restarts, end_ns if end_ns < NEVER_NS else None, int(code), *(repr(getattr(behaviour, name)) for name in EXIT_FIELDS)]


def restored_exit(entry: Object, container: Container, behaviour: ContainerBehaviour) -> tuple[Exit, ContainerBehaviour] | None:
    """Return a running container's saved exit, and the behaviour that it then had; None if its Pod's ``entry`` lacks this start.

    The two behaviours differ if the kubelet had not yet seen an edit. An edited field of the old one holds only the ``repr`` of its value,
    which is enough to see that it has changed.
    """
    saved = entry.get("exits", {}).get(container.parsed.name)
    if saved is None:
        return None
    restarts, end_ns, code, *texts = saved
    if restarts != container.restarts:
        return None
    edited = {name: text for name, text in zip(EXIT_FIELDS, texts) if text != repr(getattr(behaviour, name))}
    planned = NO_EXIT if end_ns is None else (end_ns - container.started_ns, code)
    return planned, replace(behaviour, **edited)
