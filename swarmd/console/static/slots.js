// The data of sticky slots, and the dialogs that back it up, restore it and move it.
import { useLoaded } from "./api.js";
import { ChangeButton } from "./plan.js";
import { useRepository } from "./protect.js";
import { Alert, Badge, byName, bytes, duration, Empty, html, Loading, NodeLink, ServiceLink, Table, time } from "./ui.js";

const REFRESH_MS = 3000;

export const hasEnded = ({ Phase }) => Phase === "done" || Phase === "failed";
const MODES = { dump: "a dump", stopped: "a copy of the files at rest", live: "a copy of the files in use" };
const findService = (swarm, slotName) => swarm.services.find((service) => service.name === slotName.split(".")[0]);
const describeBackup = ({ Time }) => `${time(Time)} (${duration(Math.max(0, Date.now() - Date.parse(Time)))} ago)`;

/** `data` is the answer of `/slots` or `/operations`. A slot that has lost its home has no `node`. */
export function listSlots(swarm, { Homes = [], Losses = [], Mirrors = [], Operations = [] } = {}) {
  const services = new Map(swarm.services.map((service) => [service.name, service]));
  const operations = Map.groupBy(Operations, (operation) => operation.Slot);
  const mirrors = new Map(Mirrors.map((mirror) => [mirror.Slot, mirror]));
  const homes = new Map([...Losses.map((loss) => [loss.Slot]), ...Homes.map((home) => [home.Slot, home.NodeID])]);
  return [...homes].map(([name, nodeId]) => ({
    id: name, name, node: swarm.byId.get(nodeId), service: services.get(name.split(".")[0]), operations: operations.get(name) ?? [],
    mirror: mirrors.get(name),
  })).filter((slot) => slot.service).sort(byName);
}

function Stop({ swarm, operation: { Slot, Sharers = [], StopsTask }, period }) {
  const tasks = swarm.tasks.filter((task) => ["starting", "running"].includes(task.state)
    && (task.name === Slot || Sharers.includes(task.service.name)));
  if (!StopsTask) return html`<p>Nothing stops.</p>`;
  if (!tasks.length) return html`<p>${Slot} does not run now, and cannot start ${period}.</p>`;
  const clauses = [...Map.groupBy(tasks, (task) => task.service)].map(([service, own]) =>
    (own.length < service.running ? `${own.map((task) => task.name).join(", ")} will stop` : `${service.name} will be down`));
  return html`<p class="alert warn">${clauses.join(" and ")} ${period}.</p>`;
}

const describeData = ({ Slot, Volumes }) =>
  `the data of ${Slot}${Volumes.length ? ` (${Volumes.length > 1 ? "volumes" : "volume"} ${Volumes.join(", ")})` : ""}`;

const BackupPlan = ({ swarm, operation }) => html`
  <p>${operation.Node} saves ${describeData(operation)} in the swarm's repository.</p>
  <${Stop} ...${{ swarm, operation }} period="until the copy is complete" />`;

const MovePlan = ({ swarm, operation }) => html`
  <p>This copies ${describeData(operation)} from ${operation.Source} to <b>${operation.Node}</b>, which becomes its home.</p>
  <${Stop} ...${{ swarm, operation }} period="while the last changes are copied" />
  <p>${operation.Source} keeps the old copy.</p>`;

function RestorePlan({ swarm, operation, backup, isHomeDown }) {
  const { Slot, Source, Node } = operation;
  return html`<p class="alert">This replaces ${describeData(operation)} with the ${backup.ID ? "backup" : "mirror's copy"} of ${describeBackup(backup)}. ${
      Slot} will lack all that was written since.</p>
    <${Stop} ...${{ swarm, operation }} period="while its volumes are switched" />
    ${Source === Node ? html`<p>The present data stays on ${Node}, in volumes with “before” and the time of the restore added to their names.</p>`
      : html`<p><b>${Node}</b> becomes its home. ${Source && `The present data stays on ${Source}.`}</p>`}
    ${isHomeDown && html`<p>${Source} is down. If it returns first, the restore is given up.</p>`}`;
}

const NodeChoice = ({ swarm, slot, usual }) => html`<label>Node<select name="node">
  <option value="">${usual}</option>
  ${swarm.nodes.filter((node) => node !== slot.node && node.state === "ready" && node.availability === "active")
    .map((node) => html`<option key=${node.id} value=${node.id}>${node.name}</option>`)}
</select></label>`;

function BackupChoice({ slot }) {
  const { data, error } = useLoaded(`/slots/${slot.name}/backups`);
  const hasMirror = !isAtHome(slot) && slot.mirror?.IsNewest;
  if (!data && !hasMirror) return html`<${Loading} error=${error} />`;
  if (!data?.length && !hasMirror) return html`<${Empty}>${slot.name} has no backup in the swarm's repository.<//>`;
  return html`<label>Backup<select name="backup">
    ${hasMirror && html`<option key="mirror" value="mirror">the mirror on ${slot.mirror.Node}, ${describeBackup(slot.mirror)}</option>`}
    ${data?.toReversed().map((backup) => html`
    <option key=${backup.ID} value=${backup.ID}>${describeBackup(backup)}, ${bytes(backup.SizeBytes)}, ${MODES[backup.Mode]}</option>`)}
  </select></label>`;
}

const SlotButton = ({ swarm, slot, action, Plan, ...rest }) => html`<${ChangeButton} ...${rest}
  title="${rest.verb} ${slot.name}" endpoint="/api/slots" build=${(values) => ({ action, slot: slot.name, ...values })}
  effect=${(plan) => html`<${Plan} swarm=${swarm} ...${plan} />`} />`;

const BackupButton = (props) => html`<${SlotButton} ...${props} verb="Back up" action="backup" Plan=${BackupPlan} />`;

const MoveButton = (props) => html`<${SlotButton} ...${props} verb="Move" action="move" Plan=${MovePlan}>
  <${NodeChoice} ...${props} usual="Let swarmd choose" />
<//>`;

const isAtHome = ({ node }) => Boolean(node) && node.state !== "down";

const RestoreButton = (props) => html`<${SlotButton} ...${props} verb="Restore" action="restore" Plan=${RestorePlan} isDangerous>
  <${BackupChoice} slot=${props.slot} />
  <${NodeChoice} ...${props} usual=${isAtHome(props.slot) ? `${props.slot.node.name}, its home` : "Let swarmd choose"} />
<//>`;

const CancelButton = ({ operation }) => html`<${ChangeButton} kind="link" label="Stop the ${operation.Action}" verb="Stop it"
  title="Stop the ${operation.Title}" endpoint="/api/cancel" build=${() => ({ id: operation.ID })}
  effect=${(plan) => plan.text} />`;

/** The button for a slot's failed or overdue backup; otherwise nothing. */
export function offerBackup(swarm, may, problem) {
  const [, name] = problem.key.match(/^backup\/(.+\.\d+)\/backup$/) ?? [];
  const service = name && findService(swarm, name);
  return service && may("deploy", service) && html`<${BackupButton} swarm=${swarm} slot=${{ name }} label="Back up now" />`;
}

function NamedSlot({ swarm, name, Button, kind }) {
  const { slots: [slot] } = useSlots(swarm, true, (one) => one.name === name);
  return html`<${Button} swarm=${swarm} slot=${slot ?? { name }} kind=${kind} />`;
}

const offerFor = (Button) => (swarm, may, name) => may("deploy", findService(swarm, name))
  && html`<${NamedSlot} ...${{ swarm, name, Button }} />`;

/** The buttons for the steps that restore a slot from a backup, or move it, if the user may. */
export const offerRestore = offerFor(RestoreButton);
export const offerMove = offerFor(MoveButton);

const hasCopy = ({ mirror, operations }) => mirror?.IsNewest || operations.some(({ Action, Backup }) => Action === "backup" && Backup);

/** A button for each slot that has lost its host and has a copy; or `children`, if the user may restore none. */
export function LostRestores({ swarm, may, stack, children }) {
  const { slots } = useSlots(swarm, true, (slot) => !isAtHome(slot) && hasCopy(slot) && may("deploy", slot.service)
    && (!stack || slot.service.stack === stack));
  return slots.length ? slots.map((slot) => html`<${RestoreButton} key=${slot.name} ...${{ swarm, slot }} label="Restore ${slot.name}" />`) : children;
}

/** The backups from before the present volumes were made. */
export function EarlierBackups({ swarm, may, protections }) {
  const backups = new Map(protections.flatMap(({ EarlierBackups = [], Schedule }) => EarlierBackups.map((one) => [one.Slot, { ...one, Schedule }])));
  return [...backups].map(([name, backup]) => html`<section key=${name} class="card" aria-label="Earlier backup of ${name}">
    <p><b>${name} has a backup of ${describeBackup(backup)}, from before its present volumes were made.</b></p>
    <p>If data is missing, Restore brings that backup back, in place of what was written since. ${backup.Schedule
      ? "Backups still run on their schedule." : "Backups no longer run. After any restore, Protect starts them again."}</p>
    ${may("deploy", findService(swarm, name)) && html`<div class="row"><${NamedSlot} ...${{ swarm, name }} Button=${RestoreButton} kind="primary" /></div>`}
  </section>`);
}

/** For the plan of a drain: what becomes of the node's data. */
export function DrainNote({ slots }) {
  return slots.length > 0 && html`<section class="card">
    <p>This node has the data of ${slots.map((slot) => slot.name).join(", ")}. ${slots.every(isAtHome)
      ? "The drain copies it while the tasks run, and they follow after a short stop. A task whose data cannot move stops, and waits for this node."
      : "The node is down. Overview offers to restore that data on another, or to start without it."}</p>
  </section>`;
}

const isRoutine = ({ Action, Phase, Warnings }) => Action === "prune" || (Action === "trial" && Phase === "done" && !Warnings?.length);

/** An operation that has not ended, or else the newest. */
function describeLatest({ operations }) {
  const [latest] = operations.filter((operation) => !isRoutine(operation))
    .sort((a, b) => hasEnded(a) - hasEnded(b) || Date.parse(b.Since) - Date.parse(a.Since));
  if (!latest) return null;
  const tone = { done: latest.Action === "backup" ? "good" : "plain", failed: "bad" }[latest.Phase] ?? "warn";
  return html`<div><${Badge} text="${latest.Action} ${hasEnded(latest) || latest.Phase === "queued" ? latest.Phase : "under way"}" tone=${tone} />
    ${" "}${latest.Text === latest.Phase ? time(latest.Since) : latest.Text.replace(/^failed: /, "")}
    ${latest.Warnings?.map((text) => ` Warning: ${text}.`)}</div>`;
}

const describeMirror = ({ mirror }) => mirror && (mirror.Time ? `on ${mirror.Node}, from ${describeBackup(mirror)}` : "no copy yet");

export function Slots({ swarm, may, slots, error }) {
  const lacksRepository = useRepository(slots.length > 0 && may("administer")).data?.isSet === false;
  const buttons = (slot) => may("deploy", slot.service) && html`<div class="links">
    ${isAtHome(slot) && html`<${BackupButton} ...${{ swarm, slot }} kind="link" isHidden=${lacksRepository} />`}
    <${RestoreButton} ...${{ swarm, slot }} kind="link" isHidden=${lacksRepository} />
    ${isAtHome(slot) && swarm.nodes.length > 1 && html`<${MoveButton} ...${{ swarm, slot }} kind="link" />`}
    ${slot.operations.filter((operation) => !hasEnded(operation)).map((operation) => html`<${CancelButton} key=${operation.ID} operation=${operation} />`)}
  </div>`;
  return html`<${Alert} text=${error && `Moves and backups cannot be loaded. ${error}`} />
    ${slots.length > 0 && html`<section aria-label="Data"><${Table} rows=${slots} columns=${{
      "Data of": (slot) => html`<${ServiceLink} service=${slot.service} text=${slot.name} />`,
      Home: (slot) => html`<div>${slot.node && html`<${NodeLink} node=${slot.node} />`} ${
        !isAtHome(slot) && html`<${Badge} text=${slot.node ? "down" : "lost"} tone="bad" />`}</div>`,
      ...(slots.some((slot) => slot.mirror) && { Mirror: describeMirror }),
      Latest: describeLatest,
      Actions: buttons,
    }} />
    ${lacksRepository && html`<p class="muted">The swarm has no place for backups yet. Protect, on the page of a stack or a service, sets one.</p>`}</section>`}`;
}

/** `{slots, error}` for `Slots`. No request is made unless `isNeeded`. */
export function useSlots(swarm, isNeeded, isShown) {
  const { data, error } = useLoaded(isNeeded && "/slots", { everyMs: REFRESH_MS });
  return isNeeded ? { slots: listSlots(swarm, data).filter(isShown), error } : { slots: [] };
}
