// A stack: its chores, and tabs for its services and revisions, its joint log, its files and its data.
import { useLoaded } from "./api.js";
import { DataState, findWorst, Health, isStopped, Level, levelOf, listAddresses, shortName, useProtections } from "./applications.js";
import { useDraft } from "./drafts.js";
import { draftKeyOf, Files } from "./files.js";
import { Revisions } from "./history.js";
import { networkColumns, payloadColumns, serviceColumns, useStacks } from "./lists.js";
import { LogView } from "./logs.js";
import { Chore, Lines } from "./plan.js";
import { Problems } from "./problems.js";
import { Protect } from "./protect.js";
import { EarlierBackups, Slots, useSlots } from "./slots.js";
import { Alert, Badge, Empty, Heading, href, html, Loading, Missing, Table, useState } from "./ui.js";

function Status({ swarm, may, id, stack, services, source }) {
  const section = (title, all, columns, rows = all.filter((row) => row.stack === stack)) =>
    rows.length > 0 && html`<section><h2>${title}</h2><${Table} rows=${rows} columns=${columns} /></section>`;
  return html`${section("Services", services, serviceColumns)}
    <section><h2>Revisions</h2><${Revisions} stack=${id} stamp=${services.map(({ stamp }) => stamp)} ...${{ may, source }} /></section>
    <details><summary>Networks, secrets and configs</summary><section>
      ${section("Networks", swarm.networks, networkColumns(swarm))}
      ${section("Secrets", swarm.secrets, payloadColumns(swarm, "secrets"))}
      ${section("Configs", swarm.configs, payloadColumns(swarm, "configs"))}
    </section></details>`;
}

const JointLog = ({ id, services }) => html`<${LogView} path="/stacks/${id}/logs" by="service"
  names=${new Map(services.map((service) => [service.id, shortName(service)]))} />`;

const SCHEDULES = { "": "not scheduled", "@hourly": "each hour", "@daily": "each day", "@weekly": "each week" };

function Data({ swarm, may, stack, source, protections: { data, error } }) {
  const [result, setResult] = useState();
  const slots = useSlots(swarm, true, (slot) => slot.service.stack === stack);
  if (!data) return html`<${Loading} error=${error} />`;
  const rows = data.filter((found) => found.Stack === stack);
  return html`<${Alert} text=${error && `This is out of date. ${error}`} />
    <${EarlierBackups} ...${{ swarm, may }} protections=${rows} />
    <${Table} rows=${rows} empty="No service of ${stack} writes to a volume." columns=${{
      Service: (row) => shortName({ name: row.Service, stack }),
      Protection: (row) => html`<${Level} level=${levelOf(row)} />`,
      Backups: (row) => row.Schedule !== undefined && (SCHEDULES[row.Schedule] ?? html`<code>${row.Schedule}</code>`),
      Status: (row) => html`<p class="sentence">${row.Reason || "it has a backup, and goes on elsewhere if its host dies"}.</p>`,
    }} />
    ${result?.lines.length > 0 && html`<section class="card" role="status"><${Lines} lines=${result.lines} /></section>`}
    ${may("administer") && rows.length > 0 && html`<div class="row">
      <${Protect} name=${stack} kind=${rows.some((row) => levelOf(row) === "earlier") ? null : "primary"}
        isHidden=${findWorst(rows) === "protected"} onApplied=${setResult} />
      <${Chore} stack=${stack} action="trial" verb="Try the copies" title="Try the copies of ${stack}" isHidden=${!source?.hasProtection}
        onApplied=${setResult} effect="It takes some minutes, in which your services keep running." />
      <${Chore} stack=${stack} action="unprotect" verb="End protection" title="End the protection of ${stack}" isDangerous
        isHidden=${!source?.hasProtection} onApplied=${setResult} />
    </div>`}
    <${Slots} ...${{ swarm, may, ...slots }} />`;
}

const TABS = [
  { path: "status", title: "Status", role: "read", View: Status },
  { path: "logs", title: "Logs", role: "read", View: JointLog },
  { path: "files", title: "Files", role: "deploy", View: Files },
  { path: "data", title: "Data", role: "read", View: Data },
];

/** A hidden button keeps its dialog, which is still at work while the stack changes. */
const Chores = ({ may, stack, services, source }) => html`
  ${source?.isEditable && services.length > 0 && html`<${Chore} stack=${stack} action="pull" verb="Pull and deploy" />`}
  <${Chore} stack=${stack} action="start" verb="Start" effect="What has stopped starts as it is deployed."
    isHidden=${!services.some((service) => !service.running)} />
  <${Chore} stack=${stack} action="stop" verb="Stop" isDangerous
    isHidden=${services.every((service) => isStopped(service) && !service.limits && !service.schedule)}
    effect="It stays stopped until you start or deploy it." />
  ${may("deploy") && html`<${Chore} stack=${stack} action="remove" verb="Remove" isDangerous isHidden=${!services.length}
    effect="Its services, networks and configs go. Its volumes, backups and generated secrets stay." />`}`;

const describeBranch = ({ name, link }) =>
  [`follows branch ${name}`, link && html`${" of "}<a href=${link} target="_blank" rel="noreferrer">${link.split("//")[1]}</a>`];

export function Stack({ swarm, may, id, tab }) {
  const services = swarm.services.filter((service) => encodeURIComponent(service.stack) === id);
  const { data, error } = useStacks(swarm);
  const listed = data?.find(({ Name }) => encodeURIComponent(Name) === id);
  const stack = services[0]?.stack ?? listed?.Name;
  const origin = useLoaded(stack && may("deploy") && `/stacks/${id}/source`, { stamp: services.map(({ stamp }) => stamp[0]), everyMs: 15000 });
  const protections = useProtections(swarm);
  const draft = useDraft(draftKeyOf(stack));
  if (!stack) return data ? html`<${Missing} kind="stack" />` : html`<${Loading} error=${error} />`;
  const source = origin.data;
  const branch = source?.branch && describeBranch(source.branch);
  const tabs = services.length || draft ? TABS.filter(({ role }) => may(role)) : [];
  const current = tabs.find(({ path }) => path === tab) ?? TABS[0];
  const badge = services.length ? html`<${Health} ...${{ swarm, stack, services }} /><${DataState} ...${{ stack, protections }} />`
    : html`<${Badge} tone="plain" text=${listed.IsRemoved ? "removed" : "no services"} />`;
  return html`<${Heading} title=${stack} badge=${badge} facts=${[...listAddresses(swarm, services), branch]}>
      ${may("operate") && html`<${Chores} ...${{ may, stack, services, source }} />`}
    <//>
    ${!services.length && listed.IsRemoved && html`<${Empty}>This stack was removed. A rollback to an earlier revision restores it, except for its secrets.<//>`}
    <${Alert} text=${origin.error} />
    <${Problems} swarm=${swarm} may=${may} concerns=${(problem) => problem.stack === stack} />
    <nav class="tabs" aria-label="Stack" hidden=${!tabs.length}>${tabs.map(({ path, title }) => html`
      <a href=${href("stacks", stack, path)} aria-current=${path === current.path && "page"}>${title}</a>`)}
    </nav>
    <${current.View} ...${{ swarm, may, id, stack, services, source, branch, protections }} />`;
}
