// Small components and formats that all pages share. Text reaches the DOM only as text nodes.
import { h } from "preact";
import { useLayoutEffect, useRef, useState } from "./vendor/hooks.module.js";
import htm from "./vendor/htm.module.js";

export * from "./vendor/hooks.module.js";
export const html = htm.bind(h);

const collator = new Intl.Collator("en", { numeric: true });
export const byName = (a, b) => collator.compare(a.name, b.name);
export const number = (value) => (value >= 100 ? Math.round(value).toLocaleString("en") : String(+value.toPrecision(2)));
export const count = (n, noun) => `${n.toLocaleString("en")} ${noun}${n === 1 ? "" : "s"}`;
export const href = (...parts) => `#/${parts.map(encodeURIComponent).join("/")}`;

const BUILT_IMAGE = /^swarmd\.invalid\/[^/]+\/([^:]+:)\w+-(\w{12})\w{52}$/;
/** An image that swarmd has built becomes its service and twelve digits, and a digest twelve digits too. Other texts stay. */
export const shortenBuilt = (text) => text.replace(BUILT_IMAGE, "$1$2").replace(/@sha256:(\w{12})\w{52}$/, "@$1");

export function bytes(value) {
  const power = Math.min(4, Math.floor(Math.log2(Math.max(1, value)) / 10));
  return `${number(value / 1024 ** power)} ${["B", "KiB", "MiB", "GiB", "TiB"][power]}`;
}

const clock = new Intl.DateTimeFormat("en", { timeStyle: "medium", hourCycle: "h23" });
const calendar = new Intl.DateTimeFormat("en", { month: "short", day: "numeric" });

/** The time of day, with the date unless that is today. */
export function time(value) {
  const date = new Date(value);
  const isToday = date.toDateString() === new Date().toDateString();
  return `${isToday ? "" : `${calendar.format(date)}, `}${clock.format(date)}`;
}

/** The daemon's text, with its times in the reader's zone. Commands in backticks stay as they are. */
export const inLocalTime = (text) => text.replace(/`[^`]*`|(?<!\S)(\d{4}-\d\d-\d\dT\d\d:\d\d:\d\dZ)/g,
  (found, stamp) => (Date.parse(stamp) ? time(stamp) : found));

export const day = (value) => value.slice(0, 10);

export function duration(ms) {
  const seconds = Math.round(ms / 1000);
  if (seconds < 120) return `${number(ms / 1000)} s`;
  if (seconds >= 2 * 86400) return `${Math.round(seconds / 86400)} days`;
  return seconds < 7200 ? `${Math.round(seconds / 60)} min` : `${number(seconds / 3600)} h`;
}

// Lightness, chroma and hue. Red, amber and green mean state, so these go only from cyan to violet.
const COLOURS = [
  "0.6 0.19 260", "0.78 0.12 220", "0.6 0.2 305", "0.48 0.09 235", "0.78 0.11 295", "0.45 0.19 285", "0.64 0.11 225", "0.6 0.06 280",
];
export const colour = (index) => `--own:oklch(${COLOURS[index % COLOURS.length]})`;

const TONES = {
  good: ["running", "ready", "complete"],
  bad: ["down", "failed", "rejected", "unreachable", "orphaned"],
  plain: ["shutdown", "remove", "stopped", "not run yet", "no tasks"],
};

export function Badge({ text, tone }) {
  tone ??= Object.keys(TONES).find((key) => TONES[key].includes(text)) ?? "warn";
  return html`<span class="badge ${tone}">${text}</span>`;
}

/** A node that is ready is well, but such a task has not started yet. */
export const TaskState = ({ state }) => html`<${Badge} text=${state} tone=${state === "ready" ? "warn" : null} />`;

export const Alert = ({ text }) => (text ? html`<p class="alert" role="alert">${text}</p>` : null);
export const Empty = ({ children }) => html`<p class="empty">${children}</p>`;
export const Loading = ({ error }) =>
  error ? html`<${Alert} text=${error} />` : html`<${Empty}>Loading…<//>`;

export const Heading = ({ title, badge, facts = [], children }) => html`<div class="heading">
  <div>
    <div class="row"><h1>${title}</h1>${badge}</div>
    <p class="facts">${facts.filter(Boolean).map((fact) => html`<span>${fact}</span>`)}</p>
  </div>
  <div class="row">${children}</div>
</div>`;

export const Missing = ({ kind }) => html`<${Heading} title="Not found" />
  <${Empty}>This ${kind} does not exist, or was removed. <a href="#/">Go to the overview.</a><//>`;

export const Search = ({ label, value, onChange }) => html`<input
  type="search" aria-label=${label} placeholder=${label} value=${value}
  onInput=${(event) => onChange(event.target.value)} />`;

export const includes = (text, search) => text.toLowerCase().includes(search.trim().toLowerCase());

/** A test for tasks, and the field that sets it if there are many. */
export function useTaskFilter(total) {
  const [search, setSearch] = useState("");
  const field = (total > 20 || search) && html`<${Search} label="Filter by task or node" value=${search} onChange=${setSearch} />`;
  return [(task) => includes(`${task.name} ${task.node?.name ?? ""}`, search), field];
}

export const ServiceLink = ({ service, text = service.name }) =>
  html`<a class="service" style=${service.colour} href=${href("services", service.id)}>${text}</a>`;

export const NodeLink = ({ node }) =>
  node ? html`<a href=${href("nodes", node.id)}>${node.name}</a>` : "no node";

export function Replicas({ service: { running, desired, completed, jobState, canaryShare, update } }) {
  if (jobState === "running") return html`<${Badge} tone="good" text="${running} running, ${completed} completed" />`;
  if (jobState) return html`<${Badge} text=${jobState} />`;
  const notes = [canaryShare != null && `canary ${canaryShare}%`, update?.Awaits === "resume" && "paused"];
  const tone = !desired ? "plain" : running >= desired ? "good" : running ? "warn" : "bad";
  return html`<${Badge} tone=${tone} text="${running}/${desired} running" />
    ${notes.filter(Boolean).map((text) => html`${" "}<${Badge} tone="plain" text=${text} />`)}`;
}

/** The first items of a long list, and a button that shows more. */
export function useFirst(items, first) {
  const [limit, setLimit] = useState(first);
  const more = items.length > limit + 1 && html`<button
    type="button" class="link" onClick=${() => setLimit(limit * 4)}>
    Show more (${(items.length - limit).toLocaleString("en")} left)
  </button>`;
  return [more ? items.slice(0, limit) : items, more];
}

/** `columns` maps each title to a function from a row to its cell. Empty columns are left out. */
export function Table({ rows, columns, empty }) {
  const [shown, more] = useFirst(rows, 50);
  if (!rows.length) return html`<${Empty}>${empty}<//>`;
  const entries = Object.entries(columns).filter(([, cell]) => shown.some((row) => cell(row)));
  return html`<div class="card flush"><table>
    <thead><tr>${entries.map(([title]) => html`<th scope="col">${title}</th>`)}</tr></thead>
    <tbody>${shown.map((row) => html`<tr key=${row.id}>
      ${entries.map(([title, cell]) => html`<td key=${title} data-title=${title}>${cell(row) || null}</td>`)}
    </tr>`)}</tbody>
  </table></div>${more}`;
}

export function Dialog({ title, onClose, children }) {
  const dialog = useRef();
  useLayoutEffect(() => {
    const element = dialog.current;
    element.showModal();
    return () => element.close(); // returns the focus
  }, []);
  return html`<dialog ref=${dialog} aria-label=${title} onClose=${({ target }) => target.isConnected && onClose()}>
    <h2>${title}</h2>${children}
  </dialog>`;
}
