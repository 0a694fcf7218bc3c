const packed = Uint8Array.from(atob(document.getElementById("chart-library").textContent), (letter) => letter.charCodeAt(0));
const library = document.createElement("script");
library.textContent = await new Response(new Blob([packed]).stream().pipeThrough(new DecompressionStream("gzip"))).text();
document.head.append(library);

const template = {{ chart_template | tojson }};

const isNarrow = matchMedia("(max-width: 40rem)").matches;

// Swap the rows and columns of a heat map, so that its tiles keep room for their names in a narrow window.
function turnUpright([map], layout) {
  const turned = (grid) => grid?.[0].map((_, column) => grid.map((row) => row[column]));
  for (const name of ["z", "text", "hovertext"]) map[name] = turned(map[name]);
  for (const { args } of layout.updatemenus[0].buttons) args[0].z = args[0].z.map(turned);
  const [zones, pools] = [layout.xaxis, layout.yaxis];
  layout.xaxis = { ...pools, autorange: true, side: "top" };
  layout.yaxis = { ...zones, autorange: "reversed", side: "left", tickangle: -90 };
  layout.height = 100 + Math.min(40 * map.z.length, 720);
}

// Plotly shrinks a bar's number to the width of the bar. Horizontal bars can be as thick as their numbers need.
function turnSideways(bars, layout) {
  for (const each of bars) Object.assign(each, { x: each.y, y: each.x, orientation: "h", hoverinfo: "x+name", constraintext: "none" });
  [layout.xaxis, layout.yaxis] = [layout.yaxis, { ...layout.xaxis, autorange: "reversed" }];
  const height = 120 + bars[0].y.length * (8 + 15 * bars.length);
  Object.assign(layout, { height, hovermode: "y unified", legend: {}, margin: { r: 45 } });
}

// Plotly's own buttons do not wrap, and the keyboard does not reach them.
function showViewButtons(chart, views) {
  const group = Object.assign(document.createElement("div"), { className: "views" });
  for (const [index, { label, args }] of views.entries()) {
    const button = Object.assign(document.createElement("button"), { innerHTML: label, ariaPressed: String(index === 0) }); // `label` is escaped
    button.onclick = () => {
      for (const each of group.children) each.ariaPressed = String(each === button);
      Plotly.restyle(chart, ...args);
    };
    group.append(button);
  }
  chart.before(group);
}

async function draw(chart) {
  const { data, layout } = JSON.parse(chart.nextElementSibling.textContent);
  if (data[0]?.type === "heatmap") {
    if (isNarrow) turnUpright(data, layout);
    showViewButtons(chart, layout.updatemenus.pop().buttons);
    layout.margin.b = 10;
  }
  if (isNarrow && data[0]?.type === "bar" && !data[0].orientation) turnSideways(data, layout);
  chart.style.height = `${layout.height ?? template.layout.height}px`;
  await Plotly.newPlot(chart, data, { ...layout, template }, { responsive: true, displayModeBar: false });
  const download = chart.parentElement.querySelector("button");
  const filename = chart.ariaLabel.toLowerCase().replace(/[^\p{L}\p{N}]+/gu, "-");
  const size = { width: chart.parentElement.classList.contains("wide") ? 960 : 520, height: chart.clientHeight };
  download.onclick = () => Plotly.downloadImage(chart, { format: "svg", filename, ...size });
  download.hidden = false;
}

// A chart in a closed section has no width yet, so it is drawn when the section opens.
for (const section of document.querySelectorAll("main > details")) {
  section.addEventListener("toggle", () => section.querySelectorAll(".chart").forEach(draw), { once: true });
}
for (const chart of document.querySelectorAll("main > section .chart")) await draw(chart);
document.body.dataset.charts = "drawn";
