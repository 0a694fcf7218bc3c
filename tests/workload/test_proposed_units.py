"""The option that an error proposes has the unit that the header states. If that is unknown, the user is asked for it."""

import pytest

from kubesim import read_trace


@pytest.mark.parametrize(
    ("header", "cell", "unit"),
    [
        ("Run length (hh:mm)", "1:30", "min"),
        ("Duration (h:mm)", "1:30", "min"),
        ("Duration (mm:ss)", "1:30", "sec"),
        ("Run length (s)", "1:30", "sec"),
        ("Duration (dd:hh)", "1:12", "UNIT"),
        ("Duration (hh:mm)", "90", "UNIT"),
        ("Duration (ticks)", "90", "UNIT"),
        ("Duration [weeks]", "2", "UNIT"),
        ("Task duration (\u00b5s)", "90", "us"),
        ("Task duration (\u03bcs)", "90", "us"),
    ],
)
def test_the_proposed_unit_agrees_with_the_header(tmp_path, header, cell, unit):
    path = tmp_path / "jobs.csv"
    path.write_text(f"arrival,cpu,{header}\n0,1,{cell}\n", encoding="utf-8")
    with pytest.raises(ValueError, match="--column") as raised:
        read_trace(path)
    assert str(raised.value).rstrip("'").endswith(f":{unit}")
    assert ("replace UNIT by ns, us" in str(raised.value)) == (unit == "UNIT")


@pytest.mark.parametrize("zone", ["UTC", "UTC+01:00", "GMT-5"])
def test_a_time_zone_is_no_unit(tmp_path, zone):
    path = tmp_path / "jobs.csv"
    path.write_text(f"Submitted on ({zone}),duration,cpu\n1700000000000,90,1\n", encoding="utf-8")
    with pytest.raises(ValueError, match=r"--column '?arrival=[^-]*(-5\))?:ms"):
        read_trace(path)


def test_microseconds_with_their_sign_are_read(tmp_path):
    path = tmp_path / "jobs.csv"
    path.write_text("arrival,cpu,Duration (\u00b5s)\n0,1,90\n", encoding="utf-8")
    assert read_trace(path).duration_ns_J.tolist() == [90_000]
