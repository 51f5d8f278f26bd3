// A node: its resources, what runs on it, what else would fit, and its events.
import { useLoaded } from "./api.js";
import { History } from "./history.js";
import { Action } from "./plan.js";
import { Problems } from "./problems.js";
import { DrainNote, Slots, useSlots } from "./slots.js";
import { Alert, Badge, bytes, count, Heading, html, Missing, ServiceLink, Table, TaskState } from "./ui.js";

export function nodeState(node) {
  if (node.state !== "ready") return node.state;
  if (node.unreachable) return "unreachable";
  return { active: "ready", drain: "drained", pause: "paused" }[node.availability];
}

export const NodeState = ({ node }) => html`<${Badge} text=${nodeState(node)} />`;
export const cores = (value) => (+value.toFixed(value < 100 ? 2 : 0)).toLocaleString("en");

/** The manager asks every node for its usage, so a large swarm is asked less often. */
export const usagePeriodMs = (swarm) => Math.max(5000, 30 * swarm.nodes.length);

/** Usage by node id, and a notice that says why some of `nodes` have none. */
export function useUsage(swarm, nodes) {
  const { data, error } = useLoaded(swarm.isWhole && "/usage", { everyMs: usagePeriodMs(swarm) });
  if (error) return [{}, html`<${Alert} text="Usage cannot be loaded. ${error} Retrying…" />`];
  const missing = new Set(data?.Missing);
  const silent = nodes.filter((node) => node.state === "ready" && missing.has(node.id));
  const who = silent.length > 3 ? count(silent.length, "node") : silent.map((node) => node.name).join(", ");
  return [data?.Nodes ?? {}, who && html`<p class="muted">
    ${who} did not report usage. If that lasts, run <code>swarmd doctor</code> on this manager.
  </p>`];
}

function Meter({ name, used, reserved, total, format }) {
  const width = (value) => `width:${total ? Math.min(100, (100 * value) / total) : 0}%`;
  const label = reserved === undefined ? name : `${name}: ${format(reserved)} reserved`;
  return html`<span class="muted">${name}</span>
    <div class="meter" role="img" aria-label=${label} title=${label}>
      <i class="reserved" style=${width(reserved ?? 0)} />
      <i class="used ${used > 0.9 * total ? "full" : ""}" style=${width(used ?? 0)} />
    </div>
    <span>${total && used !== undefined ? format(used) : "–"}
      <span class="muted">${total ? ` / ${format(total)}` : ""}</span></span>`;
}

export const Meters = ({ node, usage }) => html`<div class="meters">
  <${Meter} name="CPU" used=${usage?.Cores} reserved=${node.reservedCpus} total=${node.cpus} format=${cores} />
  <${Meter} name="Memory" used=${usage?.MemoryBytes} reserved=${node.reservedMemory} total=${node.memory} format=${bytes} />
  <${Meter} name="Disk" used=${usage?.DiskBytes} total=${usage?.DiskTotalBytes} format=${bytes} />
</div>`;

export const MeterKey = () => html`<p class="key muted">
  <span><i class="used" />used</span><span><i class="full" />above 90%</span><span><i class="reserved" />reserved</span>
</p>`;

function Room({ node, services }) {
  const cpus = Math.max(0, node.cpus - node.reservedCpus);
  const memory = Math.max(0, node.memory - node.reservedMemory);
  const times = (free, needed) => (needed ? Math.floor(free / needed + 1e-9) : Infinity);
  const fitting = (one) => Math.min(times(cpus, one.reservedCpus), times(memory, one.reservedMemory));
  if (node.state !== "ready" || node.availability !== "active") {
    return html`<p class="muted">Nothing: a node that is ${nodeState(node)} gets no new tasks.</p>`;
  }
  return html`<${Table} rows=${services.filter((one) => one.reservedCpus || one.reservedMemory)}
      empty="No service reserves CPU or memory." columns=${{
        Service: (one) => html`<${ServiceLink} service=${one} />`,
        "Room for": (one) => count(fitting(one), "more task"),
      }} />
    <p class="muted">Not reserved: ${cores(cpus)} CPUs and ${bytes(memory)}. Constraints may allow fewer tasks.</p>`;
}

export function Node({ swarm, may, id }) {
  const node = swarm.nodes.find((one) => one.id === id);
  const [usage, notice] = useUsage(swarm, node ? [node] : []);
  const data = useSlots(swarm, swarm.services.some((service) => service.dataOwner), (slot) => slot.node?.id === id);
  if (!node) return html`<${Missing} kind="node" />`;
  const labels = Object.entries(node.labels).map((pair) => pair.join("="));
  const verbs = Object.entries({ active: "Activate", pause: "Pause", drain: "Drain" });
  const noteData = () => html`<${DrainNote} slots=${data.slots} />`;
  return html`<${Heading} title=${node.name} badge=${html`<${NodeState} node=${node} />`}
      facts=${[node.role, node.address, node.engine && `engine ${node.engine}`, ...labels]}>
      ${may("operate") && swarm.isWhole && verbs.map(([availability, verb]) => availability !== node.availability && html`
        <${Action} key=${verb} verb=${verb} target=${node} request=${{ action: "availability", availability }}
          advice=${availability === "drain" ? noteData : null} />`)}
    <//>
    <${Problems} swarm=${swarm} may=${may} concerns=${(one) => one.target === id} />
    ${(node.state === "down" || node.unreachable) && html`<p class="muted">
      This node does not answer the leader. Check that its host and its swarmd run, then run <code>swarmd doctor</code> there.
    </p>`}
    ${swarm.isWhole && html`<section class="card">${notice}<${Meters} node=${node} usage=${usage[id]} /><${MeterKey} /></section>`}
    <${Slots} ...${{ swarm, may, ...data }} />
    <div class="halves">
      <section><h2>Tasks</h2><${Table} rows=${node.tasks} empty="No task ${swarm.isWhole ? "" : "of yours "}runs here." columns=${{
        Task: (task) => html`<${ServiceLink} service=${task.service} text=${task.name} />`,
        State: (task) => html`<${TaskState} state=${task.state} />`,
      }} /></section>
      ${swarm.isWhole && html`<section><h2>What fits</h2><${Room} node=${node} services=${swarm.services} /></section>`}
    </div>
    <section><h2>Events</h2><${History} query=${{ node: id }} /></section>`;
}
