// What happened, who did it, and why.
import { useLoaded } from "./api.js";
import { RevisionFiles } from "./files.js";
import { Change, Fields } from "./plan.js";
import { Badge, count, Heading, html, Loading, shortenBuilt, Table, time, useFirst, useState } from "./ui.js";

const OBJECTS = "service,node,network,secret,config,swarm";
const OWN_PRINCIPALS = new Map([["control", "leader"], ["membership", "leader"], ["volume operations", "leader"], ["dispatcher", ""]]);

/** A user's name is only what a client claims, so the client stays beside it. */
export function who(whole) {
  const principal = whole.replace(/(\(uid=\d+\))?@unix$/, "").replace(/\buid=0$/, "root").replace(/^(.+) via \1$/, "$1");
  const [, user, client] = principal.match(/^(.*)( via .*)$/) ?? [];
  if (user) return html`<div>${user}<span class="muted">${client}</span></div>`;
  const name = OWN_PRINCIPALS.get(principal) ?? principal;
  return name && html`<div>${name}</div>`;
}

const Event = ({ event }) => html`<div>
  ${event.Text}${event.Reason && html`<span class="muted">, because ${event.Reason.Text}</span>`}
  ${event.Fields.length > 0 && html`<details open=${event.Action === "update" && event.Fields.length < 6}>
    <summary>${count(event.Fields.length, "field")}</summary><${Fields} fields=${event.Fields} />
  </details>`}
</div>`;

export function History({ query }) {
  const [before, setBefore] = useState("");
  const [values, setValues] = useState("");
  const path = `/history?${new URLSearchParams({ ...query, before, values })}`;
  const { data, error } = useLoaded(path, { everyMs: before ? 0 : 5000 });
  if (!data) return html`<${Loading} error=${error} />`;
  const rows = data.Events.map((event) => ({ id: event.Number, ...event })).reverse();
  return html`<${Table} rows=${rows} empty="No events are recorded." columns=${{
      Time: (event) => html`<time class="muted">${time(event.Time)}</time>`,
      Object: (event) => html`<div><span class="muted">${event.Kind}</span> ${event.Name}</div>`,
      Event: (event) => html`<${Event} event=${event} />`,
      By: (event) => who(event.Principal),
    }} />
    <div class="row">
      ${before && html`<button onClick=${() => setBefore("")}>Newest</button>`}
      ${data.HasMore && html`<button onClick=${() => setBefore(rows.at(-1).id)}>Older</button>`}
      ${rows.some((event) => event.Fields.length) && html`<button onClick=${() => setValues(values ? "" : "1")}>${values ? "Hide" : "Show"} values</button>`}
    </div>`;
}

export function HistoryPage() {
  const [withTasks, setWithTasks] = useState(false);
  return html`<${Heading} title="History" facts=${["newest first"]}>
      <label class="row"><input type="checkbox" onChange=${(event) => setWithTasks(event.target.checked)} />Include tasks</label>
    <//>
    <${History} key=${withTasks} query=${{ kind: withTasks ? "" : OBJECTS }} />`;
}

export const changedText = ({ Changed }) =>
  Changed.length > 3 ? count(Changed.length, "object") : Changed.map(({ Name }) => Name).join(", ");

const OUTCOMES = [
  [/^converged$/, "converged", "good"],
  [/^verifying$/, "verifying", "plain"],
  [/^superseded$/, "superseded", "plain"],
  [/^removed$/, "removed", "plain"],
  [/^failed|: (update|rollback) paused/, "failed", "bad"],
  [/: rolled back/, "rolled back", "bad"],
  [/: awaits /, "waiting", "warn"],
  [/^/, "not converged", "warn"],
];

/** A word for the outcome. `isFull` adds the rest of it. */
export function Outcome({ revision: { Outcome: full }, isFull }) {
  const [, text, tone] = OUTCOMES.find(([pattern]) => pattern.test(full));
  return html`<div><${Badge} text=${text} tone=${tone} /> ${isFull && full !== text && full.replace(/^failed: /, "")}</div>`;
}

const drawLoss = ({ data }) => html`${data.map(({ Slot, Services = [Slot], Source, Time }) =>
  html`<p class="alert">${Services.join(", ")} will lack all that was written since the ${Source} of ${time(Time)}.</p>`)}
  <p>The stack stops meanwhile. The present data is set aside.</p>`;

export function Revisions({ stack, stamp, may, source }) {
  const { data, error } = useLoaded(`/stacks/${stack}/revisions`, { stamp, everyMs: 10000 });
  const [{ to, withData }, setTarget] = useState({});
  const [opened, setOpened] = useState();
  const [rows, more] = useFirst(data?.toReversed() ?? [], 6);
  if (!data) return html`<${Loading} error=${error} />`;
  const rollback = (one) => one !== rows[0] && one.Action !== "remove" && !one.IsEmpty &&
    html`${one.Atomic?.State !== "undone" && html`<button class="link" onClick=${() => setTarget({ to: one.Number })}>Roll back to ${one.Number}</button>`}
      ${one.HasData && html`<button class="link" onClick=${() => setTarget({ to: one.Number, withData: true })}>Roll back with data</button>`}`;
  const files = (one) => one.FileNames?.length > 0 && html`<button class="link" onClick=${() => setOpened(one.Number)}>Show files</button>`;
  const buttons = (one) => (files(one) || rollback(one)) && html`<div class="links">${files(one)}${rollback(one)}</div>`;
  return html`<${Table} rows=${rows} empty="No revisions are recorded." columns=${{
      Revision: (one) => `${one.Number}: ${one.Action}`,
      Outcome: (one) => html`<${Outcome} revision=${one} isFull />`,
      Created: (one) => html`<time>${time(one.CreatedAt)}</time>`,
      By: (one) => (one.Principals.length ? one.Principals.map(who) : "leader"),
      Changed: (one) => html`<div>${one.Message && html`<p>${one.Message}</p>`}
        <p class=${one.Message && "muted"}>${changedText(one)}</p>
        ${one.Warnings && html`<details><summary>${count(one.Warnings.length, "warning")}</summary>
          ${one.Warnings.map((text) => html`<p>${text}</p>`)}</details>`}</div>`,
      Images: (one) => one.Images?.length > 0 && html`<div>${one.Images.map((image) => html`<p><code>${shortenBuilt(image.split("@")[0])}</code></p>`)}</div>`,
      ...(may("deploy") && { Action: buttons }),
    }} />${more}
    ${opened && html`<${RevisionFiles} ...${{ stack, source }} number=${opened} onClose=${() => setOpened()} />`}
    ${to && html`<${Change} title="Roll ${stack} back to revision ${to}" verb="Roll back" isDangerous=${withData} effect=${withData && drawLoss}
      endpoint="/api/revert" build=${() => ({ stack, to, with_data: withData })} onClose=${() => setTarget({})} />`}`;
}
