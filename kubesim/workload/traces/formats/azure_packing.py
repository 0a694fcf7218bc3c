"""Azure's packing trace of 2020, an SQLite database. A virtual machine is a Pod, and its tenant is its owner."""

from collections.abc import Sequence
from contextlib import closing
from typing import Any

import numpy as np

from kubesim.workload.traces.formats.common import Jobs, new_frame
from kubesim.workload.traces.options import MACHINE, Reading
from kubesim.workload.traces.tables.content import SQLITE, Content

FILES = ("packing_trace_zone_a_v1",)
REQUESTS = ("vmId", "tenantId", "vmTypeId", "priority", "starttime", "endtime")
TYPES = ("vmTypeId", "machineId", "core", "memory")
ROWS_AT_ONCE = 50_000


def matches(content: Content) -> bool:
    """Whether this is an SQLite database."""
    return content.raw.startswith(SQLITE)


def read(content: Content, reading: Reading) -> Jobs:
    """Read the requests that one kind of machine can host: that with ``id`` in the machine's size, or else that which hosts the most."""
    (name, tenant, kind, priority, start, end), types = (table.T for table in _tables(content))
    if not len(name) or not types.size:
        raise ValueError(f"{content.name}: there are no requests or no types; expected at least one of each")
    hosted = {int(each): int(np.isin(kind, types[0][types[1] == each]).sum()) for each in np.unique(types[1])}
    if (machine := reading.machine.get("id", max(hosted, key=hosted.__getitem__))) not in hosted:
        raise ValueError(f"{content.name}: there is no machineId {machine}; expected one of {', '.join(map(str, hosted))}")
    own = types[:, types[1] == machine]
    own = own[:, np.argsort(own[0])]
    row = np.minimum(np.searchsorted(own[0], kind), own.shape[1] - 1)
    arrival = np.maximum(start, 0)  # a negative start is before the trace began
    columns = {"name": name, "owner": tenant, "priority": (priority == 0).astype(int), "cpu": own[2][row], "memory": own[3][row]}
    frame = new_frame(content.name, np.arange(1, len(name) + 1), **columns, arrival=arrival, duration=np.maximum(end - arrival, 0))
    frame.headers |= {"arrival": ("starttime", "d"), "duration": ("endtime", "d"), "cpu": ("core", MACHINE), "memory": ("memory", MACHINE)}
    reading.warn(f"{content.name}: amounts are those on machineId {machine} (set another with --machine id=N)")
    reading.warn(f"{content.name}: disk and network requests are not modelled")
    frame.skip(own[0][row] != kind, f"requests of types that machineId {machine} does not host", reading.warn)
    return Jobs(frame)


def _tables(content: Content) -> list[Any]:
    import sqlite3

    try:
        with closing(sqlite3.connect(":memory:")) as database:
            database.deserialize(content.raw[:18] + b"\1\1" + content.raw[20:])  # a database in memory cannot be in WAL mode
            return [_select(database, columns, content.name) for columns in (REQUESTS, TYPES)]
    except sqlite3.Error as error:
        raise ValueError(f"{content.name}: the database is cut off or damaged: {error}") from None


def _select(database: Any, columns: Sequence[str], source: str) -> Any:
    """The rows of the table that has these columns, as floats."""
    for (table,) in database.execute("SELECT name FROM sqlite_master WHERE type = 'table'").fetchall():
        found = {name.lower() for (name,) in database.execute("SELECT name FROM pragma_table_info(?)", (table,))}
        if found.issuperset(map(str.lower, columns)):
            quoted = table.replace('"', '""')
            cursor = database.execute(f'SELECT {", ".join(f"CAST({each} AS REAL)" for each in columns)} FROM "{quoted}"')
            parts = (np.array(rows, float) for rows in iter(lambda: cursor.fetchmany(ROWS_AT_ONCE), []))  # noqa: B023
            return np.concatenate([np.zeros((0, len(columns))), *parts])
    raise ValueError(f"{source}: no table has the columns {', '.join(columns)}; expected Azure's packing trace")
