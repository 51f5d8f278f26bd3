// Each stack as an application: its addresses, its health, its version, and how safe its data is.
import { useLoaded } from "./api.js";
import { Alert, Badge, byName, href, html, includes, useFirst } from "./ui.js";

/** From the worst to the best. */
const LEVELS = {
  unsaved: ["no backup", "warn"], earlier: ["backup of earlier data", "warn"],
  off: ["backups off", "warn"], ageing: ["backup ageing", "warn"], saved: ["backed up", "plain"], protected: ["protected", "good"],
};
/** A browser cannot talk to these. */
const OTHER_PORTS = [21, 22, 25, 53, 143, 465, 587, 993, 1883, 2222, 3306, 5432, 5672, 6379, 11211, 27017];
const LOOPBACK = /^(localhost$|127\.|\[?::1\]?$)/;

export const shortName = ({ name, stack }) => (name.startsWith(`${stack}_`) ? name.slice(stack.length + 1) : name);
export const isStopped = (service) => !service.desired && !service.running;
export const useProtections = (swarm) =>
  useLoaded("/protections", { stamp: swarm.services.map((service) => service.stamp[0]), everyMs: 5000 });

export const Level = ({ level }) => html`<${Badge} text=${LEVELS[level][0]} tone=${LEVELS[level][1]} />`;
export function levelOf(protection) {
  if (protection.EarlierBackups?.length) return "earlier";
  return protection.Level === "ageing" && protection.Schedule === "" ? "off" : protection.Level;
}
export const findWorst = (protections) => Object.keys(LEVELS).find((level) => protections.some((found) => levelOf(found) === level));

export function DataState({ stack, protections: { data, error } }) {
  if (error || !data) return html`<span class="muted">${error ? "unknown" : "…"}</span>`;
  const level = findWorst(data.filter((found) => found.Stack === stack));
  return level ? html`<a href=${href("stacks", stack, "data")}><${Level} level=${level} /></a>` : html`<span class="muted">no volumes</span>`;
}

function judge(swarm, stack, services) {
  const problems = swarm.problems.filter((problem) => problem.stack === stack);
  const servers = services.filter((service) => !service.jobState);
  if (problems.some((problem) => problem.severity === "critical")) return ["failing", "bad"];
  if (servers.length && servers.every(isStopped)) return [servers.every((service) => service.limits) ? "idle" : "stopped", "plain"];
  if (problems.length) return ["needs attention", "warn"];
  if (servers.some((service) => service.running < service.desired && !service.hasCompleted)) return ["not ready", "warn"];
  if (servers.some((service) => ["updating", "rollback_started"].includes(service.update?.State))) return ["updating", "warn"];
  if (servers.some((service) => isStopped(service) && !service.limits)) return ["partly stopped", "plain"];
  return servers.some((service) => service.running) ? ["healthy", "good"] : ["idle", "plain"];
}

export function Health({ swarm, stack, services }) {
  const [text, tone] = judge(swarm, stack, services);
  return html`<${Badge} ...${{ text, tone }} />`;
}

/** A console on the loopback may be at the end of a tunnel, so a node's address stands for it. */
function findHost(swarm, service, port) {
  const isOnHost = port.PublishMode === "host";
  const node = swarm.nodes.find(({ state, tasks }) => state === "ready" && (!isOnHost || tasks.some((task) => task.service === service)));
  const host = port.HostIPs?.[0] ?? (isOnHost || LOOPBACK.test(location.hostname) ? node?.address ?? "" : location.hostname);
  return /^[^[].*:/.test(host) ? `[${host}]` : host;
}

export const listAddresses = (swarm, services) => [
  ...services.flatMap(({ routes }) => routes).map((text) => ({ text, link: !text.includes("*") && `https://${text}` })),
  ...services.flatMap((service) => service.published.map((port) => {
    const host = findHost(swarm, service, port);
    const text = `${host}:${port.PublishedPort}${port.Protocol === "tcp" ? "" : `/${port.Protocol}`}`;
    const isWeb = host && !LOOPBACK.test(host) && port.Protocol === "tcp" && !OTHER_PORTS.includes(port.TargetPort);
    return { text, link: isWeb && `${port.TargetPort % 1000 === 443 ? "https" : "http"}://${text}` };
  })),
].sort((a, b) => !a.link - !b.link).map(({ text, link }) =>
  (link ? html`<a href=${link} target="_blank" rel="noreferrer">${text}</a>` : html`<span>${text}</span>`));

/** The image of the service that visitors reach stands for the whole. */
function findVersion(services) {
  const main = services.find(({ routes }) => routes.length) ?? services.find(({ published }) => published.length) ?? services[0];
  return main.image.split("/").at(-1).replace(/^sha256:(\w{12}).*/, "$1");
}

function Application({ swarm, name, services, protections }) {
  const [addresses, more] = useFirst(listAddresses(swarm, services), 2);
  return html`<section class="card application" aria-label=${name}>
    <div class="row"><h2 class="grow"><a href=${href("stacks", name)}>${name}</a></h2><${Health} ...${{ swarm, services }} stack=${name} /></div>
    <dl>
      <dt>Address</dt><dd class="links">${addresses.length ? addresses : html`<span class="muted">none</span>`}${more}</dd>
      <dt>Version</dt><dd title=${services.map(({ image }) => image).join("\n")}>${findVersion(services)}</dd>
      <dt>Data</dt><dd><${DataState} stack=${name} protections=${protections} /></dd>
    </dl>
  </section>`;
}

export function Applications({ swarm, search, protections }) {
  const stacks = [...Map.groupBy(swarm.services.filter(({ stack }) => stack), ({ stack }) => stack)]
    .map(([name, services]) => ({ name, services })).sort(byName);
  const [shown, more] = useFirst(stacks.filter(({ services }) => services.some(({ name }) => includes(name, search))), 12);
  return shown.length > 0 && html`<${Alert} text=${protections.error && `Whether data is protected cannot be loaded. ${protections.error}`} />
    <div class="columns applications">${shown.map((stack) => html`<${Application} key=${stack.name} ...${{ swarm, protections, ...stack }} />`)}</div>
    ${more}`;
}
