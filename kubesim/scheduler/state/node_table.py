"""The scheduler's table of nodes, as numpy arrays with one row per node: allocatable and used amounts, taints, labels and Pods.

A node name has a row while its Node or any of its Pods exists; a new name gets the lowest free row. As in upstream's cache, a Pod can
arrive before its Node (``alive_N`` is 0 then). ``node_log`` and ``pod_log`` record the rows that change, so that caches update only those.
``undo_log`` reverts the changes of a *trial*, which is a tentative change such as a dry run of preemption. To save time, that log can
defer a change and update only the used resources; ``undo_log.complete()`` makes the deferred changes in full.

Array suffixes give the dimensions: N rows (``capacity``, of which ``row_count`` were ever used), and R resource columns. CPU is in
millicores, and other resources are in their base units. A Pod's ``facts`` are its parsed spec.

Upstream: pkg/scheduler/framework/types.go (NodeInfo), backend/cache/cache.go.
"""

import heapq
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from typing import Any, NamedTuple, Protocol, cast

import numpy as np
from numpy.typing import NDArray

from kubesim._core.scheduler.changes import ChangeLog
from kubesim._core.scheduler.copies import Copies
from kubesim._core.scheduler.counts import Counts
from kubesim._core.scheduler.gpus import GpuColumns
from kubesim._core.scheduler.placement import Demand, Rows
from kubesim._core.scheduler.reading import demand_of
from kubesim._core.scheduler.residents import PodAccounting
from kubesim._core.scheduler.resources import ROWS_PER_BLOCK
from kubesim._core.scheduler.undo import UndoLog
from kubesim.api.gpus import GPU, devices_of, share_of
from kubesim.api.memo import evict_if_full
from kubesim.api.resources import CPU, EPHEMERAL_STORAGE, MEMORY, PODS, node_amounts
from kubesim.scheduler.state.affinity_terms import NO_TERMS
from kubesim.scheduler.state.arrays import Bools, Ints, RowsOrAll, grown, read_only_view
from kubesim.scheduler.state.intern import Interner
from kubesim.scheduler.state.node_columns import ClaimTable, ImageTable, LabelColumn, LabelColumns, PortTable
from kubesim.scheduler.state.pod_facts import PodFacts, PodInfo
from kubesim.scheduler.state.pod_index import PodIndex
from kubesim.scheduler.state.table_check import check_rows
from kubesim.types import Labels, Object

Taint = tuple[str, str, str]  # (key, value, effect)
INITIAL_CAPACITY = 64
SIZES_MAX = 256  # how many parsed node sizes are kept
GROWTH_DIVISOR = 8  # a full table grows by only 1/8, because every cached mask and score array is as long as the table
INITIAL_COLUMNS = 8
FULL_REFRESH_DIVISOR = 8
RECENT_CHANGES = 32
NO_LABELS: Labels = {}
FIXED_COLUMNS = (CPU, MEMORY, EPHEMERAL_STORAGE)
_NO_TAINTS: tuple[Taint, ...] = ()


class _NodeArrays(NamedTuple):
    """The arrays that ``NodeTable`` shows under the same names."""

    allocatable_NR: Ints
    used_NR: Ints
    # The cpu and memory requests that scoring uses, with defaults for containers that request none (upstream's NonZeroRequested).
    nonzero_used_N2: Ints
    pod_count_N: Ints
    pod_count_max_N: Ints
    alive_N: NDArray[np.uint8]
    volume_count_N: Ints  # the sum of ``PodFacts.volume_count``
    unschedulable_N: NDArray[np.uint8]
    taint_set_N: NDArray[np.int32]  # indexes into ``taint_sets``

    @classmethod
    def zeros(cls, capacity: int) -> "_NodeArrays":
        return cls(
            allocatable_NR=np.zeros((capacity, INITIAL_COLUMNS), np.int64),
            used_NR=np.zeros((capacity, INITIAL_COLUMNS), np.int64),
            nonzero_used_N2=np.zeros((capacity, 2), np.int64),
            pod_count_N=np.zeros(capacity, np.int64),
            pod_count_max_N=np.zeros(capacity, np.int64),
            alive_N=np.zeros(capacity, np.uint8),
            volume_count_N=np.zeros(capacity, np.int64),
            unschedulable_N=np.zeros(capacity, np.uint8),
            taint_set_N=np.zeros(capacity, np.int32),
        )

    def of_rows(self) -> tuple[Any, ...]:
        """Return the arguments of the compiled ``Rows``."""
        return self.allocatable_NR, self.used_NR, self.nonzero_used_N2, self.pod_count_N, self.pod_count_max_N, self.alive_N


class DeviceCounts(Protocol):
    """The devices of DeviceClasses as resources. ``DeviceInventory`` (plugins/devices) implements this."""

    @property
    def classes(self) -> Mapping[str, str]:
        """The name of the DeviceClass of each resource."""

    def counts(self, resource: str) -> tuple[Ints, Ints] | None:
        """Return how many devices of a resource each row has, and how many of those are allocated; None if it is no DeviceClass."""

    def counts_at(self, resource: str, row: int) -> tuple[int, int]:
        """Like ``counts`` for one row, with zeros for any other resource."""

    def claimed_count(self, pod: PodInfo, resource: str) -> int:
        """Return how many devices of a resource a Pod's unallocated claims ask for by an exact count."""


class NodeTable:
    """The scheduler's nodes and their Pods. The public arrays are read-only views."""

    def __init__(self, capacity: int = INITIAL_CAPACITY) -> None:
        self.capacity = _whole_blocks(max(1, capacity))
        self.row_count = 0
        self.node_count = 0
        # Three version counters, by which caches detect that they are stale:
        self.node_epoch = 0  # incremented by each change to a node that can matter to plugins
        self.label_epoch = 0  # incremented when a node is added, removed or relabelled
        self.array_epoch = 0  # incremented when the arrays are replaced by longer ones
        self.columns: Interner[str] = Interner(FIXED_COLUMNS)  # numbers the resource names
        self._writable = _NodeArrays.zeros(self.capacity)
        self._show_arrays()
        self.taint_sets: Interner[tuple[Taint, ...]] = Interner([_NO_TAINTS])
        self.row_of: dict[str, int] = {}  # by node name; includes deleted nodes that still have Pods
        self.names: list[str | None] = []
        self.nodes: list[Object | None] = []
        self.labels: list[Mapping[str, str]] = []
        self.pods: list[dict[str, PodInfo]] = []  # by uid, in the order of their arrival
        self.copies = Copies(self.nodes, self.pods)  # for user code
        self.ports = PortTable()  # the host ports in use
        self.index_of_pods = PodIndex()  # counts Pods by their labels, for inter-Pod affinity and topology spread
        self.claims = ClaimTable()  # the PersistentVolumeClaims in use
        self.priorities = Counts()  # the number of Pods by priority
        self.images = ImageTable()
        self.node_log = ChangeLog()
        self.pod_log = ChangeLog()
        self.start_log = ChangeLog()  # the rows where a Pod's start time became known; only preemption reads it
        # A Cython view of the arrays. ``rows.touch(row)`` tells it that a row has changed.
        self.rows = Rows(*self._writable.of_rows())
        self.rows.column_count = len(self.columns)
        self.pod_accounting = PodAccounting(self)  # the compiled part of ``add_pod`` and ``remove_pod``
        self.undo_log = UndoLog(self.rows)
        self.gpus = GpuColumns(self, GPU, share_of, devices_of)  # the free part of each GPU, for Pods that share GPUs
        self.reserved_gpus: dict[int, set[int]] | None = None  # by row: the only GPUs that a batch queue lets the next Pods have
        self.devices: DeviceCounts | None = None  # set once there is a DeviceClass or a Pod with claims
        self.logs_every_update = False  # for custom plugins, which may read any field of a Node
        self._free_rows: list[int] = []  # a heap
        # By the id of a ``status.allocatable``, which the nodes of a pool share: that object, its amounts by column and its Pod limit.
        self._sizes: dict[int, tuple[Object, Ints, int]] = {}
        self._label_columns = LabelColumns()
        self._index = np.zeros(0, np.int64)  # all rows
        self._last_positions: tuple[int, ...] = ()  # the arguments of the last ``changed_rows``, then the ends of both logs at that time
        self._last_changed_rows: list[int] | None = None  # the last result of ``changed_rows``

    # ---- reading -------------------------------------------------------------------------------------------------------------

    def has_pods_below(self, priority: int) -> bool:
        """Whether any Pod has a lower priority; O(different priorities)."""
        return self.pod_accounting.has_pods_below(priority)

    def find(self, name: str) -> int:
        """The row of a node that exists, or -1."""
        row = self.row_of.get(name, -1)
        return row if row >= 0 and self.nodes[row] is not None else -1

    def node_rows(self) -> list[int]:
        """The rows of the nodes that exist, ascending."""
        return [row for row, node in enumerate(self.nodes) if node is not None]

    def named_N(self, names: frozenset[str] | None) -> Bools:
        """Return a new bool array (row_count,) that marks the nodes with these names, or all nodes for None."""
        if names is None:
            return self.alive_N[: self.row_count].astype(bool)
        named_N = np.zeros(self.row_count, bool)
        named_N[[row for row in map(self.find, names) if row >= 0]] = True
        return named_N

    def changed_rows(self, node_position: int, pod_position: int) -> list[int] | None:
        """Return the distinct rows that changed since these log positions, or None if many may have. Do not modify the list."""
        positions = (node_position, pod_position, self.node_log.end, self.pod_log.end)
        if positions != self._last_positions:  # a plugin's filter and score pass the same positions
            nodes, pods = self.node_log.since(node_position), self.pod_log.since(pod_position)
            self._last_positions = positions
            # The end of a long log may show that many rows changed, which spares reading all of it.
            if nodes is None or pods is None or (len(pods) > RECENT_CHANGES and self.are_many(len({*pods[-RECENT_CHANGES:]}))):
                self._last_changed_rows = None
            else:
                rows = nodes + pods
                self._last_changed_rows = list(dict.fromkeys(rows)) if len(rows) > 1 else rows
        return self._last_changed_rows

    def are_many(self, row_count: int) -> bool:
        """Return whether computing this many rows again would cost about as much as computing all."""
        return row_count * FULL_REFRESH_DIVISOR > self.row_count

    def take[Scalar: np.generic](self, array: NDArray[Scalar], rows: RowsOrAll) -> NDArray[Scalar]:
        """The rows of an array: a view of all ``row_count`` when ``rows`` is None, else a copy of those."""
        return array[: self.row_count] if rows is None else array[rows]

    def index(self, rows: RowsOrAll) -> Ints:
        """Return ``rows``, or all row numbers for None. That array is read-only."""
        if rows is not None:
            return rows
        if len(self._index) != self.row_count:
            self._index = read_only_view(np.arange(self.row_count, dtype=np.int64))
        return self._index

    def zeros(self, rows: RowsOrAll, dtype: type = np.int64) -> NDArray[Any]:
        """Return a new array with a zero for each of ``rows``."""
        return np.zeros(len(self.index(rows)), dtype)

    def amounts(self, resource: str, rows: RowsOrAll = None) -> tuple[Ints, Ints]:
        """Return the allocatable and the used amount of a resource. On a node that has none, the devices of its DeviceClass count."""
        column = self.column(resource)
        allocatable, used = self.take(self.allocatable_NR[:, column], rows), self.take(self.used_NR[:, column], rows)
        counts = None if self.devices is None else self.devices.counts(self.columns[column])
        if counts is None:
            return allocatable, used
        total, allocated = (self.take(each, rows) for each in counts)
        has_devices = (allocatable == 0) & (total != 0)
        return np.where(has_devices, total, allocatable), np.where(has_devices, allocated, used)

    def gpu_free(self, rows: RowsOrAll = None) -> Ints:
        """Return the free thousandths of each GPU of these K rows: (K, G), with 0 where a node has fewer than G GPUs."""
        return self.take(read_only_view(self.gpus.free()), rows)

    def gpu_largest(self, rows: RowsOrAll = None) -> Ints:
        """Return the largest request that fits on each row, in thousandths: all unused GPUs, or else the largest remainder of one."""
        return self.take(self.gpus.largest(), rows).astype(np.int64)

    def rows_with(self, used_NR: Ints, nonzero_used_N2: Ints, pod_count_N: Ints) -> Rows:
        """Return a compiled view of these nodes with another usage."""
        return Rows(*self._writable._replace(used_NR=used_NR, nonzero_used_N2=nonzero_used_N2, pod_count_N=pod_count_N).of_rows())

    def label_column(self, key: str) -> LabelColumn:
        """The values of a label key as numbers; O(N) the first time a key is asked for."""
        return self._label_columns.column(key, self.labels, self.capacity)

    def evaluate_taints(self, evaluate: Callable[[tuple[Taint, ...]], int], rows: RowsOrAll) -> Ints:
        """Return ``evaluate(taints)`` for each row. It is called once for each distinct set of taints on these rows. O(rows)."""
        set_ids = self.take(self.taint_set_N, rows)
        set_count = len(self.taint_sets)
        # ``bincount`` is faster, but scans every set that a node has ever had. An autoscaler's taints hold the time, so each is new.
        ids_in_use = np.bincount(set_ids).nonzero()[0].tolist() if set_count <= len(set_ids) else set(set_ids.tolist())
        result_by_set = np.empty(set_count, np.int64)
        for set_id in ids_in_use:
            result_by_set[set_id] = evaluate(self.taint_sets[set_id])
        return result_by_set[set_ids]

    def demand(self, facts: PodFacts) -> Demand:
        """Return the requests of a parsed Pod spec by column: cpu, memory, ephemeral storage, then others by name. Cached in ``facts``."""
        return demand_of(facts, self.exact_column)

    def column(self, resource: str) -> int:
        """Return the column of a resource, and add one if it has none. "gpu" is short for nvidia.com/gpu."""
        is_short = resource == "gpu" and self.columns.find(resource) < 0
        return self.exact_column(GPU if is_short else resource)

    def exact_column(self, resource: str) -> int:
        """Like ``column``, for a name as an API object has it."""
        column = self.columns.intern(resource)
        if column == self.rows.column_count:
            self.rows.column_count += 1
        if column >= self.allocatable_NR.shape[1]:
            self._replace_arrays(self._writable._replace(allocatable_NR=_wider(self.allocatable_NR), used_NR=_wider(self.used_NR)))
        return column

    # ---- nodes ---------------------------------------------------------------------------------------------------------------

    def set_node(self, node: Object) -> None:
        """Add a node or replace it by its new state. An unchanged part costs only an identity test. A malformed node changes nothing."""
        name = node["metadata"]["name"]
        row = self._row_for(name)
        old = self.nodes[row]
        if old is node:
            return
        changed = old is None
        if old is None:
            self.node_count += 1
            self._writable.alive_N[row] = 1
        try:
            changed |= self._set_labels(row, node)
            self.label_epoch += changed
            changed |= self._set_spec(row, node, old)
            changed |= self._set_allocatable(row, node, old)
            self._set_images(row, node, old)
        except Exception:
            self._restore_node(row, name, old)
            raise
        self.nodes[row] = node
        if changed or self.logs_every_update:
            self.rows.touch(row)
            self.node_log.append(row)
            self.node_epoch += 1

    def note_device_change(self, rows: Iterable[int], is_resized: bool) -> None:
        """Tell the caches that devices of some rows were allocated or released, or with ``is_resized`` that they came or went."""
        self.node_epoch += is_resized
        for row in rows:
            self.rows.touch(row)
            (self.node_log if is_resized else self.pod_log).append(row)

    def _restore_node(self, row: int, name: str, old: Object | None) -> None:
        """Clear a row that was written in part, and give it its former node."""
        self.nodes[row] = {}
        self.remove_node(name)
        if old is not None:
            self.reclaim(row, name)
            self.set_node(old)

    def copy_nodes(self, other: "NodeTable") -> None:
        """Fill this empty table with the nodes of another. Each keeps its row, because the row order breaks ties between nodes."""
        for name in other.columns:
            self.exact_column(name)
        for row, node_name in enumerate(other.names):
            self._row_for(node_name or f"/{row}")  # a free row gets a placeholder that no node can be named
        for row, node in enumerate(other.nodes):
            if node is not None:
                self.set_node(node)
            elif other.names[row] is None:
                self._release_if_empty(row)

    def remove_node(self, name: str) -> None:
        """Remove a node. Its Pods stay until they are removed. Unknown names are ignored."""
        row = self.find(name)
        if row < 0:
            return
        self.nodes[row] = None
        self.node_epoch += 1
        self.label_epoch += 1
        self.node_count -= 1
        self._writable.alive_N[row] = 0
        self._writable.allocatable_NR[row] = 0
        self._writable.pod_count_max_N[row] = 0
        self._writable.unschedulable_N[row] = 0
        self._writable.taint_set_N[row] = 0
        self.labels[row] = NO_LABELS
        self._label_columns.set(row, NO_LABELS)
        self.images.set(row, None)
        self.rows.touch(row)
        self.node_log.append(row)
        self._release_if_empty(row)

    def _set_labels(self, row: int, node: Object) -> bool:
        """Store the node's labels, and return whether they changed."""
        labels = node["metadata"].get("labels") or NO_LABELS
        old = self.labels[row]
        if labels is old:
            return False
        self.labels[row] = labels
        if labels == old:
            return False
        self._label_columns.set(row, labels)
        return True

    def _set_spec(self, row: int, node: Object, old: Object | None) -> bool:
        """Store the node's taints and its unschedulable flag, and return whether they changed."""
        spec = node.get("spec") or {}
        if old is not None and old.get("spec") is spec:
            return False
        if old is None and "taints" not in spec and "unschedulable" not in spec:  # a free row has neither
            return False
        taints = tuple([(taint["key"], taint.get("value") or "", taint["effect"]) for taint in spec.get("taints") or ()])
        taint_set = self.taint_sets.intern(taints)
        unschedulable = bool(spec.get("unschedulable"))
        changed = self.taint_set_N.item(row) != taint_set or self.unschedulable_N.item(row) != unschedulable
        self._writable.taint_set_N[row] = taint_set
        self._writable.unschedulable_N[row] = unschedulable
        return changed

    def _set_allocatable(self, row: int, node: Object, old: Object | None) -> bool:
        """Store the node's allocatable amounts and its Pod limit, and return whether they changed."""
        allocatable = (node.get("status") or {}).get("allocatable") or {}
        old_allocatable = ((old.get("status") or {}).get("allocatable") or {}) if old is not None else None
        if allocatable is old_allocatable or allocatable == old_allocatable:
            return False
        size = self._sizes.get(id(allocatable))
        if size is None or size[0] is not allocatable or len(size[1]) != self.allocatable_NR.shape[1]:
            amounts = node_amounts(allocatable)
            columns = {self.exact_column(name): amount for name, amount in amounts.items() if name != PODS}  # it may widen the arrays
            size_R = np.zeros(self.allocatable_NR.shape[1], np.int64)
            for column, amount in columns.items():
                size_R[column] = amount
            evict_if_full(self._sizes, SIZES_MAX)
            size = self._sizes[id(allocatable)] = (allocatable, size_R, amounts.get(PODS, 0))
        _, self._writable.allocatable_NR[row], self._writable.pod_count_max_N[row] = size
        return True

    def _set_images(self, row: int, node: Object, old: Object | None) -> None:
        images = (node.get("status") or {}).get("images")
        old_images = (old.get("status") or {}).get("images") if old is not None else None
        if images is not old_images:
            self.images.set(row, images)
            self.rows.has_images |= bool(images)
            self.node_epoch += 1

    # ---- Pods ----------------------------------------------------------------------------------------------------------------

    def add_pod(self, info: PodInfo, node_name: str) -> int:
        """Add a Pod to a node and return the row. O(its resources and ports)."""
        row = self.row_of.get(node_name, -1)
        if row < 0:
            row = self._row_for(node_name)
        facts = info.facts
        if facts.demand is None:
            self.demand(facts)
        self.pod_accounting.add_to_row(info, row)
        if facts.host_ports:
            self.ports.add(row, facts.host_ports)
        if facts.volume_count:
            self._writable.volume_count_N[row] += facts.volume_count
        if facts.claims:
            self.claims.add(info.namespace, facts.claims)
        return row

    def update_pod_index(self, info: PodInfo) -> None:
        """Update the Pod index after a Pod's labels or deletion timestamp changed."""
        key = info.group_key()
        # ``indexed_group_key`` is the key under which the index has the Pod. Its affinity terms are unchanged, so none are passed.
        if info.indexed_group_key is not None and key != info.indexed_group_key:
            self.index_of_pods.add(info.row, info.indexed_group_key, NO_TERMS, sign=-1)
            self.index_of_pods.add(info.row, key, NO_TERMS)
            info.indexed_group_key = key
            self.pod_log.append(info.row)

    def remove_pod(self, info: PodInfo) -> None:
        """Remove a Pod from its node. Raises KeyError if it is not there."""
        row = info.row
        self.pod_accounting.remove_from_row(info)
        if info.facts.host_ports:
            self.ports.add(row, info.facts.host_ports, sign=-1)
        if info.facts.volume_count:
            self._writable.volume_count_N[row] -= info.facts.volume_count
        if info.facts.claims:
            self.claims.add(info.namespace, info.facts.claims, sign=-1)
        self._release_if_empty(row)

    # ---- trials --------------------------------------------------------------------------------------------------------------

    @contextmanager
    def trial(self, row: int) -> Iterator[None]:
        """Restore a row's Pods at the end of the block, and drop the changes from ``pod_log``, so that no cache is invalidated.

        Inside the block, ``pod_log`` may be read only through ``changed_rows``. Any other reader would keep changes that are then dropped.
        """
        self.undo_log.complete()
        mark = self.undo_log.mark()
        self.undo_log.record(self._rewind_pod_log, self.pod_log.end)
        self.save_pods(row)
        try:
            yield
        finally:
            self.undo_log.undo(mark)

    def _rewind_pod_log(self, end: int) -> None:
        """Drop the entries of ``pod_log`` after ``end``, unless ``changed_rows`` has already read beyond that position."""
        if not self._last_positions or self._last_positions[-1] <= end:  # [-1] is where ``pod_log`` ended at that read
            self.pod_log.rewind(end)

    def save_pods(self, row: int) -> None:
        """Record a row's Pods, and their order, in the undo log."""
        self.undo_log.complete()
        self.undo_log.record(self.restore_pods, row, self.names[row] or "", dict(self.pods[row]))

    def restore_pods(self, row: int, name: str, saved: dict[str, PodInfo]) -> None:
        """Make a row hold exactly the saved Pods, in their order."""
        pods = self.pods[row]
        if saved != pods:
            for info in [info for uid, info in pods.items() if saved.get(uid) is not info]:
                self.remove_pod(info)
            for info in [info for uid, info in saved.items() if uid not in pods]:
                self.reclaim(row, name)
                self.add_pod(info, name)
        pods.clear()
        pods.update(saved)

    def save_node(self, name: str) -> None:
        """Record a node's current state, or its absence, in the undo log."""
        row = self.find(name)
        node = self.nodes[row] if row >= 0 else None
        if node is None:
            self.undo_log.record(self.remove_node, name)
        else:
            self.undo_log.record(self.set_node, node)
            self.undo_log.record(self.reclaim, row, name)

    def reclaim(self, row: int, name: str) -> None:
        """Give a freed row back to its last node. Rows break ties, so an undone removal must not move a node to a lower free row."""
        if self.names[row] is None:
            self._free_rows.remove(row)
            heapq.heapify(self._free_rows)
            self.names[row] = name
            self.row_of[name] = row

    # ---- rows ----------------------------------------------------------------------------------------------------------------

    def _row_for(self, name: str) -> int:
        """Return the row of a node name, assigning it the lowest free row if it has none."""
        row = self.row_of.get(name, -1)
        if row >= 0:
            return row
        if self._free_rows:
            row = heapq.heappop(self._free_rows)
            self.names[row] = name
        else:
            row = self.row_count
            if row == self.capacity:
                self._grow()
            self.row_count += 1
            self.names.append(name)
            self.nodes.append(None)
            self.labels.append(NO_LABELS)
            self.pods.append({})
        self.row_of[name] = row
        return row

    def _release_if_empty(self, row: int) -> None:
        """Free a row that has neither node nor Pods."""
        name = self.names[row]
        if name is not None and self.nodes[row] is None and not self.pods[row]:
            del self.row_of[name]
            self.names[row] = None
            heapq.heappush(self._free_rows, row)

    def _grow(self) -> None:
        self.capacity += _whole_blocks(self.capacity // GROWTH_DIVISOR)
        self._label_columns.grow(self.capacity)
        self.array_epoch += 1
        self._replace_arrays(_NodeArrays._make(grown(array, self.capacity) for array in cast("tuple[Any, ...]", self._writable)))

    def _replace_arrays(self, larger: _NodeArrays) -> None:
        self._writable = larger
        self._show_arrays()
        self.rows.bind(*larger.of_rows())

    def _show_arrays(self) -> None:
        """Set the public arrays. They are read-only, so that a plugin's arithmetic in place cannot change the nodes."""
        views = _NodeArrays._make(map(read_only_view, self._writable))
        self.allocatable_NR, self.used_NR, self.nonzero_used_N2 = views.allocatable_NR, views.used_NR, views.nonzero_used_N2
        self.pod_count_N, self.pod_count_max_N, self.volume_count_N = views.pod_count_N, views.pod_count_max_N, views.volume_count_N
        self.alive_N, self.unschedulable_N, self.taint_set_N = views.alive_N, views.unschedulable_N, views.taint_set_N

    def check(self) -> None:
        """Compare every array with one rebuilt from the nodes and the Pods. Raises AssertionError. O(everything)."""
        check_rows(self)
        free = [row for row in range(self.row_count) if self.names[row] is None]
        assert free == sorted(self._free_rows), (free, self._free_rows)
        self._label_columns.check(self.labels)


def is_resource_name(name: object) -> bool:
    """Return whether Kubernetes has a resource of this name that a Pod can use, or could have it as an extended resource."""
    return name in FIXED_COLUMNS or (isinstance(name, str) and ("/" in name or name.startswith(("hugepages-", "attachable-volumes-"))))


def _whole_blocks(row_count: int) -> int:
    """Round a number of rows up to a multiple of ``ROWS_PER_BLOCK``, because the compiled code groups rows into blocks of that size."""
    return -(-row_count // ROWS_PER_BLOCK) * ROWS_PER_BLOCK


def _wider(array: Ints) -> Ints:
    """Return a copy with twice the columns. The new columns are zero."""
    wider = np.zeros((array.shape[0], array.shape[1] * 2), array.dtype)
    wider[:, : array.shape[1]] = array
    return wider
