// The logs of a service's replicas, or of a stack's services, in one list, ordered by time.
import { useEvent, useStream } from "./api.js";
import {
  Alert, colour, count, html, includes, Search, time, useLayoutEffect, useMemo, useRef, useState,
} from "./ui.js";

const MAX_KEPT = 10000;
const MAX_SHOWN = 1000;
const FLUSH_MS = 200;
export const ESCAPES = /\x1b\[[0-9;?]*[A-Za-z]/g;

function useLines(path) {
  const [lines, setLines] = useState([]);
  const [error, setError] = useState("");
  const buffer = useRef({ lines: [], serial: 0 }).current;
  function flush() {
    buffer.timer = null;
    buffer.lines = buffer.lines.sort((a, b) => (a.time > b.time) - (a.time < b.time)).slice(-MAX_KEPT);
    setLines([...buffer.lines]);
  }
  useStream(path, (message) => {
    setError(message.error);
    if (message.reset) buffer.lines = [];
    for (const { time: at, task, service, text } of message.lines ?? []) {
      const stamp = Date.parse(at) ? at : new Date().toISOString();
      buffer.lines.push({ key: buffer.serial++, time: stamp, task, service, text: text.replace(ESCAPES, "") });
    }
    buffer.timer ??= setTimeout(flush, FLUSH_MS);
  });
  return [lines, error];
}

function marked(text, search) {
  const start = search ? text.toLowerCase().indexOf(search.toLowerCase()) : -1;
  const end = start + search.length;
  return start < 0 ? text : [text.slice(0, start), html`<mark>${text.slice(start, end)}</mark>`, text.slice(end)];
}

const Line = ({ line, name, style, search }) => useMemo(() => html`<div>
  <time class="muted">${time(line.time)}</time><b style=${style}>${name}</b><span>${marked(line.text, search)}</span>
</div>`, [line, name, style, search]);

export const Logs = ({ service, tasks }) =>
  html`<${LogView} path="/services/${service.id}/logs" by="task" names=${new Map(tasks.map((task) => [task.id, task.name]))} />`;

/** `names` has the name for each id that lines have under the key `by`. */
export function LogView({ path, by, names }) {
  const [live, error] = useLines(path);
  const [frozen, setFrozen] = useState(null);
  const [search, setSearch] = useState("");
  const view = useRef();
  const colours = new Map([...new Set(names.values())].map((name, index) => [name, colour(index)]));
  const nameOf = (line) => names.get(line[by]) ?? line.task?.slice(0, 12) ?? "swarmd";
  const matching = (frozen ?? live).filter((line) => includes(`${nameOf(line)} ${line.text}`, search));
  const letters = [...colours.keys()].reduce((most, name) => Math.max(most, name.length), 0);
  function follow() {
    if (!frozen) view.current.scrollTop = view.current.scrollHeight;
  }
  useLayoutEffect(follow);
  useEvent("resize", follow);
  function pauseIfScrolledUp({ target }) {
    if (!frozen && target.scrollHeight - target.scrollTop - target.clientHeight > 40) setFrozen(live);
  }
  return html`<div class="row">
      <${Search} label="Search the logs" value=${search} onChange=${setSearch} />
      <span class="muted grow">${matching.length > MAX_SHOWN && "the newest 1,000 of "}${count(matching.length, "line")}</span>
      <label class="row"><input type="checkbox" checked=${!frozen} onChange=${() => setFrozen(frozen ? null : live)} />Follow</label>
    </div>
    <${Alert} text=${error && `${error} Retrying…`} />
    <div class="card logs" ref=${view} role="log" aria-live="off" aria-label="Logs" tabindex="0"
      style="--letters:${letters}" onScroll=${pauseIfScrolledUp}>
      ${!matching.length && html`<p class="muted">${live.length ? "No line matches." : "No lines yet."}</p>`}
      ${matching.slice(-MAX_SHOWN).map((line) => html`<${Line} key=${line.key} line=${line}
        name=${nameOf(line)} style=${colours.get(nameOf(line))} search=${search.trim()} />`)}
    </div>`;
}
