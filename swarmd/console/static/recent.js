// The overview's last deployments, runs of jobs, and backups.
import { useLoaded } from "./api.js";
import { Level, levelOf } from "./applications.js";
import { changedText, Outcome } from "./history.js";
import { Alert, Badge, bytes, href, html, Replicas, time } from "./ui.js";

const SHOWN = 5;
const EVERY_MS = 15000;
const UPDATES = { completed: ["converged", "good"], paused: ["paused", "warn"], rollback_completed: ["rolled back", "bad"] };

/** Each row has a `name` with its `link`, a time `at`, a `badge` and a `note`. Failures are not pushed out by newer rows. */
function Card({ title, rows, error, empty }) {
  const began = (row) => Date.parse(row.at) || 0;
  const shown = rows?.toSorted((a, b) => Boolean(b.isFailed) - Boolean(a.isFailed) || began(b) - began(a));
  return html`<section class="card" aria-label=${title}>
    <h2>${title}</h2>
    <${Alert} text=${error} />
    ${shown?.slice(0, SHOWN).map(({ name, link, at, badge, note }) => html`<div class="item">
      ${link ? html`<a href=${link}>${name}</a>` : html`<span>${name}</span>`}<span>${badge}</span>
      <small class="muted" title=${note}>${[at && time(at), note].filter(Boolean).join(" · ")}</small>
    </div>`)}
    ${!error && !shown?.length && html`<p class="muted">${shown ? empty : "Loading…"}</p>`}
  </section>`;
}

const ofRevision = (one) => ({
  name: `${one.Stack}, revision ${one.Number}`,
  link: href("stacks", one.Stack),
  at: one.CreatedAt,
  badge: html`<${Outcome} revision=${one} />`,
  note: one.Message || `${one.Action}: ${changedText(one)}`,
});

/** A service outside of stacks has no revisions. */
function ofService({ id, name, image, created, update }) {
  const [text, tone] = update ? UPDATES[update.State] ?? [update.State.replace("_", " "), "warn"] : ["created", "plain"];
  return { name, link: href("services", id), at: update?.StartedAt ?? created, badge: html`<${Badge} ...${{ text, tone }} />`, note: image };
}

const ofJob = (job) => ({
  name: job.name,
  link: href("services", job.id),
  at: job.jobState === "not run yet" ? null : job.lastRun,
  badge: html`<${Replicas} service=${job} />`,
  note: job.schedule,
  isFailed: job.jobState === "failed",
});

function ofBackup({ Slot, Phase, Since, Text, Backup }, swarm) {
  const tone = { done: Slot ? "good" : "plain", failed: "bad" }[Phase];
  return {
    name: Slot || "the swarm's state",
    link: swarm.isWhole && href("volumes"),
    at: Since,
    badge: html`<${Badge} text=${tone ? Phase : "under way"} tone=${tone ?? "warn"} />`,
    note: Phase === "done" ? Backup && bytes(Backup.SizeBytes) : Text.replace(/^failed: /, ""),
    isFailed: Phase === "failed",
  };
}

const ofUnsaved = (protection) => ({
  name: protection.Service,
  link: protection.Stack && href("stacks", protection.Stack, "data"),
  at: protection.EarlierBackups?.[0]?.Time,
  badge: html`<${Level} level=${levelOf(protection)} />`,
  isFailed: true,
});

export function Recent({ swarm, protections }) {
  const unsaved = protections.data?.filter((found) => found.Level === "unsaved") ?? [];
  const isMisleading = ({ Slot, Phase }) => Phase === "done" && unsaved.some(({ Service }) => Slot.startsWith(`${Service}.`));
  const jobs = swarm.services.filter((one) => one.jobState);
  const alone = swarm.services.filter((one) => !one.jobState && !one.stack);
  const stamp = swarm.services.map((one) => [one.stamp[0], one.running >= one.desired]);
  const deployed = useLoaded("/deployments", { stamp, everyMs: EVERY_MS });
  const backups = useLoaded("/backups", { everyMs: EVERY_MS });
  return html`<div class="columns recent">
    <${Card} title="Last deployments" error=${deployed.error} empty="Nothing is deployed."
      rows=${deployed.data?.map(ofRevision).concat(alone.map(ofService))} />
    <${Card} title="Last jobs" rows=${jobs.map(ofJob)} empty="There are no jobs." />
    <${Card} title="Last backups" error=${backups.error} empty="No backup has run."
      rows=${backups.data?.filter((backup) => !isMisleading(backup)).map((backup) => ofBackup(backup, swarm)).concat(unsaved.map(ofUnsaved))} />
  </div>`;
}
