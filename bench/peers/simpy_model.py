"""openb as a short SimPy script would model it: first fit on CPU, memory and pooled GPUs, without scores, devices or tables."""

import csv
import gzip
from pathlib import Path

import simpy


def read(folder: Path, stem: str) -> list[dict[str, str]]:
    """The rows of a file of the trace, which may be compressed."""
    path = next(folder.glob(f"{stem}.csv*"))
    with (gzip.open if path.suffix == ".gz" else open)(path, "rt", newline="") as file:
        return list(csv.DictReader(file))


def replay_openb(folder: Path) -> list[float]:
    """Return the wait of each Pod."""
    free = [[int(row["cpu_milli"]), int(row["memory_mib"]), 1000 * int(row["gpu"])] for row in read(folder, "openb_node_list_all_node")]
    environment, waits = simpy.Environment(), []
    freed = environment.event()

    def pod(row: dict[str, str]):
        nonlocal freed
        cpu, memory, gpu = int(row["cpu_milli"]), int(row["memory_mib"] or 0), int(row["num_gpu"]) * int(row["gpu_milli"])
        arrival = float(row["creation_time"])
        yield environment.timeout(arrival)
        while (node := next((each for each in free if each[0] >= cpu and each[1] >= memory and each[2] >= gpu), None)) is None:
            yield freed
        waits.append(environment.now - arrival)
        node[:] = node[0] - cpu, node[1] - memory, node[2] - gpu
        yield environment.timeout(float(row["deletion_time"]) - float(row["scheduled_time"] or arrival))
        node[:] = node[0] + cpu, node[1] + memory, node[2] + gpu
        freed.succeed()
        freed = environment.event()

    for row in read(folder, "openb_pod_list_default"):
        environment.process(pod(row))
    environment.run()
    return waits
