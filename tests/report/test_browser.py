"""The HTML report in headless Chromium and Firefox."""

import json
from dataclasses import replace
from pathlib import Path

import pytest
from selenium.webdriver.support.wait import WebDriverWait

from kubesim import Cluster, Table, compare
from kubesim.report.document import Report, Section
from kubesim.testing import builders
from kubesim.workload.generators import deployment
from tests.browser import BROWSERS, log_of

pytestmark = pytest.mark.slow

MARKUP = "</script><img src=x><a href='x'>a</a> &amp; <b>b</b>"
TRACE = Path(__file__).resolve().parents[2] / "examples" / "trace"
DRAWN = "return [...document.querySelectorAll('.chart')].map(chart => chart.querySelectorAll('.js-line, .bars .point, .hm image').length)"


@pytest.fixture(scope="module", params=BROWSERS)
def browser(request, tmp_path_factory):
    with BROWSERS[request.param](tmp_path_factory.mktemp("profile")) as driver:
        driver.get("about:blank")
        log_of(driver, "performance"), log_of(driver, "browser")  # drop those of the start page
        yield driver


def show(browser, path, html, charts):
    """Open a page and check that it draws its charts, logs nothing, fetches nothing and has no element from MARKUP."""
    path.write_text(html, encoding="utf-8")
    browser.get(path.as_uri())
    if html.startswith("<iframe"):
        browser.switch_to.frame(0)
    WebDriverWait(browser, 120).until(lambda _: browser.execute_script("return document.body?.dataset.charts"))
    assert list(map(bool, browser.execute_script(DRAWN))) == [True] * charts
    assert log_of(browser, "browser") == []
    events = [json.loads(entry["message"])["message"] for entry in log_of(browser, "performance")]
    urls = {event["params"]["request"]["url"] for event in events if event["method"] == "Network.requestWillBeSent"}
    assert {url for url in urls if not url.startswith("data:")} == ({path.as_uri()} if browser.name == "chrome" else set())
    assert texts(browser, "img, a, b") == []


def texts(browser, selector):
    return browser.execute_script("return [...document.querySelectorAll(arguments[0])].map(each => each.textContent)", selector)


@pytest.fixture(scope="module")
def results():
    cluster = Cluster(2)
    cluster.apply(deployment("web", 5, "app:1", {"cpu": "4"}))
    cluster.inject("fail-node", node="node-1", at="1m", duration="2m")
    return cluster.run_for("5m").results()


def test_a_run_with_markup_in_its_labels(browser, tmp_path, results):
    marked = replace(results, nodes=Table({**results.nodes.columns, "zone": [MARKUP] * 2}), warnings=[MARKUP])
    show(browser, tmp_path / "run.html", marked.report(MARKUP).render(), charts=7)
    answer = "Deployment default/web was always available. 4 of 5 Pods scheduled, on 2 of 2 nodes; 1 still without a node."
    assert texts(browser, ".answer") == [answer]
    assert texts(browser, "h1, li, .wide .xtick text") == [MARKUP] * 3
    assert texts(browser, ".annotation") == ["fail-node"] * 5
    assert any("Insufficient cpu" in cell for cell in texts(browser, "td"))


def test_a_comparison_as_a_notebook_shows_it(browser, tmp_path):
    comparison = compare({"all": {}, MARKUP: {"nodes": 3}}, trace=TRACE, limit=15, seeds=2, workers="serial")
    show(browser, tmp_path / "notebook.html", comparison._repr_html_(), charts=10)
    assert texts(browser, ".legendtext").count(MARKUP) == 8 and MARKUP in texts(browser, "th")


def test_eight_variants_fit_the_page_and_a_figure_downloads_as_svg(browser, tmp_path):
    variants = {f"{count} nodes": {"nodes": count} for count in range(1, 9)}
    report = compare(variants, trace=TRACE, slice="6jobs", seeds=2, workers="serial").report()
    (tmp_path / "report.html").write_text(report.render(), encoding="utf-8")
    if browser.name == "chrome":
        downloads = tmp_path
        browser.execute_cdp_cmd("Browser.setDownloadBehavior", {"behavior": "allow", "downloadPath": str(downloads)})
    else:
        downloads = Path(browser.capabilities["moz:profile"])
    browser.get((tmp_path / "report.html").as_uri())
    WebDriverWait(browser, 120).until(lambda _: browser.execute_script("return document.body?.dataset.charts"))
    assert browser.execute_script("return [...document.querySelectorAll('.table')].every(each => each.scrollWidth <= each.clientWidth)")
    browser.find_element("css selector", "figcaption button").click()
    figure = downloads / "mean-job-completion-time-by-nodes.svg"
    WebDriverWait(browser, 120).until(lambda _: figure.exists() and figure.read_text().endswith("</svg>"))
    assert "nodes (count)" in figure.read_text() and "mean job completion time (" in figure.read_text()
    log_of(browser, "performance")


@pytest.fixture
def phone(browser):
    """A browser whose page is 390 pixels wide. No window can be that narrow."""
    if browser.name != "chrome":
        pytest.skip("only Chromium emulates a device")
    browser.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", {"width": 390, "height": 800, "deviceScaleFactor": 1, "mobile": False})
    yield browser
    browser.execute_cdp_cmd("Emulation.clearDeviceMetricsOverride", {})


def cut_off(browser, selector):
    script = """
        const isCut = (each) => each.getBoundingClientRect().right > document.documentElement.clientWidth;
        return [...document.querySelectorAll(arguments[0])].filter(isCut).map((each) => each.textContent);
    """
    assert texts(browser, selector)
    return browser.execute_script(script, selector)


def scrolling_tables(browser, selector):
    script = """
        const scrolls = (each) => each.scrollWidth > each.clientWidth || each.scrollHeight > each.clientHeight;
        return [...document.querySelectorAll(arguments[0])].filter(scrolls).map((each) => each.textContent);
    """
    return browser.execute_script(script, selector)


def test_long_words_do_not_push_the_numbers_of_a_table_off_a_phone(phone, tmp_path):
    rows = [("customresourcedefinitions.apiextensions.k8s.io", "update status", 22)]
    report = Report("kubesim run", "Done.", sections=[Section("Writes", ("resource", "operation", "writes"), rows)])
    (tmp_path / "report.html").write_text(report.render(), "utf-8")
    phone.get((tmp_path / "report.html").as_uri())
    assert cut_off(phone, "th, td") == []
    log_of(phone, "performance")


# The values that neither stand alone under their heading nor show it.
UNNAMED_CELLS = """
    const left = (each) => each.getBoundingClientRect().left;
    const sharesColumn = (cell) => [...cell.parentElement.cells].slice(1).some((other) => other !== cell && left(other) === left(cell));
    const isUnnamed = (cell) => sharesColumn(cell) && getComputedStyle(cell, "::before").content === "none";
    return [...document.querySelectorAll("td:not(:first-child)")].filter(isUnnamed).map((each) => each.textContent);
"""
BAR_NUMBER_HEIGHTS = "return [...document.querySelectorAll('.bartext')].map((each) => each.getBoundingClientRect().height)"


@pytest.mark.parametrize("variant_count", [2, 4, 5])
def test_a_comparison_names_its_sides_and_shows_all_numbers_on_a_phone(phone, tmp_path, variant_count):
    variants = {f"{count} nodes": {"nodes": count} for count in range(1, variant_count + 1)}
    (tmp_path / "report.html").write_text(compare(variants, trace=TRACE, limit=6, seeds=2, workers="serial").report().render(), "utf-8")
    phone.get((tmp_path / "report.html").as_uri())
    assert phone.title.startswith("kubesim compare: 1 nodes versus 2 nodes")
    assert cut_off(phone, "main > section :is(th, td, small)") == []
    WebDriverWait(phone, 120).until(lambda _: phone.execute_script("return document.body.dataset.charts"))
    phone.execute_script("for (const each of document.querySelectorAll('main > details')) each.open = true")
    assert scrolling_tables(phone, "main .table") == []
    assert phone.execute_script(UNNAMED_CELLS) == []
    heights = WebDriverWait(phone, 120).until(lambda _: phone.execute_script(BAR_NUMBER_HEIGHTS))
    assert min(heights) >= 11
    log_of(phone, "performance")


@pytest.mark.parametrize("device", ["browser", "phone"])
def test_the_heat_map_names_its_nodes_and_switches_its_view(request, browser, tmp_path, device):
    def tiles():
        return sorted(texts(browser, ".heatmap-label text"))

    request.getfixturevalue(device)
    cluster = Cluster([{"name": f"{name}.example.com", "cpu": 4, "memory": "8Gi"} for name in ("a", "b")])
    cluster.apply(builders.pod("web", cpu="1", memory="4Gi", nodeName="b.example.com"))
    (tmp_path / "report.html").write_text(cluster.run_for("1h").results().report().render(), "utf-8")
    browser.get((tmp_path / "report.html").as_uri())
    WebDriverWait(browser, 120).until(lambda _: browser.execute_script("return document.body?.dataset.charts"))
    assert cut_off(browser, ".views button") == []
    for view, expected in (("peak cpu", ["a0", "b25"]), ("peak memory", ["a0", "b50"])):
        browser.find_element("xpath", f"//button[text()='{view}']").click()
        assert tiles() == expected
    log_of(browser, "performance")


def test_the_size_is_bounded_at_5000_nodes_and_a_long_series(results):
    nodes = {name: values * 2500 for name, values in results.nodes.columns.items()}
    nodes |= {"name": [f"{index:063}" for index in range(5000)], "pool": [f"pool-{index % 40}" for index in range(5000)]}
    series = {name: values * 20_000 for name, values in results.series.columns.items()}
    series["time"] = list(range(len(series["time"])))
    series["pending_pods"][12_345] = 987_654
    html = replace(results, nodes=Table(nodes), series=Table(series)).report().render()
    assert len(html.encode()) < 4_000_000
    assert "987654" in html, "thinning keeps a peak"
