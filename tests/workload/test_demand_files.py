"""A time series gives the same demand however a person or a monitoring tool saved it, or an error that names the cause."""

import json

import pytest

from kubesim.kernel.time import DAY, HOUR
from kubesim.workload.amounts import StepSeries
from kubesim.workload.demand import read_demand, read_demands

FIRST, SECOND = "2026-03-01T23:00:00Z", "2026-03-02T00:00:00Z"
SAMPLES = {"metric": {}, "values": [[1772406000.781, "1"], [1772409600.781, "1200.5"]]}
POINTS = [{"Timestamp": SECOND, "Sum": 1200.5, "Unit": "Count"}, {"Timestamp": FIRST, "Sum": 1, "Unit": "Count"}]
TIMES = {
    "hour": (0, 1),
    "Hour of day": (0, 1),
    "time (min)": (0, 60),
    "elapsedMs": (0, 3_600_000),
    "days": (46082.5, "46082.541666666666666666"),
    "time": ("12:00 AM", "1:00 am"),
    "date": (202603012300, 202603020000),
    "datetime": ("2026/03/01 11:00 PM", "2026/03/02 0:00"),
    "timestamp": (1772406000 * 10**9, 1772409600 * 10**9),
    "t": ("1.772406E+12", "1772409600000.0"),
    "date,time": ("2026-03-01,23:00", "2026-03-02,00:00"),
}
FILES = {header: f"{header},cpu\n{first},1\n{second},1200.5\n" for header, (first, second) in TIMES.items()} | {
    "thousands": 'time,cpu\n0,1\n1800,N/A\n3600,"1,200.5"\n',
    "Grafana's series as rows": f"Series;Time;Value\nweb;{FIRST};1\nweb;{SECOND};1.200,5\n",
    "Grafana's gaps": "Time,web\n0,1\n1800,undefined\n3600,1200.5\n",
    "promtool": json.dumps([SAMPLES]),
    "InfluxDB": f"name,tags,time,mean\nweb,,{FIRST},1\nweb,,{SECOND},1200.5\n",
    "Prometheus": json.dumps({"status": "success", "data": {"resultType": "matrix", "result": [SAMPLES]}}),
    "CloudWatch data": json.dumps({"MetricDataResults": [{"Timestamps": [SECOND, FIRST], "Values": [1200.5, 1]}]}, indent=2),
    "CloudWatch statistics": json.dumps({"Label": "RequestCount", "Datapoints": POINTS}),
    "JSON columns": json.dumps({"time": [0, 3600], "cpu": [1, 1200.5]}),
}


@pytest.fixture
def saved(tmp_path):
    def save(text):
        (tmp_path / "load").write_text(text)
        return tmp_path / "load"

    return save


@pytest.mark.parametrize("text", FILES.values(), ids=FILES)
def test_each_form_gives_the_same_series(text, saved):
    expected = StepSeries((0, HOUR), (1, 1200.5))
    assert read_demand("cpu", saved(text)) == expected
    assert list(read_demands(saved(text))[""].values()) == [expected]


def test_dates_without_dashes_are_days_apart(saved):
    assert read_demand("cpu", saved("date,cpu\n20260228,1\n20260301,2\n")).times_ns == (0, DAY)


def test_times_of_day_start_again_for_each_workload(saved):
    demands = read_demands(saved("time,workload,cpu\n08:00,a,1\n25:00,a,2\n08:00,b,3\n"))
    assert demands == {"a": {"cpu": StepSeries((8 * HOUR, 25 * HOUR), (1, 2))}, "b": {"cpu": StepSeries((8 * HOUR,), (3,))}}


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("time,cpu\n23:00,1\n00:00,2\n", "load:3: the time of day goes back"),
        ("time,cpu\n46082.5,1\n46082.75,2\n", "load:2: .* a spreadsheet's number for a date"),
        ("time,cpu\n01/03/2026 10:00,1\n", "load:2: time: '01/03/2026 10:00'; expected"),
        ("time,cpu\n0,1\n,2\n", "load:3: time: ''; expected"),
        ("time,cpu\n-5,1\n", "load:2: time: '-5'; expected 0 or more"),
        ("time,workload,cpu\n0,a,1\n60,b,2\n", "rows for 2 workloads"),
        (json.dumps({"data": {"result": [SAMPLES, SAMPLES]}}), "there are 2 series"),
        (json.dumps({"status": "error"}), "this JSON is no time series"),
    ],
)
def test_an_ambiguous_file_is_refused(text, message, saved):
    with pytest.raises(ValueError, match=message):
        read_demand("cpu", saved(text))


@pytest.mark.parametrize("text", [json.dumps([SAMPLES, SAMPLES]), f"Series;Time;Value\nweb;{FIRST};1\napi;{FIRST};2\n"])
def test_several_series_are_refused_as_such(saved, text):
    with pytest.raises(ValueError, match="there are 2 series; expected one"):
        read_demand("cpu", saved(text))


def test_a_byte_rate_is_a_custom_metric_and_no_amount_of_memory(saved):
    path = saved("Time,web\n0,1 B/s\n3600,1.5 kB/s\n")
    assert read_demand("traffic", path) == StepSeries((0, HOUR), (1, 1500))
    with pytest.raises(ValueError, match="'1 B/s'"):
        read_demand("memory", path)
