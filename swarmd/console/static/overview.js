// The swarm at a glance: what is wrong, then each node with its tasks.
import { useLoaded } from "./api.js";
import { MeterKey, Meters, NodeState, nodeState } from "./node.js";
import {
  count, Empty, Heading, href, html, includes, Search, ServiceLink, useFirst, useMemo, useState,
} from "./ui.js";

// With more nodes than this, or more tasks on one node, blocks have no names.
const MAX_COLUMNS = 24;
const MAX_NAMED = 40;

function Problems({ problems }) {
  const [shown, more] = useFirst(problems, 5);
  return html`<section class="problems" aria-label="Problems" aria-live="polite">
    ${shown.map((one) => html`<a key=${one.id} href=${href(one.page, one.id)}>
      <span>${one.text}</span><b>Why?</b>
    </a>`)}${more}
  </section>`;
}

const phase = (task) => (task.state === "running" ? "" : "changing");

const Squares = ({ tasks }) => html`<div class="squares" role="img" aria-label=${count(tasks.length, "task")}>
  ${tasks.map((task) => html`<i class=${phase(task)} style=${task.service.colour} title="${task.name}: ${task.state}" />`)}
</div>`;

const Column = ({ node, tasks, usage }) => html`<section class="card node ${node.state}" aria-label=${node.name}>
  <div class="row">
    <h2><a href=${href("nodes", node.id)}>${node.name}</a></h2>
    <span class="muted grow">${node.role}</span>
    <${NodeState} node=${node} />
  </div>
  <${Meters} node=${node} usage=${usage} />
  ${tasks.length > MAX_NAMED ? html`<${Squares} tasks=${tasks} />` : html`<div class="blocks">
    ${tasks.map((task) => html`<a key=${task.id} class="block ${phase(task)}" style=${task.service.colour}
      href=${href("services", task.service.id)} title="${task.name}: ${task.state}">
      <span>${task.service.name}</span>${task.slot ? `.${task.slot}` : ""}
      ${phase(task) && html`<small>${task.state}</small>`}
    </a>`)}
    ${!tasks.length && html`<span class="muted">No tasks</span>`}
  </div>`}
</section>`;

/** Rendered again only if it looks different, which keeps a thousand of them cheap. */
function Tile({ node, tasks }) {
  const state = nodeState(node);
  const look = tasks.map((task) => task.id + task.state + task.service.colour).join();
  return useMemo(() => html`<a class="card tile ${state}" href=${href("nodes", node.id)}>
    <span>${node.name}</span>
    ${state !== "ready" && html`<${NodeState} node=${node} />`}
    <${Squares} tasks=${tasks} />
  </a>`, [node.name, state, look]);
}

function Columns({ shown }) {
  const { data, error } = useLoaded("/usage", { everyMs: 5000 });
  return html`<div class="columns">${shown.map((one) => html`
    <${Column} key=${one.node.id} ...${one} usage=${error ? null : data?.Nodes[one.node.id]} />`)}
  </div>
  <${MeterKey} />`;
}

export function Overview({ swarm, may }) {
  const [search, setSearch] = useState("");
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
  return html`<${Heading} title="Overview" facts=${facts}>
      <${Search} label="Filter nodes and services" value=${search} onChange=${setSearch} />
    <//>
    <${Problems} problems=${swarm.problems} />
    ${!swarm.services.length && html`<${Empty}>
      There are no services yet. ${may("administer") && "Drop a Compose file on this page to deploy it."}
    <//>`}
    <div class="links legend">${legend.map((service) => html`<span key=${service.id}>
      <${ServiceLink} service=${service} />${" "}
      <span class="muted">${service.mode.endsWith("job") ? "job" : `${service.running}/${service.desired}`}</span>
    </span>`)}${more}</div>
    ${!shown.length ? html`<${Empty}>No node or task matches.<//>`
      : shown.length <= MAX_COLUMNS ? html`<${Columns} shown=${shown} />`
      : html`<div class="tiles">${shown.map((one) => html`<${Tile} key=${one.node.id} ...${one} />`)}</div>`}`;
}
