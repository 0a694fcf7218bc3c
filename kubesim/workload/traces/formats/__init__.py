"""The formats of public traces. Each module turns its files into the fields of ``trace_rows``.

A module has ``matches(content)``, ``read(content, reading)`` and ``FILES``, the names of its jobs' files without suffixes. One whose
folder may have a list of machines also has ``NODE_FILES`` and ``read_nodes(content, reading)``.
"""

from kubesim.workload.traces.formats import (
    alibaba_batch,
    alibaba_gpu_2025,
    alibaba_spot_2026,
    azure_packing,
    batsim,
    google_2011,
    gpu_jobs,
    philly,
    plain,
    sacct,
    swf,
)

FORMATS = {  # in the order in which they are tried
    "azure-packing": azure_packing,
    "batsim": batsim,
    "philly": philly,
    "swf": swf,
    "sacct": sacct,
    "alibaba-gpu-2025": alibaba_gpu_2025,
    "alibaba-spot-2026": alibaba_spot_2026,
    "alibaba-batch": alibaba_batch,
    "google-2011": google_2011,
    "helios": gpu_jobs,
    "table": plain,
}
ALIASES = {"acme": "helios", "chronus": "helios", "openb": "table", "slurm": "sacct", "csv": "table"}
