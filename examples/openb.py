"""Replay the openb trace, a production GPU cluster with 1,523 nodes and 8,152 Pods in 149 days, with a plugin that packs GPUs.

    python examples/openb.py FOLDER [--pods N] [--out DIRECTORY]

FOLDER holds openb_node_list_all_node.csv and openb_pod_list_default.csv (or .csv.gz), of github.com/alibaba/clusterdata
(cluster-trace-gpu-v2023).
"""

import argparse
from pathlib import Path

from gpu_share import GpuShare

import kubesim


def main() -> None:
    """Replay, print the summary, and save the tables."""
    parser = argparse.ArgumentParser(description="Replay the openb trace.")
    parser.add_argument("folder", type=Path)
    parser.add_argument("--pods", type=int, help="the first Pods only")
    parser.add_argument("--out", type=Path, help="a folder for the result tables")
    arguments = parser.parse_args()
    try:
        results = kubesim.replay(arguments.folder, limit=arguments.pods, scheduler_plugins=[GpuShare])
    except ValueError as error:
        parser.error(str(error))
    print(results)
    if arguments.out:
        results.save(arguments.out)


if __name__ == "__main__":
    main()
