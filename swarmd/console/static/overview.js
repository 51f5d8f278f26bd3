// The swarm at a glance: what is wrong, the applications, then each node with its tasks.
import { Applications, useProtections } from "./applications.js";
import { MeterKey, Meters, NodeState, nodeState, useUsage } from "./node.js";
import { Problems } from "./problems.js";
import { Recent } from "./recent.js";
import {
  count, Empty, Heading, href, html, includes, Search, ServiceLink, useFirst, useMemo, useState,
} from "./ui.js";

// With more nodes than this, or more tasks on one node, blocks have no names.
const MAX_COLUMNS = 24;
const MAX_NAMED = 40;
// More nodes than this would push the last deployments off the screen.
const MAX_ABOVE = 4;

const phase = (task) => (task.state === "running" ? "" : "changing");

const Squares = ({ tasks }) => html`<div class="squares" role="img" aria-label=${count(tasks.length, "task")}>
  ${tasks.map((task) => html`<i class=${phase(task)} style=${task.service.colour} title="${task.name}: ${task.state}" />`)}
</div>`;

const Column = ({ node, tasks, usage, hasMeters }) => html`<section class="card node ${node.state}" aria-label=${node.name}>
  <div class="row">
    <h2><a href=${href("nodes", node.id)}>${node.name}</a></h2>
    <span class="muted grow">${node.role}</span>
    <${NodeState} node=${node} />
  </div>
  ${hasMeters && html`<${Meters} node=${node} usage=${usage} />`}
  ${tasks.length > MAX_NAMED ? html`<${Squares} tasks=${tasks} />` : html`<div class="blocks">
    ${tasks.map((task) => html`<a key=${task.id} class="block ${phase(task)}" style=${task.service.colour}
      href=${href("services", task.service.id)} title="${task.name}: ${task.state}">
      <span>${task.service.name}</span>${task.slot ? `.${task.slot}` : ""}
      ${phase(task) && html`<small>${task.state}</small>`}
    </a>`)}
    ${!tasks.length && html`<span class="muted">No tasks${!hasMeters && " of yours"}</span>`}
  </div>`}
</section>`;

/** Rendered again only if it looks different, which keeps a thousand of them cheap. */
function Tile({ node, tasks, usage }) {
  const load = usage ? Object.entries({
    CPU: usage.Cores / node.cpus, memory: usage.MemoryBytes / node.memory, disk: usage.DiskBytes / usage.DiskTotalBytes,
  }).map(([name, share]) => [name, Math.min(100, Math.round(100 * share))]) : [];
  const label = load.map(([name, percent]) => `${name} ${Number.isNaN(percent) ? "not measured" : `${percent}%`}`).join(", ");
  const state = nodeState(node);
  const look = tasks.map((task) => task.id + task.state + task.service.colour).join();
  return useMemo(() => html`<a class="card tile ${state}" href=${href("nodes", node.id)}>
    <span title=${node.name}>${node.name}</span>
    ${state !== "ready" && html`<${NodeState} node=${node} />`}
    <${Squares} tasks=${tasks} />
    ${usage && html`<div class="load" role="img" aria-label=${label} title=${label}>
      ${load.map(([, percent]) => html`<b class=${percent > 90 ? "bad" : ""} style="--used:${percent || 0}%" />`)}
    </div>`}
  </a>`, [node.name, state, look, label]);
}

/** The sum of all nodes that are up, then a tile for each node. */
function Tiles({ shown, usage, hasMeters }) {
  const up = shown.map((one) => one.node).filter((node) => node.state === "ready");
  const measured = up.map((node) => usage[node.id]).filter(Boolean);
  const letters = Math.max(...shown.map((one) => one.node.name.split(".")[0].length));
  const sum = (rows, ...keys) =>
    Object.fromEntries(keys.map((key) => [key, rows.reduce((total, row) => total + row[key], 0)]));
  return html`${hasMeters && html`<section class="card" aria-label="Total usage">
    <${Meters} node=${sum(up, "cpus", "memory", "reservedCpus", "reservedMemory")}
      usage=${measured.length ? sum(measured, "Cores", "MemoryBytes", "DiskBytes", "DiskTotalBytes") : null} />
    <div class="row">
      <small class="muted grow">Usage of ${count(measured.length, "node")}. Each tile's bars show CPU, memory and disk.</small>
      <${MeterKey} />
    </div>
  </section>`}
  <div class="tiles" style="--letters:${letters}">${shown.map((one) => html`
    <${Tile} key=${one.node.id} ...${one} usage=${usage[one.node.id]} />`)}</div>`;
}

function Nodes({ swarm, shown }) {
  const [usage, notice] = useUsage(swarm, shown.map((one) => one.node));
  if (!shown.length) return html`<${Empty}>No node or task matches.<//>`;
  if (shown.length > MAX_COLUMNS) return html`${notice}<${Tiles} shown=${shown} usage=${usage} hasMeters=${swarm.isWhole} />`;
  const letters = Math.max(0, ...shown.flatMap((one) => one.tasks.map((task) => task.name.length)));
  return html`${notice}<div class="columns" style="--letters:${letters}">${shown.map((one) => html`
    <${Column} key=${one.node.id} ...${one} usage=${usage[one.node.id]} hasMeters=${swarm.isWhole} />`)}
  </div>
  ${swarm.isWhole && html`<${MeterKey} />`}`;
}

export function Overview({ swarm, may }) {
  const [search, setSearch] = useState("");
  const protections = useProtections(swarm);
  const [legend, more] = useFirst(swarm.services.filter((one) => includes(one.name, search)), 10);
  const shown = swarm.nodes.flatMap((node) => {
    if (includes(node.name, search)) return { node, tasks: node.tasks };
    const tasks = node.tasks.filter((task) => includes(task.name, search));
    return tasks.length ? { node, tasks } : [];
  });
  const facts = [
    count(swarm.nodes.length, "node"),
    count(swarm.services.length, "service"),
    `${count(swarm.tasks.filter((task) => task.state === "running").length, "task")} running`,
    !swarm.problems.length && "no problems",
  ];
  const recent = html`<${Recent} key="recent" swarm=${swarm} protections=${protections} />`;
  return html`<${Heading} title="Overview" facts=${facts}>
      <${Search} label="Filter nodes and services" value=${search} onChange=${setSearch} />
    <//>
    <${Problems} swarm=${swarm} may=${may} />
    ${!swarm.services.length && html`<${Empty}>
      There are no services yet. ${may("deploy") && "Drop a Compose file on this page to deploy it."}
    <//>`}
    <${Applications} ...${{ swarm, search, protections }} />
    ${swarm.nodes.length > MAX_ABOVE && recent}
    <div class="links legend">${swarm.services.some(({ stack }) => stack) && html`<h2>Nodes</h2>`}${legend.map((service) => html`<span key=${service.id}>
      <${ServiceLink} service=${service} />${" "}
      <span class="muted">${service.jobState ? "job" : `${service.running}/${service.desired}`}</span>
    </span>`)}${more}</div>
    <${Nodes} swarm=${swarm} shown=${shown} />
    ${swarm.nodes.length <= MAX_ABOVE && recent}`;
}
