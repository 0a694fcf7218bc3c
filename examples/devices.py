"""Pack or spread the jobs on GPUs that a DRA driver publishes? Replay the same jobs both ways, and compare how long each size waits.

``python examples/devices.py FILE.svg`` also draws the result.
"""

import sys
import uuid
from pathlib import Path

import numpy as np

import kubesim

DRIVER, GPU = "gpu.nvidia.com", "nvidia.com/gpu"
SIZES = (1, 2, 4, 8)
STRATEGIES = {"spreading": "LeastAllocated", "packing": "MostAllocated"}
COLOURS = {"spreading": "#ee7733", "packing": "#4477aa"}


def typed(kind, name, spec):
    return {"apiVersion": "resource.k8s.io/v1", "kind": kind, "metadata": {"name": name}, "spec": spec}


def gpu(node, number):
    """Return an H100 with the attributes and the capacity that NVIDIA's driver publishes."""
    texts = {"type": "gpu", "productName": "NVIDIA H100 80GB HBM3", "brand": "Nvidia", "architecture": "Hopper"}
    texts["uuid"] = f"GPU-{uuid.uuid5(uuid.NAMESPACE_DNS, f'{node}/{number}')}"
    texts["resource.kubernetes.io/pciBusID"] = f"0000:{0x18 + 16 * number:02x}:00.0"
    texts["resource.kubernetes.io/pcieRoot"] = f"pci0000:{0x15 + 32 * (number // 2):02x}"
    versions = {"cudaComputeCapability": "9.0.0", "driverVersion": "580.95.5", "cudaDriverVersion": "13.0.0"}
    attributes = {name: {"string": text} for name, text in texts.items()} | {name: {"version": text} for name, text in versions.items()}
    return {"name": f"gpu-{number}", "attributes": attributes, "capacity": {"memory": {"value": "81559Mi"}}}


def fleet(node_count):
    """Return the nodes, and the DeviceClass and ResourceSlices that give each of them eight GPUs."""
    selector = f'device.driver == "{DRIVER}" && device.attributes["{DRIVER}"].type == "gpu"'
    devices = [typed("DeviceClass", DRIVER, {"selectors": [{"cel": {"expression": selector}}], "extendedResourceName": GPU})]
    nodes = []
    for name in (f"gpu-{number}" for number in range(node_count)):
        status = {"allocatable": {"cpu": "96", "memory": "1Ti", "pods": "110"}}
        nodes.append({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name}, "status": status})
        pool = {"name": name, "generation": 1, "resourceSliceCount": 1}
        spec = {"driver": DRIVER, "nodeName": name, "pool": pool, "devices": [gpu(name, number) for number in range(8)]}
        devices.append(typed("ResourceSlice", f"{name}-{DRIVER}", spec))
    return nodes, devices


def draw_jobs(count, gpu_count):
    """Return jobs of an hour on average, which ask for 60 % of the GPUs."""
    rng = np.random.default_rng(0)
    sizes = rng.choice(SIZES, count, p=[0.6, 0.2, 0.1, 0.1])
    arrivals = rng.exponential(3600 * sizes.mean() / (0.6 * gpu_count), count).cumsum()
    rows = zip(arrivals.tolist(), rng.uniform(600, 6600, count).tolist(), sizes.tolist())
    return [{"arrival": arrival, "duration": duration, "cpu": 1, "gpu": size} for arrival, duration, size in rows]


def scheduler_config(strategy):
    arguments = {"scoringStrategy": {"type": strategy, "resources": [{"name": GPU, "weight": 1}]}}
    scores = {"disabled": [{"name": "*"}], "enabled": [{"name": "NodeResourcesFit"}]}
    return {"profiles": [{"plugins": {"score": scores}, "pluginConfig": [{"name": "NodeResourcesFit", "args": arguments}]}]}


def picture(waits_by_policy):
    """Return a bar chart as SVG."""
    scale = 300 / max(max(waits) for waits in waits_by_policy.values())
    parts = ['<text x="10" y="22" font-weight="bold">Mean wait of a job, by its number of GPUs</text>']
    for row, size in enumerate(SIZES):
        parts.append(f'<text x="10" y="{64 + 54 * row}">{size} GPU{"s" * (size > 1)}</text>')
        for number, (policy, waits) in enumerate(waits_by_policy.items()):
            y, width = 38 + 54 * row + 22 * number, max(scale * waits[row], 2)
            parts.append(f'<rect x="80" y="{y}" width="{width:.0f}" height="20" fill="{COLOURS[policy]}"/>')
            parts.append(f'<text x="{86 + width:.0f}" y="{y + 15}">{waits[row]:.1f} min, {policy}</text>')
    opening = '<svg xmlns="http://www.w3.org/2000/svg" width="560" height="256" font-family="sans-serif" font-size="14">'
    return "\n".join([opening, '<rect width="560" height="256" fill="white"/>', *parts, "</svg>\n"])


def main(job_count=600, node_count=20, path=None):
    nodes, devices = fleet(node_count)
    jobs = draw_jobs(job_count, 8 * node_count)
    sizes = np.array([job["gpu"] for job in jobs])
    waits_by_policy = {}
    print("policy     nodes in use  GPUs stranded  mean wait with 1, 2, 4 and 8 GPUs")
    for policy, strategy in STRATEGIES.items():
        results = kubesim.replay(jobs, nodes, manifests=devices, scheduler_config=scheduler_config(strategy))
        waits = waits_by_policy[policy] = [results.jobs.array("wait")[sizes == size].mean() / 60 for size in SIZES]
        in_use, stranded = results.metrics["nodes_in_use"], results.metrics["gpu_fragmentation"]
        print(f"{policy:9}  {in_use:12.1f}  {100 * stranded:11.1f} %  {', '.join(f'{wait:.1f}' for wait in waits)} min")
    if path is not None:
        Path(path).write_text(picture(waits_by_policy), encoding="utf-8")


if __name__ == "__main__":
    main(path=sys.argv[1] if len(sys.argv) > 1 else None)
