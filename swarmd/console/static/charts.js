// A service's CPU, memory, connections and requests over the last day.
import { useLoaded } from "./api.js";
import { usagePeriodMs } from "./node.js";
import { Alert, bytes, count, html, number, time, useState } from "./ui.js";

const perSecond = (value) => `${number(value)}/s`;

function Chart({ title, values = [], stepMs, format, empty = "No samples yet" }) {
  const [pointed, setPointed] = useState(null);
  const points = values.length === 1 ? [values[0], values[0]] : values;
  const last = points.length - 1;
  const peak = Math.max(0, ...points);
  const x = (index) => (100 * index) / last;
  const line = points.map((value, index) => `${x(index)},${98 - (88 * value) / (peak || 1)}`).join(" ");
  const timeOf = (index) => time(Date.now() - (last - index) * stepMs).slice(0, -3);
  function point({ clientX, currentTarget }) {
    const { left, width } = currentTarget.getBoundingClientRect();
    if (last > 0) setPointed(Math.round(last * Math.min(1, Math.max(0, (clientX - left) / width))));
  }
  return html`<figure class="card chart" aria-label=${title}>
    <figcaption class="row">
      <span class="muted grow">${title}${pointed !== null && ` at ${timeOf(pointed)}`}</span>
      <b>${last > 0 ? format(points[pointed] ?? points[last]) : "–"}</b>
    </figcaption>
    <svg viewBox="0 0 100 100" preserveAspectRatio="none" aria-hidden="true"
      onPointerMove=${point} onPointerLeave=${() => setPointed(null)}>
      <polygon points="0,100 ${line} 100,100" /><polyline points=${line} />
      ${pointed !== null && html`<line x1=${x(pointed)} x2=${x(pointed)} y2="100" />`}
    </svg>
    <div class="axis">${last > 0
      ? html`<span>${timeOf(0)}</span><span>peak ${format(peak)}</span><span>now</span>`
      : empty}</div>
  </figure>`;
}

export function Usage({ swarm, service, hasRoutes }) {
  const { data, error } = useLoaded(`/services/${service.id}/usage`, { everyMs: 3 * usagePeriodMs(swarm) });
  if (data && !data.Cores.length && !service.running && !hasRoutes) return null;
  const stepMs = data?.StepSeconds * 1000;
  return html`<div class="charts" style=${service.colour}>
      <${Chart} title="CPU" values=${data?.Cores} stepMs=${stepMs} format=${(value) => `${number(value)} cores`} />
      <${Chart} title="Memory" values=${data?.MemoryBytes} stepMs=${stepMs} format=${bytes} />
      <${Chart} title="Connections" values=${data?.Connections} stepMs=${stepMs} format=${perSecond} />
      ${hasRoutes && html`<${Chart} title="Requests" values=${data?.Requests} stepMs=${stepMs} format=${perSecond} empty="Not measured" />`}
    </div>
    <${Alert} text=${error && `Usage cannot be loaded. ${error} Retrying…`} />
    ${data?.Missing.length > 0 && html`<p class="muted">The charts lack ${count(data.Missing.length, "node")} that did not answer.</p>`}`;
}
