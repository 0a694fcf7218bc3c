const packed = Uint8Array.from(atob(document.getElementById("chart-library").textContent), (letter) => letter.charCodeAt(0));
const library = document.createElement("script");
library.textContent = await new Response(new Blob([packed]).stream().pipeThrough(new DecompressionStream("gzip"))).text();
document.head.append(library);

const axis = { automargin: true, zeroline: false, gridcolor: "#edf0f4", linecolor: "#c5ccd6", tickcolor: "#c5ccd6" };
const template = {
  layout: {
    colorway: ["#2563c9", "#e08a00", "#17967f", "#9656d6", "#d6425b", "#64748b", "#8a5a36", "#38b2e0"],
    font: { family: getComputedStyle(document.body).fontFamily, size: 12, color: "#556070" },
    margin: { l: 48, r: 16, t: 28, b: 28 },
    showlegend: true,
    legend: { orientation: "h", x: 0, y: 1, yanchor: "bottom" },
    hoverlabel: { namelength: -1 },
    xaxis: { ...axis, showgrid: false, showline: true, ticks: "outside" },
    yaxis: { ...axis, ticks: "outside", tickcolor: "#fff", exponentformat: "none", separatethousands: true },
  },
};
for (const chart of document.querySelectorAll(".chart")) {
  const { data, layout } = JSON.parse(chart.nextElementSibling.textContent);
  chart.style.height = `${layout.height ?? 240}px`;
  await Plotly.newPlot(chart, data, { ...layout, template }, { responsive: true, displayModeBar: false });
}
document.body.dataset.charts = "drawn";
