"""The methods of ``Cluster`` that run user code: controllers, operators, spawned functions and handlers for ``kubectl exec``."""

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from kubesim._base.extras import advice, package_of
from kubesim._lazy import preload
from kubesim.api.plain import from_numpy
from kubesim.api.problems import Problem
from kubesim.cluster.journal import Journal, recorded
from kubesim.cluster.objects import ObjectsMixin
from kubesim.cluster.programs.spawned import ClusterProcess
from kubesim.cluster.waiting.catch_up import CatchUp
from kubesim.hosting.contract import OperatorError, Program
from kubesim.hosting.threads.process import Process, bind, default_name
from kubesim.kernel.durations import RealDuration, real_duration_seconds
from kubesim.kernel.time import HOUR
from kubesim.kubelet.exec_rules import ExecResult, ExecRule, Respond, command_prefix, responder
from kubesim.types import Object
from kubesim.workload.sources import load, missing_namespaces

if TYPE_CHECKING:
    from kubesim.cluster.programs.reconciler import Mapper


class UserCodeMixin(ObjectsMixin):
    """Adds ``spawn``, ``add_controller``, ``add_operator`` and ``on_exec`` to ``Cluster``.

    ``supervisor`` manages the user code. ``journal`` records the ``@recorded`` calls, so that ``Cluster.fork`` can repeat them on a copy.
    """

    journal: Journal
    _catch_up: CatchUp
    _closed: bool
    run_until: Callable[..., Any]
    objects: Callable[..., Any]

    def spawn(self, function: Callable[..., Any], *arguments: Any, name: str | None = None, timeout: RealDuration = "30s") -> Process:
        """Run a plain or ``async`` function on the cluster's clock, until it returns or the cluster's ``with`` block ends.

        The function starts when the simulation next runs, and never runs concurrently with it. It can use ``time.sleep``, ``asyncio``, the
        clocks, this cluster's methods and the Kubernetes clients. An exception in it propagates from the current ``run_*`` call.

        Args:
            function: Called as ``function(*arguments)``, and again after each crash that a fault causes.
            *arguments: Its arguments.
            name: The name in the timeline and in faults; by default the function's.
            timeout: The function counts as hanging if it runs for this much real time without waiting for the cluster.

        Returns:
            A ``Process``, with ``join``, ``kill``, ``pause``, ``resume`` and ``restart``.

        Raises:
            TypeError: ``function`` is not callable.
            ValueError: The name is taken.
        """
        call = bind(function, arguments)
        if self._closed:
            raise RuntimeError("the cluster is closed; spawn inside its with block")
        previous = self.supervisor.controllers.get(name or "")
        if isinstance(previous, ClusterProcess) and not previous.is_alive and not previous.is_crashed:
            self.supervisor.remove(previous.name)
        name = self.supervisor.unused_name(name, default_name(function))
        run_until = partial(self.run_until, catch_up=False)  # ``join`` reads no status
        process = ClusterProcess(self.supervisor, call, name, real_duration_seconds("timeout", timeout), run_until)
        self.journal.abandon("a function was spawned in it")  # the reason why the cluster can no longer be forked
        self.supervisor.add(process)
        return process

    @recorded
    def add_controller(
        self,
        kind: str,
        reconcile: Callable[..., Any],
        owns: Sequence[str] = (),
        *,
        watches: "Mapping[str, Mapper] | None" = None,
        name: str | None = None,
    ) -> Program:
        """Call ``reconcile(client, namespace, name)`` whenever an object of ``kind`` changes, as controller-runtime does.

        An exception requeues the object with back-off (5 ms, doubling up to 1000 s). A returned duration (``"30s"``, a timedelta,
        or seconds) requeues it after that time.

        Args:
            kind: The kind to reconcile. Its CRD must have been applied.
            reconcile: A function, or a class with a ``reconcile`` or ``__call__`` method, which is instantiated again after each crash.
            owns: Kinds whose changes reconcile the owner named by their ownerReference with ``controller: true``.
            watches: Further kinds, each with a function from ``(client, obj)`` to the ``(namespace, name)`` pairs to reconcile.
            name: The name in the timeline and in faults; ``site-controller`` for the kind Site by default.

        Raises:
            ValueError: A kind is unknown, or the name is taken.
            TypeError: ``reconcile`` does not take these three arguments.
        """
        from kubesim.cluster.programs.reconciler import Reconciler

        controller = Reconciler(self.supervisor, name, kind, reconcile, owns, watches or {})
        self.supervisor.add(controller)
        self._catch_up.note_write()  # it has seen none of the writes so far
        return controller

    def add_operator(
        self,
        operator: str | Path | Callable[[], object] | Sequence[str | Path],
        *more: str | Path,
        namespaces: Sequence[str] = (),
        env: Mapping[str, str] | None = None,
        name: str | None = None,
        timeout: RealDuration = "30s",
        patience: RealDuration = "5s",
        service_account: str | None = None,
        role: Any = None,
        services: Mapping[str, str | int] | None = None,
    ) -> Program:
        """Run an unchanged operator against this cluster until the end of its ``with`` block. Needs the ``server`` extra.

        Args:
            operator: A kopf operator, which runs on the cluster's clock: its file, the name of its module (as for ``kopf run -m``),
                or a function that declares handlers. Or a command as a list: it runs as a process, with KUBECONFIG set.
            *more: Further files and modules of a kopf operator.
            namespaces: The namespaces or patterns that a kopf operator watches (``kopf run -n``); all by default.
            env: Environment variables for the operator.
            name: The name in the timeline and in faults; ``operator`` by default.
            timeout: An operator that has not started, or is still busy, after this much real time counts as hanging.
            patience: A command's timers run on the real clock. To let them fire, the simulation runs at real speed for this long
                after each change. A Go program from ``kubesim go build`` follows the cluster's clock instead.
            service_account: ``"NAMESPACE/NAME"``. The operator finds that ServiceAccount's files where a Pod has them. If a binding
                names it, the operator has only its permissions.
            role: Manifests with Roles and ClusterRoles, as for ``apply``. They are applied, and bound to the ServiceAccount.
            services: The mocks that stand in for Services, as in ``{"zookeeper.default:2181": "127.0.0.1:40123"}``.

        Raises:
            OperatorError: The operator does not start. The ``run_*`` methods raise this too, if it later exits or hangs.
        """
        timeout = real_duration_seconds("timeout", timeout)
        patience = real_duration_seconds("patience", patience)
        controller: Program
        try:
            from kubesim.server.programs.surroundings import Surroundings

            surroundings = Surroundings(service_account or (None if role is None else name or "operator"), services)
            if surroundings.account and not any(each["metadata"]["name"] == surroundings.namespace for each in self.objects("namespaces")):
                self.apply({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": surroundings.namespace}})
            if role is not None:
                self._grant(role, surroundings.subject)
            if isinstance(operator, str | Path) or callable(operator):
                preload("kubesim.server.kopf.operator")
                from kubesim.server.kopf.operator import Code, KopfOperator

                kopf_operator = KopfOperator(self.supervisor, name, Code([operator, *more], namespaces, env), timeout, surroundings)
                kopf_operator.on_full_pool = self.warnings.append
                controller = kopf_operator
            elif more or namespaces:
                raise ValueError("further files and namespaces apply to kopf operators; give a command its own arguments")
            else:
                from kubesim.server.programs.command import CommandOperator

                controller = CommandOperator(self.supervisor, name, operator, timeout, patience, env or {}, surroundings)
        except ModuleNotFoundError as error:
            raise OperatorError(f"an operator needs {package_of(error.name)}; {advice('server,clients')}") from None
        if surroundings.account:
            controller.account = surroundings.namespace, surroundings.account
        self.supervisor.add(controller)
        self._catch_up.note_write()  # it has seen none of the writes so far
        if controller.wall_clock_ns is not None and abs(controller.wall_clock_ns() - self.supervisor.kernel.now_ns) >= HOUR:
            message = "it runs on the real clock, but the cluster has another date; pass start_time=datetime.now(UTC)"
            self.warnings.append(Problem(controller.name, message, code="date"))
        return controller

    def _grant(self, sources: Any, subject: Object) -> None:
        """Apply manifests, and bind their roles to ``subject``. A Role without a namespace goes to the subject's."""
        from kubesim.workload.render import render

        objects = [item.object for item in load(*(sources if isinstance(sources, list | tuple) else [sources]), render=render).items]
        roles = [each for each in objects if each["kind"] in ("Role", "ClusterRole")]
        if not roles:
            raise ValueError("role has no Role or ClusterRole; expected manifests with at least one")
        granted = [each for each in objects if each not in roles]
        for role in roles:
            kind, name = role["kind"], role["metadata"]["name"]
            place = {"namespace": role["metadata"].get("namespace") or subject["namespace"]} if kind == "Role" else {}
            metadata = {"name": f"{name}:{subject['namespace']}:{subject['name']}", **place}
            reference = {"apiGroup": "rbac.authorization.k8s.io", "kind": kind, "name": name}
            binding = {"apiVersion": role["apiVersion"], "kind": f"{kind}Binding", "metadata": metadata, "roleRef": reference}
            granted += [{**role, "metadata": {**role["metadata"], **place}}, {**binding, "subjects": [subject]}]
        manifest = load(*granted, render=render)
        self.apply(*missing_namespaces(manifest, self.objects("namespaces")), manifest)

    @recorded
    def on_exec(
        self,
        command: str | Sequence[str],
        result: ExecResult | Respond | str | bytes = "",
        *,
        pod: str = "*",
        container: str = "*",
        namespace: str = "*",
        reads_stdin: bool = False,
    ) -> ExecRule:
        """Set what a command returns when a client execs it in a running container, also within ``sh -c``. A later rule wins.

        Args:
            command: The start of the command, such as ``"redis-cli ping"``. With ``""`` the rule answers every command.
            result: Its standard output, or an ``ExecResult``. Or a function from an ``ExecCall`` to one of these; if that returns
                None, earlier rules and then the built-in programs answer. If it raises, the command exits with 1, and the exception
                propagates from the current ``run_*`` call, or from the next call of a served cluster.
            pod: The Pod's name, or a pattern such as ``"db-*"``.
            container: The same for the container.
            namespace: The same for the namespace.
            reads_stdin: Wait until the client has closed standard input, and pass it in ``ExecCall.stdin``.

        Returns:
            The rule. Its ``calls`` are the commands that it has answered.
        """
        prefix = command_prefix(from_numpy(command))
        rule = ExecRule(prefix, responder(result), namespace, pod, container, reads_stdin, on_error=self.supervisor.fail)
        self.supervisor.plane.kubelets.exec_rules.append(rule)
        return rule
