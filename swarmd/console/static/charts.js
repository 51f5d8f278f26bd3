// A service's requests, errors, latency, CPU, memory and connections over the last day, with its deployments.
import { useLoaded } from "./api.js";
import { usagePeriodMs } from "./node.js";
import { Alert, bytes, count, html, number, time, useMemo, useState } from "./ui.js";

const PERIOD_MINUTES = { "Last day": 1440, "Last 6 hours": 360, "Last hour": 60, "Last 15 minutes": 15 };
const ACTIONS = { create: "created with", update: "updated to", rollback: "rolled back to" };
/** The proxies tell no slower answers apart. */
const MAX_LATENCY_MS = 51200;

const sum = (values = []) => values.reduce((total, value) => total + value, 0);
const minute = (at) => time(at).slice(0, -3);
const percent = (value) => `${number(value)}%`;
const latency = (ms) =>
  `${ms > MAX_LATENCY_MS ? ">" : "≤"} ${ms < 1000 ? `${ms} ms` : `${Math.min(ms, MAX_LATENCY_MS) / 1000} s`}`;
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

/** Only the values above zero, and their neighbours. */
const keepPeaks = (points) => points.map((value, index) => (value || points[index - 1] || points[index + 1] ? value : null));

/** A value of null was not measured. `limit` is that of one task, 0 for none, and absent where there can be none.
 * The axis reaches `minScale` at least. Each of the `marks` has a `kind`, a `text`, and its `age` in steps.
 * With `isBad`, all above zero is red. `idle` stands for null where that only means that nothing happened. */
function Chart({ title, values = [], stepMs, format, limit, tasks, why, marks, note, warning, minScale = 0, isBad, idle }) {
  const [pointed, setPointed] = useState(null);
  const points = values.length === 1 ? [values[0], values[0]] : values;
  const last = points.length - 1;
  const lines = stretches(points);
  const peak = Math.max(0, ...points);
  const total = limit * tasks || 0;
  const x = (index) => (100 * index) / last;
  const y = (value) => 98 - (88 * value) / (Math.max(peak, total, minScale) || 1);
  // The last step may have just begun.
  const value = points[pointed ?? last] ?? (idle && pointed === null ? points[last - 1] : null) ?? null;
  const timeOf = (index) => minute(Date.now() - (last - index) * stepMs);
  const placed = marks.filter((mark) => last > 0 && mark.age <= last + 1)
    .map((mark) => ({ ...mark, index: Math.min(last, Math.max(0, last - mark.age)) }));
  const distance = (mark) => Math.abs(mark.index - pointed);
  const [nearest] = placed.filter((mark) => pointed !== null && distance(mark) <= Math.max(0.5, last / 60)).sort((a, b) => distance(a) - distance(b));
  const limitText = limit === 0 ? "no limit" : limit && `limit ${format(total)}${tasks > 1 ? ` (${tasks} × ${format(limit)})` : ""}`;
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
      <b class=${value === null ? "muted" : value && isBad ? "bad" : ""}>${value !== null ? format(value) : stepMs ? (values.length && idle) || "Not measured" : "–"}</b>
    </figcaption>
    <div class="axis note"><span>${nearest?.text ?? note ?? limitText}</span>${warning && !nearest && html`<span class="bad">${warning}</span>`}</div>
    <svg viewBox="0 0 100 100" preserveAspectRatio="none" aria-hidden="true"
      onPointerDown=${point} onPointerMove=${point} onPointerLeave=${() => setPointed(null)}>
      ${lines.map(draw)}
      ${isBad && html`<g class="bad">${stretches(keepPeaks(points)).map(draw)}</g>`}
      ${placed.map(({ kind, index }) => html`<line class=${kind} x1=${x(index)} x2=${x(index)} y1=${kind === "kill" ? 70 : 6} y2="100" />`)}
      ${total > 0 && html`<line class="limit" x2="100" y1=${y(total)} y2=${y(total)} />`}
      ${pointed !== null && html`<line x1=${x(pointed)} x2=${x(pointed)} y2="100" />`}
    </svg>
    <div class="axis">${lines.length
      ? html`<span>${timeOf(0)}</span><span>peak ${format(peak)}</span><span>now</span>`
      : stepMs > 0 && why}</div>
  </figure>`;
}

/** What the clients of the service's routes got. */
function Answers({ data = {}, routes, ...shared }) {
  // While a proxy fails, the zeros since the last request say nothing.
  const counted = routes.Problems.length ? data.Requests?.findLastIndex(Boolean) : Infinity;
  const [answers, errors] = [sum(data.Answers), sum(data.Errors)];
  const median = data.LatencyP50Ms?.slice(-2).findLast(Boolean);
  const why = data.Answers?.length ? "None was counted in this period." : "No proxy has counted them.";
  return html`<div class="charts">
    <${Chart} ...${shared} title="Requests" format=${perSecond} why=${why}
      values=${data.Requests?.map((value, index) => (index > counted ? null : value))} />
    <${Chart} ...${shared} title="Errors" format=${percent} why=${why} idle="No requests" minScale=${5} isBad
      note=${answers > 0 && `${errors.toLocaleString("en")} of ${count(answers, "request")} failed in this period`}
      values=${data.Answers?.map((total, index) => (total ? Math.min(100, (100 * data.Errors[index]) / total) : null))} />
    <${Chart} ...${shared} title="Latency" format=${latency} why=${why} idle="No sample" minScale=${100}
      note="95th percentile${median ? `; median now ${latency(median)}` : ""}" values=${data.LatencyP95Ms} />
  </div>`;
}

/** The marks of the deployments, whose times are by the swarm's clock. */
function useDeployments(past, stepMs) {
  const offsetMs = useMemo(() => Date.now() - Date.parse(past?.now), [past]);
  return (past?.deployments ?? []).map(({ Time, Action, Image }) => {
    const at = Date.parse(Time) + offsetMs;
    return { kind: "deployment", age: (Date.now() - at) / stepMs, text: `${minute(at)} ${ACTIONS[Action]} ${Image}` };
  });
}

/** `routes` has the service's routes, and the problems of the nodes that answer them. `past` has its deployments. */
export function Usage({ swarm, service, routes, past }) {
  const { data: day, error } = useLoaded(`/services/${service.id}/usage`, { everyMs: 3 * usagePeriodMs(swarm) });
  const [minutes, setMinutes] = useState(PERIOD_MINUTES["Last day"]);
  const stepMs = day?.StepSeconds * 1000;
  const cut = ([key, value]) => [key, Array.isArray(value) ? value.slice((-minutes * 60000) / stepMs) : value];
  const data = day && { ...Object.fromEntries(Object.entries(day).map(cut)), Missing: day.Missing };
  const marks = useDeployments(past, stepMs).filter((mark) => mark.age <= data?.Cores.length);
  const hasRoutes = routes?.Routes.length > 0;
  if (data && !data.Cores.length && !service.running && !hasRoutes) return null;
  // A task that is measured uses some memory.
  const ofTasks = (values) => values?.map((value, index) => (data.MemoryBytes[index] ? value : null));
  const kills = (data?.OOMKills ?? []).toReversed().flatMap((killed, age) => (killed ? { kind: "kill", age, text: count(killed, "OOM kill") } : []));
  const shared = { stepMs, marks, tasks: service.running || service.desired || 1, why: "No task has been sampled yet." };
  return html`<section aria-label="Charts">
      <div class="row">
        <select aria-label="Range of the charts" onChange=${(event) => setMinutes(PERIOD_MINUTES[event.target.value])}>
          ${Object.keys(PERIOD_MINUTES).map((name) => html`<option>${name}</option>`)}
        </select>
        <p class="key muted grow">
          ${marks.length > 0 && html`<span><i class="deployment" />deployment (last: ${marks.at(-1).text})</span>`}
          ${kills.length > 0 && html`<span><i class="kill" />process killed, out of memory</span>`}
        </p>
      </div>
      ${hasRoutes && html`<${Answers} ...${{ ...shared, data, routes }} />`}
      <div class="charts">
        <${Chart} ...${shared} title="CPU" values=${ofTasks(data?.Cores)} format=${cores} limit=${service.limitCpus} />
        <${Chart} ...${shared} title="Memory" values=${ofTasks(data?.MemoryBytes)} format=${bytes} limit=${service.limitMemory}
          marks=${[...marks, ...kills]} warning=${kills.length > 0 && count(sum(data.OOMKills), "OOM kill")} />
        ${(!hasRoutes || data?.Connections?.length > 0) && html`<${Chart} ...${shared} title="Connections" values=${data?.Connections}
          format=${perSecond} why=${data?.Cores.length ? "Only those to ports of the mesh are counted." : shared.why} />`}
      </div>
    </section>
    <${Alert} text=${error && `Usage cannot be loaded. ${error} Retrying…`} />
    ${data?.Missing.length > 0 && html`<p class="muted">The charts lack ${count(data.Missing.length, "node")} that did not answer.</p>`}`;
}
