"""A trace gives the same Pods however its file was saved, and a bad cell is named with its line."""

import re

import pytest

from kubesim.workload.node_sources import make_nodes
from kubesim.workload.traces.reading import read_node_csv, read_trace

CLEAN = "name,arrival,duration,cpu,memory\na,0,1500,0.5,1Gi\nb,90,60,2,512Mi\n"
SAME = {
    "BOM and CRLF": ("\ufeff" + CLEAN.replace("\n", "\r\n")).encode(),
    "UTF-16 with tabs": CLEAN.replace(",", "\t").encode("utf-16"),
    "decimal commas": "sep=;\n" + CLEAN.replace(",", ";").replace("0.5", "0,5").replace("1500", "1.500"),
    "a separator after each row": CLEAN.replace("\n", ",\n"),
    "thousands": CLEAN.replace("1500", '"1,500"'),
    "title and blank rows": "Jobs, May\n\n" + CLEAN.replace("\n", "\n,,,,\n\n"),
    "headers with units": "Name, Arrival (ms), Duration (minutes), CPU milli, Memory [GiB]\nA, 0, 25, 500, 1\nB, 90000, 1, 2000, 0.5\n",
    "cells with units": "name,arrival,duration,cpu,memory\nb,1m30s,0:01:00,2,512 MiB\na,0s,25m,500m,1Gi\n",
    "timestamps": CLEAN.replace("a,0", "a,2024-05-01 09:00:00").replace("b,90", "b,2024-05-01T11:01:30+02:00"),
    "Unix times": CLEAN.replace("a,0", "a,1700000000").replace("b,90", "b,1700000090"),
    "openb's columns": "name,cpu_milli,memory_mib,creation_time,deletion_time,scheduled_time\na,500,1024,0,1507,7\nb,2000,512,90,150,\n",
}
BAD = {
    CLEAN + "\nTotal,,1560,2.5,\n": ":5: 'Total' looks like a totals row",
    "arrival,duration,cpu\n0,1,1\n1,2,1\n2,3,1\n3,6,3\n": ":5: this looks like a totals row",
    CLEAN.replace("60", "#REF!"): ":3: duration: '#REF!'; expected a number of seconds",
    CLEAN.replace("60", "-60"): ":3: duration: '-60'; expected 0 or more",
    CLEAN.replace("60", "1e99"): ":3: duration: '1e99'; expected a run time from 0 to 10 years",
    CLEAN.replace("512Mi", "512"): ":3: memory: '512'; expected a unit",
    CLEAN.replace("0.5", "0,5"): ":2: the row has 6 cells; expected 5",
    CLEAN.replace("memory", "memory,").replace("0.5", "0,5"): ":2: the row has 6 cells; expected 5",
    CLEAN.replace("\n", ",\n").replace("0.5", "0,5"): ":2: the row has 7 cells; expected 5",
    CLEAN[:-9]: ":3: the row has 3 cells; expected 5",
    CLEAN.replace("b,", '"b,'): ":3: unexpected end of data",
    CLEAN.replace("b,90", "a,0"): ":3: name: 'a'; expected a name that differs",
    CLEAN.replace("duration", "length"): ":1: column 'duration' is missing",
    CLEAN.replace("memory", "cores"): ":1: columns 'cpu' and 'cores' both give the cpu",
    "arrival;duration;cpu\n0;1.500;1\n": ":2: duration: '1.500'; expected an unambiguous number: write 1500 or 1.5000",
    "arrival,duration,cpu\n45413.395833,1,1\n": ":2: arrival: '45413.395833'; expected a timestamp in place of",
    "arrival,duration,gpu\n0,1,1.5\n": ":2: gpu: '1.5'; expected a whole number of GPUs",
    "": ": there are no rows",
}


@pytest.fixture
def save(tmp_path):
    def write(content):
        path = tmp_path / "trace.csv"
        path.write_bytes(content if isinstance(content, bytes) else content.encode())
        return path

    return write


@pytest.mark.parametrize("content", SAME.values(), ids=SAME)
def test_saved_forms_give_the_same_pods(content, save):
    assert read_trace(save(content)) == read_trace(save(CLEAN))


def test_notes_in_an_unnamed_last_column_are_ignored_with_a_warning(save):
    warnings = []
    noted = CLEAN.replace("\n", ",\n").replace("1Gi,", "1Gi,ask Ana")
    assert read_trace(save(noted), warn=warnings.append) == read_trace(save(CLEAN))
    assert [each.partition(":1: ")[2] for each in warnings] == ["ignoring columns without a header, at these positions: 6"]


@pytest.mark.parametrize(("content", "message"), BAD.items(), ids=BAD.values())
def test_a_mistake_is_named_with_its_line(content, message, save):
    with pytest.raises(ValueError, match=re.escape("trace.csv" + message)):
        read_trace(save(content))


def test_optional_columns_reach_the_pod_and_unknown_ones_are_named(save):
    with pytest.warns(UserWarning, match="unknown columns: 'prio'"):
        (stay,) = read_trace(save("arrival,duration,gpus,labels,node_selector,example.com/fpga,prio\n5,9,2,a=b;c=d,e=f,1,3\n")).stays
    spec = stay.pod["spec"]
    assert (stay.pod["metadata"]["labels"], spec["nodeSelector"]) == ({"a": "b", "c": "d"}, {"e": "f"})
    assert spec["containers"][0]["resources"]["limits"] == {"example.com/fpga": "1", "nvidia.com/gpu": "2"}


def test_a_row_of_nodes_with_a_count_and_a_price(save):
    nodes = read_node_csv(save("Name;Count;CPU;Memory;Price\nbig;2;16;64 GiB;0,75 €\n"))
    assert [node["metadata"]["name"] for node in nodes] == ["big-1", "big-2"]
    assert (nodes[1]["status"]["allocatable"]["memory"], *nodes[1]["metadata"]["annotations"].values()) == ("64Gi", "0.75")


@pytest.mark.parametrize("header", ["name", "host", "hostname", "HOSTNAMES", "NODELIST"])
def test_a_host_that_is_listed_for_each_partition_is_refused(tmp_path, header):
    path = tmp_path / "nodes.csv"
    path.write_text(f"{header},CPUS,memory_mib\nc01,16,64000\nc02,32,64000\n")
    assert [node["metadata"]["name"] for node in read_node_csv(path, print)] == ["c01", "c02"]
    path.write_text(f"{path.read_text()}c01,16,64000\n")
    with pytest.raises(ValueError, match=r"nodes.csv:4: .*'c01'.*nodes.csv:2; a node needs one row, also if it is in several partitions$"):
        read_node_csv(path, print)


SINFO_LONG = """NODELIST   NODES PARTITION       STATE CPUS    S:C:T MEMORY TMP_DISK WEIGHT AVAIL_FE REASON
c01            1     main*        down   16    2:8:1  64000        0      1   (null) Not responding
"""
SINFO_LISTINGS = [
    SINFO_LONG,
    f"$ sinfo -Nl\nMon May 05 09:00:00 2025\n{SINFO_LONG}",
    "NODELIST   NODES PARTITION STATE\nc01            1     main* idle\n",
    "PARTITION AVAIL  TIMELIMIT  NODES  STATE NODELIST\nmain*        up   infinite      2   idle c[01-02]\n",
]


@pytest.mark.parametrize("name", ["nodes.txt", "nodes.csv"])
@pytest.mark.parametrize("listing", SINFO_LISTINGS, ids=range(len(SINFO_LISTINGS)))
def test_a_listing_of_sinfo_gets_the_command_that_prints_a_table(tmp_path, name, listing):
    path = tmp_path / name
    path.write_text(listing)
    with pytest.raises(ValueError, match=r"a listing of `sinfo`.*echo name cpu memory_mib; sinfo"):
        make_nodes(path)
    path.write_text("name cpu memory_mib\nc01 16 64000\n")
    assert make_nodes(path)[0]["status"]["allocatable"]["memory"] == "64000Mi"


def test_the_mebibytes_of_sinfo_never_pass_for_bytes(tmp_path):
    path = tmp_path / "nodes.csv"
    path.write_text("NODELIST,CPUS,MEMORY\ngpu01,224,2063000\n")
    with pytest.raises(ValueError, match="rename the column to memory_mib"):
        make_nodes(path)
    path.write_text("NODELIST,CPUS,MEMORY\ngpu01,224,2Ti\n")
    assert make_nodes(path)[0]["status"]["allocatable"]["memory"] == "2Ti"


def test_a_range_of_hosts_is_not_one_node(tmp_path):
    path = tmp_path / "nodes.csv"
    path.write_text("NODELIST,CPUS,memory_mib\nc[01-16],16,64000\n")
    with pytest.raises(ValueError, match="expected one host in each row"):
        read_node_csv(path, print)
    path.write_text("NODELIST,count,CPUS,memory_mib\nc[01-16],16,16,64000\n")
    assert len(read_node_csv(path, print)) == 16
