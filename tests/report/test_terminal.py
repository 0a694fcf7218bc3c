"""Reports as text: they fit their width, lose no cell, and cannot act on the terminal."""

from kubesim.report import Cell, Report, Section
from kubesim.report.terminal import render


def test_columns_that_do_not_fit_go_into_further_tables():
    names = [f"variant-number-{index}" for index in range(12)]
    text = render("answer", [Section("", ("metric", *names), [("mean wait", *(Cell(f"{index} s", "+5 %") for index in range(12)))])], 100)
    assert max(map(len, text.splitlines())) <= 100 and text.count("mean wait") == 3
    assert all(name in text and f"{index} s (+5 %)" in text for index, name in enumerate(names))


def test_long_cells_wrap_and_names_stay_whole():
    text = render("word " * 30, [Section("", ("name", "why"), [("shop/payments-7df8dfd6c4-2n86w", "because " * 40 + "x" * 150)])], 60)
    assert max(map(len, text.splitlines())) <= 60 and "shop/payments-7df8dfd6c4-2n86w" in text
    assert (text.count("because"), text.count("x")) == (40, 150) and " \n" not in text


def test_names_stay_text():
    name = "a\x1b[2J\x9b\u202e\r[red]"
    text = str(Report(name, name, sections=[Section(name, (name,), [(Cell(name, name),)], name)]))
    assert text.count(r"a\x1b[2J\x9b\u202e\r[red]") == 6
