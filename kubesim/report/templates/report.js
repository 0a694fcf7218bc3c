const packed = Uint8Array.from(atob(document.getElementById("chart-library").textContent), (letter) => letter.charCodeAt(0));
const library = document.createElement("script");
library.textContent = await new Response(new Blob([packed]).stream().pipeThrough(new DecompressionStream("gzip"))).text();
document.head.append(library);

const template = {{ chart_template | tojson }};

async function draw(chart) {
  const { data, layout } = JSON.parse(chart.nextElementSibling.textContent);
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
