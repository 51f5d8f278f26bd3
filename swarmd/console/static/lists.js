// The lists of objects, each with the services that use it.
import { useLoaded } from "./api.js";
import { cores, NodeState } from "./node.js";
import {
  Alert, Badge, byName, bytes, count, Heading, href, html, includes, NodeLink,
  Replicas, Search, ServiceLink, Table, time, useFirst, useState,
} from "./ui.js";

export function List({ noun, rows, columns, children }) {
  const [search, setSearch] = useState("");
  return html`<${Heading} title="${noun[0].toUpperCase()}${noun.slice(1)}s" facts=${[count(rows.length, noun)]}>
      <${Search} label="Filter by name" value=${search} onChange=${setSearch} />
    <//>
    ${children}
    <${Table} rows=${rows.filter((row) => includes(row.name, search))} columns=${columns}
      empty=${rows.length ? `No ${noun} matches.` : `There are no ${noun}s.`} />`;
}

function ServiceLinks({ services }) {
  const [shown, more] = useFirst(services, 6);
  if (!services.length) return html`<span class="muted">no service</span>`;
  return html`<div class="links">${shown.map((one) => html`<${ServiceLink} service=${one} />`)}${more}</div>`;
}

export const stackLink = ({ stack }) => stack && html`<a href=${href("stacks", stack)}>${stack}</a>`;

/** The mode, and what starts tasks without a user. */
export const modeText = ({ mode, limits, schedule }) =>
  limits ? `autoscaled, ${limits}` : schedule ? mode.replace(/^(replicated )?/, "scheduled ") : mode;

const usedBy = (swarm, table, key) => (row) =>
  html`<${ServiceLinks} services=${swarm.services.filter((one) => one[table].includes(row[key]))} />`;

export const serviceColumns = {
  Name: (one) => html`<${ServiceLink} service=${one} />`,
  Tasks: (one) => html`<${Replicas} service=${one} />`,
  Mode: modeText,
  Image: (one) => html`<code>${one.image}</code>`,
  Ports: (one) => one.ports.join(", "),
};

export const networkColumns = (swarm) => ({
  Name: (one) => one.name,
  Type: (one) => [one.driver, ...one.flags].join(", "),
  Subnets: (one) => html`<code>${one.subnets.join(", ")}</code>`,
  "Used by": usedBy(swarm, "networks", "id"),
});

export const payloadColumns = (swarm, table) => ({
  Name: (one) => one.name,
  Updated: (one) => html`<time>${time(one.updated)}</time>`,
  "Used by": usedBy(swarm, table, "name"),
});

const withStack = (noun, rows, columns) =>
  html`<${List} noun=${noun} rows=${rows} columns=${{ ...columns, Stack: stackLink }} />`;

export const Services = ({ swarm }) => withStack("service", swarm.services, serviceColumns);
export const Networks = ({ swarm }) => withStack("network", swarm.networks, networkColumns(swarm));
export const Secrets = ({ swarm }) => withStack("secret", swarm.secrets, payloadColumns(swarm, "secrets"));
export const Configs = ({ swarm }) => withStack("config", swarm.configs, payloadColumns(swarm, "configs"));

export const Nodes = ({ swarm }) => html`<${List} noun="node" rows=${swarm.nodes} columns=${{
  Name: (node) => html`<${NodeLink} node=${node} />`,
  State: (node) => html`<${NodeState} node=${node} />`,
  Role: (node) => node.role,
  Address: (node) => html`<code>${node.address}</code>`,
  Tasks: (node) => String(node.tasks.length),
  "CPUs reserved": (node) => swarm.isWhole && `${cores(node.reservedCpus)} / ${cores(node.cpus)}`,
  "Memory reserved": (node) => swarm.isWhole && `${bytes(node.reservedMemory)} / ${bytes(node.memory)}`,
}} />`;

/** Also the removed stacks whose revisions are kept. */
export const useStacks = (swarm) => useLoaded("/stacks", { stamp: [swarm.services.length, swarm.networks.length], everyMs: 10000 });

function totals(services, isRemoved) {
  if (isRemoved && !services.length) return html`<${Badge} tone="plain" text="removed" />`;
  const lasting = services.filter((one) => !one.jobState);
  if (services.length && !lasting.length) return html`<${Badge} tone="plain" text=${count(services.length, "job")} />`;
  const sums = ["running", "desired"].map((key) => [key, lasting.reduce((sum, one) => sum + one[key], 0)]);
  return html`<${Replicas} service=${Object.fromEntries(sums)} />`;
}

export function Stacks({ swarm }) {
  const groups = Map.groupBy(swarm.services.filter((one) => one.stack), (one) => one.stack);
  const { data, error } = useStacks(swarm);
  for (const { Name } of data ?? []) groups.set(Name, groups.get(Name) ?? []);
  const rows = [...groups].map(([name, services]) => ({ id: name, name, services })).sort(byName);
  const listed = new Map(data?.map((one) => [one.Name, one]));
  return html`<${List} noun="stack" rows=${rows} columns=${{
    Name: (one) => stackLink({ stack: one.name }),
    Tasks: (one) => totals(one.services, listed.get(one.name)?.IsRemoved),
    Revised: (one) => listed.get(one.name)?.RevisedAt && html`<time>${time(listed.get(one.name).RevisedAt)}</time>`,
    Services: (one) => html`<${ServiceLinks} services=${one.services} />`,
  }} /><${Alert} text=${error && `Removed stacks cannot be loaded. ${error}`} />`;
}
