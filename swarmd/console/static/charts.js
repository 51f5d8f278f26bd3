// A service's CPU, memory, connections and requests over the last day.
import { useLoaded } from "./api.js";
import { usagePeriodMs } from "./node.js";
import { Alert, bytes, count, html, number, time, useState } from "./ui.js";

const perSecond = (value) => `${number(value)}/s`;
const cores = (value) => `${number(value)} ${value === 1 ? "core" : "cores"}`;

/** The stretches without a gap, each as a list of indexes. */
function stretches(points) {
  const found = [];
  points.forEach((value, index) => {
    if (value === null) return;
    if ((points[index - 1] ?? null) === null) found.push([]);
    found.at(-1).push(index);
  });
  return found;
}

/** A value of null was not measured. `limit` is that of one task, 0 for none, and absent where there can be none. */
function Chart({ title, values = [], stepMs, format, limit, tasks, why }) {
  const [pointed, setPointed] = useState(null);
  const points = values.length === 1 ? [values[0], values[0]] : values;
  const last = points.length - 1;
  const lines = stretches(points);
  const peak = Math.max(0, ...points);
  const total = limit * tasks || 0;
  const x = (index) => (100 * index) / last;
  const y = (value) => 98 - (88 * value) / (Math.max(peak, total) || 1);
  const value = points[pointed ?? last] ?? null;
  const timeOf = (index) => time(Date.now() - (last - index) * stepMs).slice(0, -3);
  function point({ clientX, currentTarget }) {
    const { left, width } = currentTarget.getBoundingClientRect();
    if (lines.length) setPointed(Math.round(last * Math.min(1, Math.max(0, (clientX - left) / width))));
  }
  function draw(indexes) {
    const line = indexes.map((index) => `${x(index)},${y(points[index])}`);
    if (line.length === 1) line.push(line[0]); // a dot
    return html`<polygon points="${x(indexes[0])},100 ${line.join(" ")} ${x(indexes.at(-1))},100" /><polyline points=${line.join(" ")} />`;
  }
  return html`<figure class="card chart" aria-label=${title}>
    <figcaption class="row">
      <span class="muted grow">${title}${pointed !== null && ` at ${timeOf(pointed)}`}</span>
      <b class=${value === null ? "muted" : ""}>${value !== null ? format(value) : stepMs ? "Not measured" : "–"}</b>
    </figcaption>
    <div class="axis">${limit === 0 ? "no limit"
      : limit && `limit ${format(total)}${tasks > 1 ? ` (${tasks} × ${format(limit)})` : ""}`}</div>
    <svg viewBox="0 0 100 100" preserveAspectRatio="none" aria-hidden="true"
      onPointerMove=${point} onPointerLeave=${() => setPointed(null)}>
      ${lines.map(draw)}
      ${total > 0 && html`<line class="limit" x2="100" y1=${y(total)} y2=${y(total)} />`}
      ${pointed !== null && html`<line x1=${x(pointed)} x2=${x(pointed)} y2="100" />`}
    </svg>
    <div class="axis">${lines.length
      ? html`<span>${timeOf(0)}</span><span>peak ${format(peak)}</span><span>now</span>`
      : stepMs > 0 && why}</div>
  </figure>`;
}

/** `routes` has the service's routes, and the problems of the nodes that answer them. */
export function Usage({ swarm, service, routes }) {
  const { data, error } = useLoaded(`/services/${service.id}/usage`, { everyMs: 3 * usagePeriodMs(swarm) });
  const hasRoutes = routes?.Routes.length > 0;
  if (data && !data.Cores.length && !service.running && !hasRoutes) return null;
  // A task that is measured uses some memory.
  const ofTasks = (values) => values?.map((value, index) => (data.MemoryBytes[index] ? value : null));
  // While a proxy fails, the zeros since the last request say nothing.
  const counted = routes?.Problems.length ? data?.Requests?.findLastIndex(Boolean) : Infinity;
  const shared = { stepMs: data?.StepSeconds * 1000, tasks: service.running || service.desired || 1, why: "No task has been sampled yet." };
  return html`<div class="charts">
      <${Chart} ...${shared} title="CPU" values=${ofTasks(data?.Cores)} format=${cores} limit=${service.limitCpus} />
      <${Chart} ...${shared} title="Memory" values=${ofTasks(data?.MemoryBytes)} format=${bytes} limit=${service.limitMemory} />
      <${Chart} ...${shared} title="Connections" values=${data?.Connections} format=${perSecond}
        why=${data?.Cores.length ? "Only those to ports of the mesh are counted." : shared.why} />
      ${hasRoutes && html`<${Chart} ...${shared} title="Requests" format=${perSecond} why="No proxy has counted them."
        values=${data?.Requests?.map((value, index) => (index > counted ? null : value))} />`}
    </div>
    <${Alert} text=${error && `Usage cannot be loaded. ${error} Retrying…`} />
    ${data?.Missing.length > 0 && html`<p class="muted">The charts lack ${count(data.Missing.length, "node")} that did not answer.</p>`}`;
}
