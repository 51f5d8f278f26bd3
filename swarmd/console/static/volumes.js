// The volumes of all nodes, their moves, backups and restores, and what is wrong with the backups.
import { call, useLoaded } from "./api.js";
import { hasEnded, listSlots, Slots } from "./slots.js";
import {
  Alert, Badge, byName, bytes, count, Heading, html, includes, Loading, NodeLink, Search, ServiceLink, Table, time,
  useFirst, useState,
} from "./ui.js";

const TONES = { "in use": "plain", idle: "plain", done: "plain", failed: "bad" };

const key = (volume) => `${volume.NodeID}/${volume.Name}`;
const hostname = (one) => one.Hostname || one.NodeID;
const when = (value) => value && html`<time>${time(value)}</time>`;

function Alerts({ label, texts, tone = "" }) {
  const [shown, more] = useFirst(texts, 5);
  return html`<section class="problems" aria-label=${label} aria-live="polite">
    ${shown.map((text) => html`<p class="alert sentence ${tone}">${text}</p>`)}${more}
  </section>`;
}

function status(one) {
  if (!hasEnded(one)) return one.Text;
  const detail = one.Phase === "failed" ? one.Text.replace(/^failed: /, "") : one.Kept.length > 0 && `The old data is in ${one.Kept.join(", ")}.`;
  const warnings = (one.Warnings ?? []).map((text) => ` Warning: ${text}.`);
  return html`<div><${Badge} text=${one.Phase} tone=${TONES[one.Phase]} /> ${detail}${warnings}</div>`;
}

function Operations({ title, rows, timeTitle }) {
  const [shown, more] = useFirst(rows, 5);
  return rows.length > 0 && html`<section aria-label=${title}><h2>${title}</h2>
    <${Table} rows=${shown} columns=${{
      Operation: (one) => one.Title,
      Node: (one) => (one.Action === "move" && one.Source && one.Node ? `${one.Source} → ${one.Node}` : one.Node),
      [timeTitle]: (one) => when(one.Since),
      Status: status,
    }} />${more}
  </section>`;
}

/** Each is a slot such as `db.1`, a service, or a container outside the swarm. */
function Users({ names, services }) {
  const [shown, more] = useFirst(names, 6);
  return html`<div class="links">${shown.map((name) => {
    const service = services.get(name.split(".")[0]);
    return service ? html`<${ServiceLink} service=${service} text=${name} />` : html`<span>${name}</span>`;
  })}${more}</div>`;
}

function List({ swarm, volumes, measured, empty }) {
  const services = new Map(swarm.services.map((one) => [one.name, one]));
  const sizes = new Map(measured?.Volumes.map((one) => [key(one), one.SizeBytes]));
  const rows = volumes.map((one) => ({ ...one, id: key(one), name: `${one.Name} ${hostname(one)}` })).sort(byName);
  return html`<${Table} rows=${rows} empty=${empty} columns=${{
    Name: (one) => (one.IsAnonymous ? html`<code title=${one.Name}>${one.Name.slice(0, 12)}…</code>` : one.Name),
    Node: (one) => (swarm.byId.has(one.NodeID) ? html`<${NodeLink} node=${swarm.byId.get(one.NodeID)} />` : hostname(one)),
    Driver: (one) => one.Driver !== "local" && one.Driver,
    Size: ({ id }) => measured && (sizes.get(id) == null ? html`<span class="muted">not measured</span>` : bytes(sizes.get(id))),
    State: (one) => html`<${Badge} text=${one.State} tone=${TONES[one.State]} />`,
    "Used by": (one) => one.UsedBy.length > 0 && html`<${Users} names=${one.UsedBy} services=${services} />`,
    "Last backup": (one) => when(one.LastBackup) || html`<span class="muted">none</span>`,
  }} />`;
}

export function Volumes({ swarm, may }) {
  const { data, error } = useLoaded("/volumes", { everyMs: 10000 });
  const work = useLoaded("/operations", { everyMs: 2000 });
  const [search, setSearch] = useState("");
  const [withAnonymous, setWithAnonymous] = useState(false);
  const [{ measured, failure, isBusy }, setSizes] = useState({});
  async function measure() {
    if (isBusy) return;
    setSizes({ measured, isBusy: true });
    setSizes(await call("/api/volumes/sizes").then(
      (found) => ({ measured: found }),
      ({ message }) => ({ measured, failure: `The sizes cannot be shown. ${message}` }),
    ));
  }
  const volumes = data?.Volumes.filter((one) => withAnonymous || one.IsKept || !one.IsAnonymous) ?? [];
  const operations = (work.data?.Operations ?? [])
    .map((one) => ({ id: one.ID, ...one })).filter((one) => includes(`${one.Title} ${one.Source} ${one.Node}`, search));
  const open = operations.filter((one) => !hasEnded(one)).sort((a, b) => (a.Phase === "queued") - (b.Phase === "queued"));
  const ended = operations.filter(hasEnded).sort((a, b) => Date.parse(b.Since) - Date.parse(a.Since));
  const matching = volumes.filter((volume) => includes(`${volume.Name} ${hostname(volume)} ${volume.UsedBy.join(" ")}`, search));
  const users = new Set(matching.flatMap((volume) => volume.UsedBy));
  const slots = listSlots(swarm, work.data).filter((slot) => users.has(slot.name) || includes(`${slot.name} ${slot.node?.name ?? ""}`, search));
  const facts = data ? [count(volumes.length, "volume"), `listed ${time(data.Time)}`, measured && `measured ${time(measured.Time)}`] : [];
  return html`<${Heading} title="Volumes" facts=${facts}>${data && html`
      <${Search} label="Filter by name or node" value=${search} onChange=${setSearch} />
      ${data.Volumes.some((one) => one.IsAnonymous) && html`<label class="row">
        <input type="checkbox" checked=${withAnonymous} onChange=${(event) => setWithAnonymous(event.target.checked)} />Include anonymous
      </label>`}
      <button aria-disabled=${Boolean(isBusy)} onClick=${measure}>${isBusy ? "Measuring…" : "Measure sizes"}</button>`}
    <//>
    <${Alerts} label="Problems" texts=${work.data?.Problems ?? []} />
    <${Alert} text=${work.error !== error && work.error && `Moves and backups cannot be loaded. ${work.error}`} />
    <${Alert} text=${data && error && `This list is out of date. ${error}`} />
    <${Alert} text=${failure} />
    <${Alerts} label="Missing nodes" tone="warn"
      texts=${data?.Missing.map((one) => `The volumes of ${hostname(one)} are not listed: ${one.Error}`) ?? []} />
    <${Slots} ...${{ swarm, may, slots }} />
    <${Operations} title="Under way" timeTitle="Since" rows=${open} />
    ${data ? html`<section aria-label="Volumes">${open.length + slots.length > 0 && html`<h2>On the nodes</h2>`}
      <${List} swarm=${swarm} measured=${measured} volumes=${matching}
        empty=${volumes.length ? "No volume matches." : "No node lists a named volume."} />
    </section>` : html`<${Loading} error=${error} />`}
    ${volumes.length > 0 && may("deploy") && html`<p class="muted">
      Only the volumes of sticky services can be backed up, restored and moved: <code>swarmd service update --sticky SERVICE</code>
    </p>`}
    <${Operations} title="Latest operations" timeTitle="Ended" rows=${ended} />`;
}
