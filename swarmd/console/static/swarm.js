// The live state of the swarm: the feed's tables, as sorted lists of rows that refer to each other.
import { useStream } from "./api.js";
import { byName, colour, useMemo, useState } from "./ui.js";

const SILENCE_MS = 25000;

export const taskName = (service, task) => service.name + (task.slot ? `.${task.slot}` : "");

function applied(tables, changes) {
  const next = { ...tables };
  for (const [name, rows] of Object.entries(changes)) {
    next[name] = { ...tables[name], ...rows };
    for (const id in rows) if (!rows[id]) delete next[name][id];
  }
  return next;
}

function linked(tables, isWhole) {
  const swarm = { byId: new Map(), isWhole };
  for (const [name, rows] of Object.entries(tables)) {
    swarm[name] = Object.keys(rows).map((id) => ({ id, ...rows[id] }));
  }
  // By age, so that a new service does not recolour the others.
  swarm.services.sort((a, b) => Date.parse(a.created) - Date.parse(b.created) || byName(a, b));
  swarm.services.forEach((service, rank) => Object.assign(service, { rank, colour: colour(rank) }));
  for (const name of ["nodes", "services", "networks", "secrets", "configs"]) swarm[name].sort(byName);
  swarm.problems.sort((a, b) => a.rank - b.rank);
  swarm.incidents = swarm.problems.filter((one) => !one.follows);
  for (const row of [...swarm.nodes, ...swarm.services]) swarm.byId.set(row.id, row);
  for (const node of swarm.nodes) node.tasks = [];
  for (const task of swarm.tasks) {
    task.service = swarm.byId.get(task.service);
    task.name = taskName(task.service, task);
    swarm.byId.get(task.node)?.tasks.push(task);
  }
  for (const node of swarm.nodes) {
    node.tasks.sort((a, b) => a.service.rank - b.service.rank || a.slot - b.slot);
  }
  return swarm;
}

/** The last known state, if any, and why it is out of date, if it is. `isWhole` unless the user is limited to stacks. */
export function useSwarm(user) {
  const [tables, setTables] = useState();
  const [error, setError] = useState("");
  useStream("/state", (message) => {
    if (message.tables) setTables(message.tables);
    if (message.changes) setTables((old) => applied(old, message.changes));
    if ("error" in message) setError(message.error);
  }, SILENCE_MS);
  const isWhole = user?.stacks.length === 0;
  return [useMemo(() => tables && linked(tables, isWhole), [tables, isWhole]), error];
}
