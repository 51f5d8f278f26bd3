// A service: its actions, why it does not run, and tabs for tasks, logs, spec, history and terminal.
import { useLoaded } from "./api.js";
import { useProtections } from "./applications.js";
import { Usage } from "./charts.js";
import { DiscardButton, finishDraft, setDraft, useDraft } from "./drafts.js";
import { Editor } from "./editor.js";
import { History } from "./history.js";
import { modeText, stackLink } from "./lists.js";
import { Logs } from "./logs.js";
import { usagePeriodMs } from "./node.js";
import { Action, Lines } from "./plan.js";
import { EXPLAINED, Problems } from "./problems.js";
import { Protect } from "./protect.js";
import { Routes } from "./routes.js";
import { Runs } from "./runs.js";
import { Slots, useSlots } from "./slots.js";
import { FilesLink } from "./steps.js";
import { taskName } from "./swarm.js";
import { Terminal } from "./terminal.js";
import { Timeline } from "./timeline.js";
import { Alert, byName, Heading, href, html, Loading, Missing, Replicas, useFirst, useRef, useState } from "./ui.js";

/** One line for all names with the same text. */
function groupByText(all) {
  return [...Map.groupBy(all, (one) => one.text)].map(([text, same]) => {
    const names = same.sort(byName).slice(0, 3).map((one) => one.name).join(", ");
    return `${names}${same.length > 3 ? ` and ${same.length - 3} more` : ""}: ${text}`;
  });
}

const refusals = (nodes) =>
  groupByText(nodes.flatMap((node) => node.Refusals.map((one) => ({ name: node.Hostname, text: one.Text }))));

function EngineWarnings({ tasks }) {
  const lines = groupByText(tasks.flatMap(({ name, warnings }) => warnings.map((text) => ({ name, text }))));
  return lines.map((line) => html`<p class="alert warn">Warning of the engine about ${line}</p>`);
}

function Why({ service, may }) {
  const { data } = useLoaded(`/services/${service.id}/explain`, { stamp: service.stamp });
  const [lines, more] = useFirst(data ? [
    ...refusals(data.Nodes),
    ...(data.Nodes.length || data.Failures.some((one) => data.Cause.endsWith(one.Text)) ? [] : [data.Cause].filter(Boolean)),
    ...data.Failures.map((one) =>
      `${one.Count} × ${one.Text}${one.Hostname && `, last on ${one.Hostname}`}${one.IsReplaced ? " (of an earlier version or run)" : ""}`),
  ] : [], 6);
  if (!lines.length && !data?.Remedy) return null;
  const hasConstraint = data.Nodes.some((node) => node.Refusals.some((one) => one.Gaps?.some((gap) => gap.Constraint)));
  const condition = data.Remedy.includes(" --label-") ? "If the constraint is right, and a node's labels are wrong:" : "This would help:";
  return html`<section class="card" aria-label="Why">
    <h2>Why</h2>
    <${Lines} lines=${lines} />${more}
    ${data?.Changes.length > 0 && html`<p class="muted">Any one of these changes would place a task:</p>
      <${Lines} lines=${data.Changes} />`}
    ${hasConstraint && html`<div class="row"><${FilesLink} may=${may} stack=${service.stack} /></div>`}
    ${data?.Remedy && html`<p class="muted">${condition}</p><pre>${data.Remedy}</pre>`}
  </section>`;
}

/** When a job runs next, or why the autoscaler chose the number of replicas. */
function Automation({ service }) {
  const { data, error } = useLoaded(`/services/${service.id}/explain`, { stamp: [service.stamp, service.desired] });
  if (!data) return html`<${Alert} text=${error} />`;
  const { Autoscaling: auto, NextRun: due, IsNextRunBlocked: isBlocked } = data;
  return html`<p class="muted">
    ${auto && `Autoscaled to ${auto.Replicas}${auto.Why && ` because ${auto.Why}`}.`}
    ${due && `The next run starts at ${due}${isBlocked ? ", if this run has ended" : ""}.`}
  </p>`;
}

function UpdateForm({ service, draftKey, draft }) {
  // Keeps the version that the user started from, so that a concurrent change is refused.
  const first = useRef();
  const [hadDraft] = useState(Boolean(draft));
  const { data, error } = useLoaded(`/services/${service.id}/specs`);
  first.current ??= data;
  if (!first.current) return html`<${Loading} error=${error} />`;
  const deployed = JSON.stringify(first.current.current, null, 2);
  const { text = deployed, version = first.current.version } = draft ?? {};
  const edit = (edited) => setDraft(draftKey, edited !== deployed && {
    title: `the spec of ${service.name}`, link: href("services", service.id), hint: "Update leads back to it.", isInDialog: true, text: edited, version,
  });
  return html`<input type="hidden" name="version" value=${version} />
    <label>New image<input name="image" placeholder=${service.image} spellcheck=${false} /></label>
    <details open=${hadDraft}><summary>Edit the whole spec</summary><section>
      <${Editor} label="Spec" name="spec" text=${text} onChange=${edit} />
      ${draft && html`<div class="links"><span class="muted">This is your draft.
        ${version !== first.current.version && " The service has changed since you began: copy what you need, and discard it."}</span>
        <${DiscardButton} draftKey=${draftKey} kind="link" /></div>`}
    </section></details>`;
}

function Update({ service }) {
  const draftKey = `spec/${service.id}`;
  const draft = useDraft(draftKey);
  return html`<${Action} verb="Update" target=${service} request=${updateRequest} onApplied=${() => finishDraft(draftKey, draft)}>
    <${UpdateForm} ...${{ service, draftKey, draft }} />
  <//>`;
}

function updateRequest({ spec: text, image, version }) {
  if (!version) throw new Error("The spec has not loaded yet.");
  const spec = JSON.parse(text);
  if (image.trim()) spec.TaskTemplate.ContainerSpec.Image = image.trim();
  return { action: "update", spec, version: Number(version) };
}

const STEERING = {
  promote: ["Promote", "All tasks get the canary's version."],
  pause: ["Pause", "Tasks that are being replaced finish that. Then the update waits until you resume it."],
  resume: ["Resume", "The update goes on."],
  abort: ["Abort", "The service returns to its last good version."],
};

const Steering = ({ service }) => service.steering.map((verb) => html`<${Action} key=${verb}
  verb=${STEERING[verb][0]} effect=${STEERING[verb][1]} target=${service} request=${{ action: "steer", verb }} />`);

const Actions = ({ service, may }) => html`
  <${Steering} service=${service} />
  ${service.mode === "replicated" && !service.limits && html`<${Action} verb="Scale" target=${service}
    request=${({ replicas }) => ({ action: "scale", replicas: Number(replicas) })}>
    <label>Replicas<input name="replicas" type="number" min="0" required defaultValue=${service.desired} /></label>
  <//>`}
  ${may("deploy", service) && html`<${Update} service=${service} />`}
  <${Action} verb=${service.jobState ? "Run now" : "Restart"} title=${service.jobState && `Run ${service.name} now`}
    target=${service} request=${{ action: "restart" }} />
  ${service.canRollBack && html`<${Action} verb="Roll back" label="Roll back to ${service.rollbackTarget}"
    title="Roll ${service.name} back to ${service.rollbackTarget}" target=${service} request=${{ action: "rollback" }} />`}`;

function Spec({ service }) {
  const { data, error } = useLoaded(`/services/${service.id}/specs`, { stamp: service.stamp[0] });
  if (!data) return html`<${Loading} error=${error} />`;
  const card = (title, spec) =>
    spec && html`<section class="card"><h2>${title}</h2><pre>${JSON.stringify(spec, null, 2)}</pre></section>`;
  return html`<p class="muted">
      <a href=${href("services", service.id, "history")}>Changes</a> shows the differences between all recent specs.
    </p>
    <div class="halves">${card("Current spec", data.current)}${card("Previous spec", data.previous)}</div>`;
}

function linkTask(swarm, service, task) {
  const node = swarm.byId.get(task.node);
  const name = task.slot ? taskName(service, task) : `${service.name}.${node?.name ?? task.node}`;
  const isLost = !task.ended && node?.state === "down";
  const isCanary = service.canaryShare !== null && Boolean(task.upToDate);
  return { ...task, node, name, isCanary, ...(isLost && { state: "lost", ended: true, since: task.updated }) };
}

/** The hidden button keeps its dialog, which is still at work when the first copies exist. */
function Protection({ swarm, service }) {
  const [result, setResult] = useState();
  const found = useProtections(swarm).data?.find((row) => row.Service === service.name);
  return found && html`${result?.lines.length > 0 && html`<section class="card" role="status"><${Lines} lines=${result.lines} /></section>`}
    <div class="row"><${Protect} name=${service.name} isHidden=${found.Level === "protected"} onApplied=${setResult} /></div>`;
}

function Tasks(props) {
  const { swarm, may, service } = props;
  const routes = useLoaded(`/services/${service.id}/routes`, { stamp: service.stamp, everyMs: 3 * usagePeriodMs(swarm) });
  const { data: past, error } = useLoaded(`/services/${service.id}/timeline`, { stamp: service.stamp });
  const pastTasks = past?.tasks.map((task) => ({ ...linkTask(swarm, service, task), isPast: true })) ?? [];
  const data = useSlots(swarm, Boolean(service.dataOwner), (slot) => slot.service.name === service.dataOwner);
  return html`<${Routes} swarm=${swarm} ...${routes} />
    <${Usage} ...${props} routes=${routes.data} past=${past} />
    <${Slots} ...${{ swarm, may, ...data }} />
    ${may("administer") && html`<${Protection} swarm=${swarm} service=${service} />`}
    <${Alert} text=${error && `Deployments and earlier tasks cannot be loaded. ${error} Retrying…`} />
    <${Timeline} ...${props} pastTasks=${pastTasks} knownSince=${past?.since} />`;
}

const Changes = ({ service }) => html`<${History} query=${{ object: service.id, kind: "service" }} />`;

const TABS = [
  { path: "runs", title: "Runs", role: "read", View: Runs, isOfJobs: true },
  { path: "tasks", title: "Tasks", role: "read", View: Tasks },
  { path: "logs", title: "Logs", role: "read", View: Logs },
  { path: "spec", title: "Spec", role: "operate", View: Spec },
  { path: "history", title: "Changes", role: "read", View: Changes },
  { path: "terminal", title: "Terminal", role: "deploy", View: Terminal },
];

function Tabs({ swarm, service, may, tab }) {
  const { data, error } = useLoaded(`/services/${service.id}/tasks`, { stamp: service.stamp });
  const tabs = TABS.filter((one) => may(one.role, service) && (service.jobState || !one.isOfJobs));
  const current = tabs.find((one) => one.path === tab) ?? tabs[0];
  const tasks = data?.map((task) => linkTask(swarm, service, task)).sort(byName);
  return html`<${EngineWarnings} tasks=${tasks ?? []} />
    <nav class="tabs" aria-label="Service">${tabs.map((one) => html`
      <a href=${href("services", service.id, one.path)} aria-current=${one === current && "page"}>${one.title}</a>`)}
    </nav>
    ${tasks ? html`<${current.View} ...${{ swarm, may, service, tasks }} />` : html`<${Loading} error=${error} />`}`;
}

export function Service(props) {
  const { swarm, may, id } = props;
  const service = swarm.services.find((one) => one.id === id);
  if (!service) return html`<${Missing} kind="service" />`;
  const concerns = (one) => one.target === id;
  const isExplained = swarm.problems.some((one) => concerns(one) && EXPLAINED.includes(one.kind));
  const facts = [service.image, modeText(service), service.schedule, ...service.ports, service.stack && ["stack ", stackLink(service)]];
  return html`<${Heading} title=${service.name} badge=${html`<${Replicas} service=${service} />`} facts=${facts}>
      ${may("operate") && html`<${Actions} service=${service} may=${may} />`}
    <//>
    <${Problems} swarm=${swarm} may=${may} concerns=${concerns} />
    ${isExplained && html`<${Why} service=${service} may=${may} />`}
    ${(service.limits || service.schedule) && html`<${Automation} service=${service} />`}
    <${Tabs} ...${props} service=${service} />`;
}
