// The live page of `kubesim serve --ui`. It polls the server, and builds all content from text nodes, so no name can become markup.

const POLL_MS = 500;
const CLOCK_POLL_MS = 200; // during an advance
const IDLE_FACTOR = 4; // wait at least this many times as long as a poll took, so that the cluster gets most of the server's time
const NAMED_PODS_MAX = 8; // a node that shows more Pods draws them as plain tiles
const $ = (id) => document.getElementById(id);
const count = (number) => number.toLocaleString("en");
const plural = (number, noun) => `${count(number)} ${noun}${number === 1 ? "" : "s"}`;

let state = null;
let selected = JSON.parse(sessionStorage.getItem("selected")); // the namespace and name of the Pod that is shown
let start = 0; // the position of the first node that is shown
let workloadStart = 0; // and that of the first workload
let isBusy = false; // whether an action waits for its answer
let isAdvancing = false; // whether that action moves the clock; Pause then stops it
let pollError = "";
let polls = 0;
let lastPoll = null; // the promise of the poll that began last
let tiles = null; // the geometry of the map

// ---- requests

function takeToken() {
  const token = new URLSearchParams(location.hash.slice(1)).get("token");
  if (token) {
    if (token !== sessionStorage.getItem("token")) forgetCluster();
    sessionStorage.setItem("token", token);
    history.replaceState(null, "", "/");
  }
}

// The results and the selection are of another cluster, as after a restart of the server.
function forgetCluster() {
  showResults({ error: "", lines: [] });
  selected = null;
  sessionStorage.removeItem("selected");
}

async function request(method, path, body) {
  const headers = { Authorization: `Bearer ${sessionStorage.getItem("token") ?? "none"}`, "Content-Type": "application/json" };
  const response = await fetch(path, { method, headers, body: typeof body === "string" ? body : JSON.stringify(body) }).catch(() => {
    throw new Error("The server does not respond. Is kubesim serve still running?");
  });
  const result = response.status === 401 ? { message: "Open the whole address that kubesim serve printed, with its token." } : await response.json();
  if (!response.ok) throw Object.assign(new Error(result.message), { status: response.status });
  return result;
}

const read = (route, query) => request("GET", `/kubesim/ui/${route}?${new URLSearchParams(query)}`);

// The results of the last actions are kept in the session, so that a reload shows them again.
const storedResults = () => ({ error: "", lines: [], ...JSON.parse(sessionStorage.getItem("results")) });

function showResults(changes) {
  const results = { ...storedResults(), ...changes };
  sessionStorage.setItem("results", JSON.stringify(results));
  show("error", pollError || results.error ? document.createTextNode(pollError || results.error) : null);
  $("close-error").hidden = Boolean(pollError); // it would come back with the next poll
  show("applied", results.lines.map(({ text, has_failed }, index) => h("span", { class: has_failed && "bad" }, index > 0 && "\n", text)));
  $("applied").classList.toggle("bad", results.lines.length > 0 && results.lines.every((line) => line.has_failed));
}

// Drop the messages that a successful poll shows to be untrue. A line with `paused_at` holds only while the clock stays there.
function dropOutdatedResults() {
  const { error, lines } = storedResults();
  const isPausedAt = (time) => state.time === "stepped" && state.now <= time;
  const changes = {
    error: error === pollError ? "" : error,
    lines: lines.filter((line) => line.text !== pollError && (!line.paused_at || isPausedAt(line.paused_at))),
  };
  pollError = "";
  showResults(changes);
}

// Run one action at a time. The buttons wait until the page shows its effect.
async function exclusively(action) {
  if (isBusy) return;
  setBusy(true);
  showResults({ error: "" });
  await action();
  await refresh();
  setBusy(false);
}

function setBusy(value) {
  isBusy = value;
  document.body.classList.toggle("busy", isBusy);
  // A disabled button would lose the focus.
  for (const each of document.querySelectorAll("button:not(.pod, #close, .pager *, .message *)")) each.ariaDisabled = isBusy ? "true" : null;
  if (isAdvancing) $("pause").ariaDisabled = null;
}

// Return the server's lines about a request, or its error as one line.
async function linesOf(method, path, body) {
  try {
    const { outcomes = [], warnings = [], time, now } = await request(method, path, body);
    const needsTime = time === "stepped" && outcomes.some((line) => !line.has_failed);
    const hint = needsTime ? [{ text: "The clock is paused: advance it to see what follows.", paused_at: now }] : [];
    return [...outcomes, ...warnings.map((text) => ({ text: `Warning: ${text}` })), ...hint];
  } catch (error) {
    return [{ text: error.message, has_failed: true }];
  }
}

async function sendAndShowError(method, path, body) {
  const lines = await linesOf(method, path, body);
  showResults({ error: lines.find((line) => line.has_failed)?.text ?? "" });
}

const act = (method, path, body) => exclusively(() => sendAndShowError(method, path, body));

// An advance of a busy cluster can take long, and so can a poll of it. So the clock has a poll of its own meanwhile.
function advance(duration) {
  return exclusively(async () => {
    const timer = setInterval(async () => {
      const clock = await request("GET", "/kubesim/time").catch(() => null);
      if (clock && isAdvancing) showClock(clock);
    }, CLOCK_POLL_MS);
    isAdvancing = true;
    setBusy(true);
    await sendAndShowError("POST", "/kubesim/advance", { duration });
    isAdvancing = false;
    clearInterval(timer);
  });
}

function pauseOrRun() {
  if (isAdvancing) return sendAndShowError("DELETE", "/kubesim/advance");
  return act("POST", "/kubesim/time", { time: state?.time === "stepped" ? "real" : "stepped" });
}

function remove(apiVersion, kind, { namespace, name }) {
  return exclusively(() => {
    showResults({ lines: storedResults().lines.filter((line) => line.has_failed) }); // "Applied" may be about this object
    return sendAndShowError("POST", "/kubesim/ui/delete", { apiVersion, kind, metadata: { namespace, name } });
  });
}

const inject = (fault) => act("POST", "/kubesim/faults", fault);
const endFault = (fault) => act("DELETE", `/kubesim/faults/active/${fault.number}`);

// The promise is resolved once the page shows a state that is not older than this call.
function refresh() {
  lastPoll = readAndShow(++polls);
  return lastPoll;
}

async function readAndShow(poll) {
  try {
    const cluster = await read("cluster", { search: $("search").value.trim(), start, workload_start: workloadStart });
    const pod = selected && (await read("pod", { ...selected, node: $("versus").value.trim() }).catch(nullIfGone));
    if (poll !== polls) return lastPoll; // a later poll has begun
    state = cluster;
    start = cluster.nodes.start;
    workloadStart = cluster.workload_page.start;
    const focused = document.activeElement;
    const section = focused.closest("section");
    showCluster();
    showPod(pod);
    setBusy(isBusy); // for the new buttons
    dropOutdatedResults();
    if (!focused.checkVisibility()) focusNear(section);
  } catch (error) {
    pollError = error.message;
    if (error.status === 401) forgetCluster();
    showResults({});
  }
}

// The focused element is gone. The keyboard goes on from its section, and not from the top of the page.
function focusNear(section) {
  const target = section?.checkVisibility() ? section : document.querySelector("main");
  target.tabIndex = -1;
  target.focus({ preventScroll: true });
}

function nullIfGone(error) {
  if (error.status !== 404) throw error;
  return null;
}

async function pollForever() {
  const began = performance.now();
  if (!document.hidden) await refresh();
  setTimeout(pollForever, Math.max(POLL_MS, IDLE_FACTOR * (performance.now() - began)));
}

// ---- elements

function h(tag, attributes, ...children) {
  const element = document.createElement(tag);
  for (const [name, value] of Object.entries(attributes)) {
    if (typeof value === "function") element[name] = value;
    else if (value !== false) element.setAttribute(name, value);
  }
  element.append(...children.flat().filter((child) => child || child === 0));
  return element;
}

// Make the children of `old` equal to `children`. Elements are kept where possible, and with them a click, the focus and typed text.
function update(old, children) {
  const wanted = children.flat().filter(Boolean);
  const unused = [...old.childNodes];
  const kept = wanted.map((child) => {
    const index = unused.findIndex((each) => each.nodeName === child.nodeName && each.dataset?.key === child.dataset?.key);
    if (index < 0) return child;
    const [present] = unused.splice(index, 1);
    if (child.nodeType !== Node.TEXT_NODE) updateElement(present, child);
    else if (present.data !== child.data) present.data = child.data;
    return present;
  });
  for (const each of unused) each.remove(); // first, since moving an element would take its focus
  kept.forEach((child, index) => old.childNodes[index] === child || old.insertBefore(child, old.childNodes[index] ?? null));
}

function updateElement(old, element) {
  if (old.nodeName === "INPUT" && old.defaultValue !== element.defaultValue) old.value = element.defaultValue;
  for (const { name } of [...old.attributes]) if (!element.hasAttribute(name)) old.removeAttribute(name);
  for (const { name, value } of element.attributes) if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  old.onclick = element.onclick;
  old.onsubmit = element.onsubmit;
  update(old, [...element.childNodes]);
}

const show = (id, ...children) => update($(id), children);
const note = (text) => h("p", { class: "note" }, text);
const more = (total, shown) => total > shown && note(`… and ${count(total - shown)} more`);
const badge = (text, look = text) => h("span", { class: `badge ${look}` }, text);
const button = (text, label, onclick) => h("button", { class: "small", "aria-label": label, onclick }, text);
const table = (head, rows) => h("div", { class: "table" }, h("table", {}, h("thead", {}, h("tr", {}, head)), h("tbody", {}, rows)));

// A button that starts a fault, or ends the one that is active.
function faultButton(name, active, fault) {
  return active ? button("Restore", `Restore ${name}`, () => endFault(active)) : button("Fail", `Fail ${name}`, () => inject(fault));
}

function podButton(pod, isNamed) {
  const isSelected = selected?.name === pod.name && selected?.namespace === pod.namespace;
  const label = `${pod.namespace}/${pod.name}: ${pod.state}`;
  const attributes = { class: `pod ${pod.state}`, title: label, "aria-label": label, "aria-pressed": String(isSelected) };
  attributes["data-key"] = `${pod.namespace}/${pod.name}`;
  return h("button", { ...attributes, onclick: () => select(pod) }, isNamed && pod.short_name);
}

async function select(pod) {
  selected = pod && { namespace: pod.namespace, name: pod.name };
  sessionStorage.setItem("selected", JSON.stringify(selected));
  await refresh();
  const { top, bottom } = $("pod").getBoundingClientRect();
  if (pod && (top > innerHeight - 280 || bottom < 280)) $("pod").scrollIntoView();
}

// ---- the cluster

function showClock({ now, time }) {
  $("now").textContent = `${now.slice(0, 10)} ${now.slice(11, 19)} UTC`;
  $("mode").textContent = isAdvancing ? "advancing" : { stepped: "paused", auto: "moved by clients", real: `running ×${state.scale}` }[time];
  $("pause").textContent = time === "stepped" && !isAdvancing ? "Run" : "Pause";
}

function showCluster() {
  const { nodes, ready, bound, pending, ended } = state.counts;
  $("counts").textContent = `${count(ready)} of ${plural(nodes, "node")} ready · ${plural(bound, "Pod")} on nodes · ${count(pending)} pending`;
  if (ended) $("counts").textContent += ` · ${count(ended)} ended`;
  showClock(state);
  show("outage", state.outage && h("span", {}, state.outage)); // an equal text is not announced again
  showControlPlane(state.control_plane);
  showNodes(state.nodes);
  showWorkloads();
  $("waiting").hidden = !state.waits.length && !pending;
  const pods = h("div", { class: "pods", "data-key": "pods" }, state.pending.map((pod) => podButton(pod, pending <= NAMED_PODS_MAX)));
  const waits = h("div", { class: "list" }, state.waits.map((text) => h("p", {}, text)), more(state.counts.waits, state.waits.length));
  show("waits", waits, pending > 0 && pods, more(pending, state.pending.length));
  $("faulty").hidden = !state.faults.length;
  show("faults", h("div", { class: "list" }, state.faults.map(faultRow)));
}

function faultRow(fault) {
  const text = [fault.kind, ...fault.nodes.slice(0, 5), fault.host, fault.process, fault.component].filter(Boolean).join(" ");
  const hint = fault.hint && note(fault.hint);
  const end = button("End", `End ${text}`, () => endFault(fault));
  return h("div", { class: "row", "data-key": fault.number }, h("div", { class: "grow" }, text, hint), end);
}

function showControlPlane(plane) {
  const revision = `revision ${count(plane.revision)}`;
  if (!plane.hosts.length) {
    $("etcd").textContent = `etcd: one member, ${revision}. For hosts and elections, start with --control-planes 3.`;
    show("hosts", ["kube-controller-manager", "kube-scheduler"].map(componentCard));
    return;
  }
  $("etcd").textContent = `etcd: ${plane.leader ? `leader ${plane.leader}` : "no leader"}, term ${plane.term}, ${revision}`;
  $("etcd").className = plane.serving ? "" : "bad";
  show("hosts", plane.hosts.map(hostCard));
}

function componentCard(component) {
  const active = state.faults.find((fault) => fault.kind === "crash" && fault.component === component);
  const title = [h("b", { class: "grow" }, component), badge(active ? "down" : "running"), faultButton(component, active, { fault: "crash", component })];
  return h("div", { class: active ? "card down" : "card" }, h("div", { class: "row" }, title));
}

function hostCard(host) {
  const active = state.faults.find((fault) => fault.kind === "fail-host" && fault.host === host.name && !fault.process);
  const title = h("div", { class: "row" }, h("b", {}, host.name), faultButton(host.name, active, { fault: "fail-host", host: host.name }));
  const processes = host.processes.map((process) =>
    h("div", { class: "row" }, h("span", {}, process.name, " ", h("span", { class: "note" }, process.detail)), badge(process.state)));
  return h("div", { class: host.up ? "card" : "card down" }, title, processes);
}

// The buttons of a list that has several pages. `showPage` gets the position of a page's first item.
function pager(noun, { start, found, size }, showPage) {
  const turn = (text, label, to) => {
    const exists = to >= 0 && to < found; // a disabled button would lose the focus
    return h("button", { class: "small", "aria-label": label, "aria-disabled": !exists && "true", onclick: () => exists && showPage(to) }, text);
  };
  const range = note(`${count(start + 1)} to ${count(Math.min(start + size, found))} of ${count(found)}`);
  return found > size && [turn("‹", `Previous ${noun}`, start - size), turn("›", `Next ${noun}`, start + size), range];
}

function showNodes({ items, found, size }) {
  show("pager", pager("nodes", state.nodes, showFrom));
  $("nodes").classList.toggle("few", state.counts.nodes < 4);
  const pending = state.found_without_node.map((pod) => podButton(pod, true));
  const pendingCard = pending.length > 0 && h("div", { class: "card" }, h("b", {}, "Without a node"), h("div", { class: "pods" }, pending));
  show("nodes", pendingCard, items.map(nodeCard), !found && !pendingCard && note(state.counts.nodes ? "No node or Pod has this in its name." : "The cluster has no nodes."));
  $("overview").hidden = state.counts.nodes <= size;
  if (!$("overview").hidden) drawMap(state.map, $("search").value.trim() ? 0 : items.length);
}

function showFrom(position) {
  start = position;
  return refresh();
}

function nodeCard(node) {
  const active = state.faults.find((fault) => fault.kind === "fail-node" && fault.nodes.includes(node.name));
  const status = node.ready ? active && badge("off", "down") : badge("NotReady", "down");
  const title = [h("b", { class: "grow" }, node.name), faultButton(node.name, active, { fault: "fail-node", node: node.name })];
  const details = [node.zone, ...node.taints].filter(Boolean).join(", ");
  const pods = node.pods.map((pod) => podButton(pod, node.pods.length <= NAMED_PODS_MAX));
  return h("div", { class: node.ready && !active ? "card" : "card down", "data-key": node.name },
    h("div", { class: "row" }, title), (status || details) && h("p", { class: "note" }, status, " ", details), Object.entries(node.allocation).map(meter),
    h("div", { class: "pods", "data-key": "pods" }, pods), more(node.pod_count, node.pods.length));
}

function meter([resource, [used, total]]) {
  const [divisor, unit] = { cpu: [1000, ""], memory: [2 ** 30, " Gi"] }[resource] ?? [1, ""];
  const amount = (value) => count(Number((value / divisor).toPrecision(3)));
  return h("div", { class: "meter", title: `Requested and allocatable ${resource}` }, h("span", {}, resource.split("/").pop()),
    h("progress", { value: used, max: total, "aria-label": resource }), h("span", {}, `${amount(used)} / ${amount(total)}${unit}`));
}

// Draw a tile for each node, and mark the `shown` ones from `start`. A fullness is a percentage, or -1 for a node that is not ready.
function drawMap(fullness, shown) {
  const canvas = $("map");
  const width = canvas.clientWidth;
  const size = Math.max(3, Math.min(18, Math.floor(Math.sqrt((width * 220) / fullness.length))));
  const columns = Math.floor(width / size);
  tiles = { size, columns };
  canvas.width = width * devicePixelRatio;
  canvas.height = Math.ceil(fullness.length / columns) * size * devicePixelRatio;
  const context = canvas.getContext("2d");
  context.scale(devicePixelRatio, devicePixelRatio);
  fullness.forEach((percent, index) => {
    const [x, y] = [(index % columns) * size, Math.floor(index / columns) * size];
    if (index >= start && index < start + shown) {
      context.fillStyle = "#e69f00";
      context.fillRect(x - 1, y - 1, size + 1, size + 1);
    }
    context.fillStyle = percent < 0 ? "#d3281e" : percent ? `hsl(209 75% ${82 - 0.58 * percent}%)` : "#e3e8ef";
    context.fillRect(x, y, size - 1, size - 1);
  });
}

function showWorkloads() {
  const rows = state.workloads.map((workload) => {
    const { apiVersion, kind, namespace, name, replicas } = workload;
    const text = h("div", { class: "grow" }, h("b", {}, namespace === "default" ? name : `${namespace}/${name}`), note(`${kind}, ${workload.state}`));
    const input = h("input", { type: "number", min: 0, required: "", value: replicas, "aria-label": `Replicas of ${name}` });
    const onsubmit = (event) => {
      event.preventDefault();
      const spec = { replicas: event.target.querySelector("input").valueAsNumber };
      act("POST", "/kubesim/ui/scale", { apiVersion, kind, metadata: { namespace, name }, spec });
    };
    const attributes = { class: "row", "data-key": `${kind} ${namespace}/${name}`, onsubmit };
    const onclick = () => remove(apiVersion, kind, workload);
    const cross = h("button", { type: "button", title: "Delete", "aria-label": `Delete ${name}`, onclick }, "×");
    return h("form", attributes, text, replicas !== null && [input, h("button", { "aria-label": `Scale ${name}` }, "Scale")], cross);
  });
  const empty = note("None yet. Apply the manifest below, or use kubectl.");
  show("workloads", rows.length ? h("div", { class: "list" }, rows) : empty);
  show("workload-pager", pager("workloads", state.workload_page, showWorkloadsFrom));
}

function showWorkloadsFrom(position) {
  workloadStart = position;
  return refresh();
}

// ---- one Pod

function showPod(pod) {
  $("pod").hidden = !selected;
  if (!selected) return;
  $("pod-name").textContent = `Pod ${selected.namespace}/${selected.name}`;
  $("delete-pod").hidden = !pod;
  if (!pod) {
    $("pod-state").textContent = "This Pod has been deleted.";
    show("scores");
    show("steps");
    return;
  }
  const place = `${pod.state}${pod.node && ` on ${pod.node}`}${pod.owner && `, owned by ${pod.owner}`}.`;
  const waits = pod.waits_for && `It waits for ${pod.waits_for}`;
  $("pod-state").textContent = [place, pod.failure && `Reason: ${pod.failure}.`, pod.diagnosis ?? waits].filter(Boolean).join(" ");
  show("scores", Boolean(pod.diagnosis && waits) && note(waits), pod.error ? note(pod.error) : scores(pod));
  show("steps", pod.steps.length ? steps(pod.steps) : note("This Pod is older than the writes that the page has seen."));
}

function scores(pod) {
  const wrappable = (name) => name.split(/(?<=[a-z])(?=[A-Z])/).flatMap((word) => [word, h("wbr", {})]);
  const plugins = pod.feasible ? pod.plugins : [];
  const head = [h("th", {}, "node"), h("th", {}, "filters"), ...["total", ...plugins].map((name) => h("th", { class: "number" }, wrappable(name)))];
  const rows = pod.rows.map((row) => {
    const results = row.scores
      ? [h("td", {}, "pass"), ...[row.total, ...plugins.map((name) => row.scores[name])].map((score) => h("td", { class: "number" }, score))]
      : h("td", { class: "bad", colspan: plugins.length + 2 }, `${row.plugin}: ${row.reason}`);
    return h("tr", { class: row.node === pod.node && "chosen" }, h("td", { class: "name" }, row.node), results);
  });
  return [
    pod.chosen_earlier && h("p", { id: "earlier" }, pod.chosen_earlier),
    h("p", {}, pod.summary, pod.why && ` ${pod.why}.`),
    pod.unknown_node && h("p", { class: "bad" }, `There are no results for the node ${pod.unknown_node}.`),
    table(head, rows),
    ...(pod.rows.length < pod.node_count ? pod.rejections : []).map(
      ([nodes, plugin, reason]) => note(`${plugin} rejects ${plural(nodes, "node")}: ${reason}.`)),
    note(`Scores include their weights. The filters run in this order, until one rejects the node: ${pod.filters.join(", ")}.`),
  ];
}

function steps(all) {
  const rows = all.map((step) => {
    const [component, ...route] = step.component.split(" → ");
    if (route.length === 3) route[1] = `apiserver ${route[1]}`; // the host after the load balancer
    const via = route.length > 0 && `→ ${route.join(" → ")}`;
    return h("tr", {}, h("td", { class: "number" }, step.seconds.toFixed(3)),
      h("td", {}, h("span", { class: "name" }, component), h("span", { class: "note" }, via)), h("td", { class: "number" }, step.resourceVersion),
      h("td", { title: step.object }, step.object.split(" ")[0]), h("td", {}, step.step));
  });
  const head = ["seconds", "component", "revision", "object", "step"];
  return table(head.map((name) => h("th", { class: ["seconds", "revision"].includes(name) && "number" }, name)), rows);
}

// ---- controls

async function sendManifest(route) {
  await exclusively(async () => {
    const lines = await linesOf("POST", `/kubesim/ui/${route}`, $("manifest").value);
    // The box shows only the first lines of a long manifest, so the failures come first.
    lines.sort((one, other) => Boolean(other.has_failed) - Boolean(one.has_failed));
    showResults({ lines });
  });
  $("applied").scrollTop = 0;
  $("applied").scrollIntoView({ block: "nearest" }); // after the refresh, since new workloads push it down
}

function closeMessage(changes) {
  const section = document.activeElement.closest("section");
  showResults(changes);
  focusNear(section);
}

// After the first click of a double-click, another workload or the opposite action may lie under the pointer.
function ignoreSecondClick(event) {
  if (event.detail > 1 && event.target.closest("button:not([data-advance], .pager *)")) {
    event.preventDefault();
    event.stopPropagation();
  }
}

// The header stays on top of what is scrolled into view, and grows with a narrow window or a message.
function measureHeader() {
  document.body.style.setProperty("--header-height", `${document.querySelector("header").offsetHeight}px`);
}

new ResizeObserver(measureHeader).observe(document.querySelector("header"));
document.addEventListener("click", ignoreSecondClick, { capture: true });
$("manifest").value = sessionStorage.getItem("manifest") ?? $("manifest").value;
$("manifest").oninput = () => sessionStorage.setItem("manifest", $("manifest").value);
$("pause").onclick = pauseOrRun;
$("close-error").onclick = () => closeMessage({ error: "" });
$("close-applied").onclick = () => closeMessage({ lines: [] });
for (const step of document.querySelectorAll("[data-advance]")) {
  step.onclick = () => advance(step.dataset.advance);
}
$("search").oninput = () => showFrom(0);
$("versus").onchange = $("versus").onsearch = refresh;
$("delete-pod").onclick = () => remove("v1", "Pod", selected);
$("close").onclick = () => select(null);
$("map").onclick = ({ offsetX, offsetY }) => {
  $("search").value = "";
  showFrom(Math.floor(offsetY / tiles.size) * tiles.columns + Math.min(Math.floor(offsetX / tiles.size), tiles.columns - 1));
};
for (const route of ["apply", "delete"]) $(route).onclick = () => sendManifest(route);
onhashchange = takeToken;
takeToken();
showResults({});
pollForever();
