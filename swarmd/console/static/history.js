// What happened, who did it, and why.
import { useLoaded } from "./api.js";
import { Fields } from "./plan.js";
import { count, Heading, html, Loading, Table, time, useState } from "./ui.js";

export const OBJECTS = "service,node,network,secret,config,swarm";

const Event = ({ event }) => html`<div>
  ${event.Text}${event.Reason && html`<span class="muted">, because ${event.Reason.Text}</span>`}
  ${event.Fields.length > 0 && html`<details open=${event.Action === "update" && event.Fields.length < 6}>
    <summary>${count(event.Fields.length, "field")}</summary><${Fields} fields=${event.Fields} />
  </details>`}
</div>`;

export function History({ query }) {
  const [before, setBefore] = useState("");
  const path = `/history?${new URLSearchParams({ ...query, before })}`;
  const { data, error } = useLoaded(path, { everyMs: before ? 0 : 5000 });
  if (!data) return html`<${Loading} error=${error} />`;
  const rows = data.Events.map((event) => ({ id: event.Number, ...event })).reverse();
  return html`<${Table} rows=${rows} empty="No events are recorded." columns=${{
      Time: (event) => html`<time class="muted">${time(event.Time)}</time>`,
      Object: (event) => `${event.Kind} ${event.Name}`,
      Event: (event) => html`<${Event} event=${event} />`,
      By: (event) => html`<span title=${event.Principal}>${event.Principal.split(" via ")[0]}</span>`,
    }} />
    <div class="row">
      ${before && html`<button onClick=${() => setBefore("")}>Newest</button>`}
      ${data.HasMore && html`<button onClick=${() => setBefore(rows.at(-1).id)}>Older</button>`}
    </div>`;
}

export function HistoryPage() {
  const [withTasks, setWithTasks] = useState(false);
  return html`<${Heading} title="History" facts=${["newest first"]}>
      <label class="row"><input type="checkbox" onChange=${(event) => setWithTasks(event.target.checked)} />Include tasks</label>
    <//>
    <${History} key=${withTasks} query=${{ kind: withTasks ? "" : OBJECTS }} />`;
}
