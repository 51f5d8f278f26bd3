// The tasks of each slot along one time axis, and the progress of an update.
import { useLoaded, useVisibleEffect } from "./api.js";
import { History } from "./history.js";
import { Lines, withCode } from "./plan.js";
import { Badge, Dialog, Empty, html, Loading, NodeLink, Table, TaskState, time, useFirst, useState, useTaskFilter } from "./ui.js";

const MAX_SLOTS = 50;
const PERIOD_MINUTES = { "All tasks": Infinity, "Last day": 1440, "Last hour": 60, "Last 5 minutes": 5 };

export function Explanation({ task, onClose }) {
  const { data, error } = useLoaded(!task.isPast && `/tasks/${task.id}/explain`);
  return html`<${Dialog} title=${task.name} onClose=${onClose}><form method="dialog">
    <p class="facts"><span><code>${task.id}</code></span>${task.image && html`<span>${task.image}</span>`}<span>${stateOf(task)}</span></p>
    ${task.isPast ? html`<${History} query=${{ object: task.id }} />` : data ? html`<${Lines} lines=${data.Placement} />
      <${Table} rows=${data.Events} empty="No events are recorded." columns=${{
        Time: (event) => html`<time class="muted">${time(event.Time)}</time>`,
        Task: (event) => html`<code class="id">${event.Task.slice(0, 12)}</code>`,
        Event: (event) => html`<div>${withCode(event.Text)}</div>`,
      }} />` : html`<${Loading} error=${error} />`}
    <footer class="row"><button>Close</button></footer>
  </form><//>`;
}

function Progress({ update, tasks }) {
  const newest = tasks.filter((task) => task.phase);
  const done = newest.filter((task) => task.phase === "new").length;
  const share = newest.length ? `${done} of ${newest.length} up to date` : "no task runs";
  return html`<section class="card">
    <div class="row">
      <h2 class="grow sentence">${withCode(update.Message ?? "")}</h2>
      <span class="muted">${share} · started ${time(update.StartedAt)}</span>
    </div>
    ${update.Trial && html`<p class="sentence">${update.Trial}</p>`}
    <div class="squares large" aria-hidden="true">
      ${newest.map((task) => html`<i class=${task.phase} title="${task.name}: ${task.phase}" />`)}
    </div>
  </section>`;
}

const Legend = ({ hasUnknown }) => html`<p class="key muted" aria-label="Legend">
  ${Object.entries({ new: "running", changing: "starting, stopping or not ready", old: "ended", mark: "failed here",
    ...(hasUnknown && { unknown: "not recorded" }) })
    .map(([kind, text]) => html`<span><i class=${kind} />${text}</span>`)}
</p>`;

const stateOf = (task) => (task.isPlannedEnd ? "stopped" : task.isUnready && !task.ended ? "not ready" : task.state);

/** A task that failed may have served well until then, so only its end is marked. */
function barKind(task) {
  if (["failed", "rejected", "orphaned", "lost"].includes(stateOf(task))) return "old mark";
  return task.ended ? "old" : stateOf(task) === "running" ? "new" : "changing";
}

function Slot({ tasks, percent, unknownPercent, onChoose }) {
  const last = tasks.findLast((task) => !task.ended) ?? tasks.at(-1);
  const failure = tasks.findLast((task) => (task.error && !task.isPlannedEnd) || task.state === "lost") ?? tasks.findLast((task) => task.error);
  return html`<div class="slot">
    <b>${last.name} ${last.isCanary && html`<${Badge} text="canary" tone="plain" />`}</b>
    <span><${NodeLink} node=${last.node} /></span>
    <span><${TaskState} state=${stateOf(last)} /></span>
    <div class="track">${unknownPercent > 0 && html`<i class="unknown" style="width:${unknownPercent}%" />`}${tasks.map((task) => {
      const [left, right] = [Math.max(0, percent(task.created)), task.ended ? percent(task.since) : 100];
      if (right < 0) return null;
      const label = `${task.name} on ${task.node?.name ?? "no node"}: ${stateOf(task)} since ${time(task.since)}`;
      return html`<button key=${task.id} class=${barKind(task)} title=${label} aria-label=${label}
        style="left:${left}%;width:${Math.max(0, right - left)}%" onClick=${() => onChoose(task)} />`;
    })}</div>
    ${failure && html`<small class="muted">${time(failure.since)} ${withCode(failure.error || `${failure.node?.name ?? "its node"} went down`)}</small>`}
  </div>`;
}

/** The swarm keeps few tasks of a slot. `pastTasks` are the others, as far back as `knownSince`. */
export function Timeline({ service, tasks, pastTasks, knownSince }) {
  const [chosen, setChosen] = useState();
  const [minutes, setMinutes] = useState(Infinity);
  const [, tick] = useState();
  useVisibleEffect(() => {
    const timer = setInterval(() => tick({}), 5000);
    return () => clearInterval(timer);
  }, []);
  // A canary runs beside its slot's old task, so it has a row of its own.
  const rowOf = (task) => `${task.name} ${task.isCanary}`;
  const rows = Map.groupBy(tasks, rowOf);
  const listed = new Set(tasks.map((task) => task.id));
  for (const task of pastTasks) if (!listed.has(task.id)) rows.get(rowOf(task))?.unshift(task);
  const slots = [...rows.values()].sort(([a], [b]) => b.isCanary - a.isCanary);
  for (const slot of slots) slot.sort((a, b) => Date.parse(a.created) - Date.parse(b.created));
  // If some slots are hidden, they should be the healthy ones.
  const isRunning = (slot) => stateOf(slot.at(-1)) === "running";
  const ordered = slots.length > MAX_SLOTS ? slots.toSorted((a, b) => isRunning(a) - isRunning(b)) : slots;
  const [matches, filter] = useTaskFilter(slots.length);
  const [shown, more] = useFirst(ordered.filter((slot) => slot.some(matches)), MAX_SLOTS);
  if (!tasks.length) return html`<${Empty}>This service has no tasks.<//>`;
  const first = tasks.reduce((least, task) => Math.min(least, Date.parse(task.created)), Infinity);
  // The browser's clock may be behind the swarm's.
  const end = tasks.reduce((most, task) => Math.max(most, Date.parse(task.since) + 1000), Date.now());
  const start = Math.max(first, end - minutes * 60000);
  const percent = (at) => (100 * (Date.parse(at) - start)) / (end - start);
  const unknownPercent = knownSince ? Math.min(100, percent(knownSince)) : 100;
  return html`<section>
    ${service.update && html`<${Progress} update=${service.update} tasks=${tasks} />`}
    ${filter}
    <div class="card timeline">
      <div class="slot">
        <div class="row"><h2>Timeline</h2>
          <select aria-label="Period" onChange=${(event) => setMinutes(PERIOD_MINUTES[event.target.value])}>
            ${Object.keys(PERIOD_MINUTES).map((name) => html`<option>${name}</option>`)}
          </select>
        </div>
        <div class="track axis"><span>${time(start)}</span><span>${time((start + end) / 2)}</span><span>now</span></div>
      </div>
      ${shown.map((slot) => html`<${Slot} key=${rowOf(slot[0])} tasks=${slot} ...${{ percent, unknownPercent }} onChoose=${setChosen} />`)}
      <${Legend} hasUnknown=${unknownPercent > 0} />
    </div>
    ${shown.length ? more : html`<${Empty}>No task matches.<//>`}
    <p class="muted">Each bar is a task. Select one to see why it started there, and why it ended.</p>
    ${chosen && html`<${Explanation} task=${chosen} onClose=${() => setChosen()} />`}
  </section>`;
}
