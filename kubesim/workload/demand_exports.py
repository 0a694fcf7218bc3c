"""Convert the JSON time series that Prometheus and CloudWatch export into table columns, for use as the load on a workload."""

import re
from typing import Any

EXPECTED = "a list of rows, columns by name, or the answer of a Prometheus range query or of CloudWatch"
# ``get-metric-data`` gives no unit. Its default label is the metric's name, perhaps after the dimensions. These names are percentages
# in EC2, ECS, Container Insights and the CloudWatch agent.
_PERCENTAGE = re.compile(r"(cpu|memory)_?(utilization|reservation|reserved_capacity)|mem_\w+_percent|cpu_usage_(active|idle|user|system)")
# The label of an expression that has made an amount of a percentage has a product or a unit. Other signs count only after the metric's
# name, since a dimension such as "core-api" or "app/1" precedes it.
_CONVERSION = re.compile(r"\*|\b(cores|vcpus?|bytes)\b")
_CONVERSION_AFTER_NAME = re.compile(r"core|vcpu|bytes|seconds|(/|\bx)\s*\d")


def columns_of(document: dict[str, Any], source: str) -> dict[str, list[Any]]:
    """Return the columns of a JSON document by name. ``source`` names the file in error messages. Raises ValueError."""
    try:
        return _columns(document, source)
    except (KeyError, TypeError, IndexError):
        raise ValueError(f"{source}: this JSON is no time series; expected {EXPECTED}") from None


def _columns(document: dict[str, Any], source: str) -> dict[str, list[Any]]:
    if isinstance(document.get("data"), dict):  # Prometheus: /api/v1/query_range
        samples = _single_series(document["data"]["result"], source)["values"]
        return {"time": [sample[0] for sample in samples], "value": [sample[1] for sample in samples]}
    if "MetricDataResults" in document:  # aws cloudwatch get-metric-data
        series = _single_series(document["MetricDataResults"], source)
        columns = {"time": list(series["Timestamps"]), "value": list(series["Values"])}
        if _is_percentage(str(series.get("Label"))):
            columns["Unit"] = ["Percent"] * len(columns["time"])  # as ``get-metric-statistics`` has it
        return columns
    if "Datapoints" in document:  # aws cloudwatch get-metric-statistics
        points = document["Datapoints"]
        return {name: [point[name] for point in points] for name in points[0]}
    if not all(isinstance(column, list) for column in document.values()):
        raise TypeError  # ``columns_of`` turns this into a ValueError with a message
    return document


def _is_percentage(label: str) -> bool:
    label = label.lower()
    name = _PERCENTAGE.search(label)
    if name is None:
        return False
    return not _CONVERSION.search(label) and not _CONVERSION_AFTER_NAME.search(label, name.end())


def _single_series(series: list[Any], source: str) -> Any:
    if len(series) != 1:
        raise ValueError(f"{source}: there are {len(series)} series; expected one, such as their sum")
    return series[0]
