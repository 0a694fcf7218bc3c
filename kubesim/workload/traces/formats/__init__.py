"""Readers for the file formats of public job traces. Each converts its format to a table with the fields of ``rows.POD_FIELDS``.

Every module defines ``matches(content)``, which detects the format, ``read(content, context)``, which yields the table in pieces, and
``FILES``, the usual names of its job files without suffixes. If the trace comes with a list of machines, it also defines ``NODE_FILES`` and
``read_nodes``. If other tables can look like it, ``is_other_table(content, mapping)`` tells them apart by the user's column mapping.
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
