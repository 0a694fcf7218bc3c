"""Batsim's workloads. A job is a gang with a Pod for each whole machine."""

from collections.abc import Mapping
from typing import Any

import numpy as np

from kubesim.workload.traces.formats.common import Jobs, Size, lines_of, make_nodes, new_frame
from kubesim.workload.traces.options import Reading
from kubesim.workload.traces.tables.content import Content

FILES = ()
DEPTH_MAX = 20  # of profiles within profiles


def matches(content: Content) -> bool:
    """Whether this is JSON with jobs and profiles."""
    return isinstance(content.json, dict) and isinstance(content.json.get("jobs"), list) and "profiles" in content.json


def read(content: Content, reading: Reading) -> Jobs:
    """Read the jobs whose profile has a fixed time. Without other nodes, each of the ``nb_res`` machines has one CPU."""
    jobs, profiles = content.json["jobs"], content.json["profiles"]
    if not (jobs and all(isinstance(job, dict) for job in jobs) and isinstance(profiles, dict)):
        raise ValueError(f'{content.name}: expected at least one object in "jobs", and an object "profiles"')
    keys = {"name": "id", "arrival": "subtime", "instances": "res", "time_limit": "walltime", "owner": "user", "profile": "profile"}
    columns = {field: [job.get(key) for job in jobs] for field, key in keys.items()}
    frame = new_frame(content.name, lines_of(content.text, "subtime", len(jobs)), **columns)
    frame.headers |= {field: (key, "") for field, key in keys.items()}
    frame.require("profile", np.array([name in profiles for name in frame.cells["profile"].texts()]), 'a name in "profiles"')
    frame.require("instances", frame.numbers("instances") > 0, "1 or more machines")
    known: dict[str, float] = {}
    frame.set("duration", np.array([_seconds(profiles, name, known) for name in frame.cells["profile"].texts()]))
    frame.skip(np.isnan(frame.numbers("duration")), "jobs whose profile models computation and has no fixed time", reading.warn)
    frame.set("time_limit", np.maximum(frame.numbers("time_limit"), 0))
    millicores = reading.machine.get("cpu", 1000) if reading.needs_nodes else reading.size("cpu", content.name, "res counts machines")
    frame.set("cpu", millicores, "m")
    frame.set("gang", 1)
    count, size = content.json.get("nb_res"), Size(millicores, reading.machine.get("memory", 0))
    return Jobs(frame, make_nodes({size: count}, content.name) if reading.needs_nodes and isinstance(count, int) else ())


def _seconds(profiles: Mapping[str, Any], name: str, known: dict[str, float], depth: int = 0) -> float:
    """The time of a delay, or of a sequence of delays; NaN for any other profile."""
    if name not in known:
        profile = profiles[name] if isinstance(profiles.get(name), dict) and depth < DEPTH_MAX else {}
        parts, repeat, delay = profile.get("seq"), profile.get("repeat", profile.get("nb", 1)), profile.get("delay")
        if isinstance(parts, list) and isinstance(repeat, int) and "fork" not in str(profile.get("type")).lower():
            known[name] = repeat * sum(_seconds(profiles, str(part), known, depth + 1) for part in parts)
        else:
            known[name] = delay if isinstance(delay, int | float) else np.nan
    return known[name]
