// The leader's list of problems: each incident with its cause, its log lines, its effects and the next steps.
import { useLoaded } from "./api.js";
import { ESCAPES } from "./logs.js";
import { Action, withCode } from "./plan.js";
import { offerBackup } from "./slots.js";
import { FilesLink, Steps } from "./steps.js";
import { href, html, inLocalTime, time, useFirst } from "./ui.js";

function Title({ problem: { page, target, text } }) {
  const link = target ? href(page, target) : href(page);
  return page && location.hash !== link ? html`<a href=${link}>${inLocalTime(text)}</a>` : inLocalTime(text);
}

/** The kinds of problems on which a service's page has more to say. */
export const EXPLAINED = ["replicas", "crash-loop", "job", "deployment"];

/** The page that shows what a command would print, as its label and path. */
function findPage({ swarm, may, problem: { command, kind, stack } }, service) {
  const pages = [
    [/^service logs/, service && ["Show the whole log", "services", service.id, "logs"]],
    [/^service explain/, service && EXPLAINED.includes(kind) && ["Show why", "services", service.id]],
    [/^service explain/, stack && ["failover", "mirror"].includes(kind) && ["Show its data", "stacks", stack, "data"]],
    [/^service ps/, service && ["Show the tasks", "services", service.id, "tasks"]],
    [/^service inspect/, service && may("operate") && ["Show the spec", "services", service.id, "spec"]],
    [/^history/, service && ["Show the changes", "services", service.id, "history"]],
    [/^stack history/, stack && ["Show the revisions", "stacks", stack]],
    [/^volume (ls|ps)/, swarm.isWhole && ["Show the volumes", "volumes"]],
    [/^route ls/, ["Show the routes", "routes"]],
    [/^node ls/, ["Show the nodes", "nodes"]],
    [/^token ls/, may("administer") && ["Show the tokens", "tokens"]],
  ];
  return pages.find(([pattern, page]) => page && pattern.test(command.replace("swarmd ", "")))?.[1];
}

function offerAction({ swarm, may, problem }, service) {
  const [verb, request, effect] = {
    abort: ["Abort", { action: "steer", verb: "abort" }, "The service returns to its last good version."],
    run: ["Run now", { action: "restart" }],
  }[problem.command.match(/^swarmd service (abort|run) /)?.[1]] ?? [];
  return verb && service && may("operate") ? html`<${Action} ...${{ verb, request, effect }} target=${service} />` : offerBackup(swarm, may, problem);
}

/** A button. Only what needs a shell stays a command. */
function Next(props) {
  const { swarm, problem } = props;
  if (problem.isCommandInSteps) return null;
  const service = problem.page === "services" && swarm.byId.get(problem.target);
  const action = offerAction(props, service);
  const [label, ...path] = findPage(props, service) ?? [];
  const files = problem.kind === "deployment" && problem.command.startsWith("swarmd stack history")
    && html`<${FilesLink} may=${props.may} stack=${problem.stack} />`;
  if (!action && label && location.hash === href(...path)) return files && html`<div class="next row">${files}</div>`;
  return html`<div class=${files ? "next row" : "next"}>${files}${action || (label ? html`<a class="button" href=${href(...path)}>${label}</a>`
    : html`<span class="muted">${problem.steps.length ? "More:" : "Next:"}</span> <code>${problem.command}</code>`)}</div>`;
}

function findTail({ swarm, may, problem: { command, cause, kind, page, target } }) {
  const [, noun, name] = command.match(/^swarmd (service|node) logs .* (\S+)$/) ?? [];
  if (page === "nodes") return noun && target && may("administer") && `/nodes/${target}/tail`;
  if (noun === "service" && name !== swarm.byId.get(target)?.name) return `/tasks/${name}/tail`;
  const words = cause.split(/[^\w-]/);
  const service = swarm.byId.get(target) ?? swarm.services.find((found) => found.stack === target && words.includes(found.name));
  return service && (noun || ["job", "deployment"].includes(kind)) && `/services/${service.id}/${noun ? "tail" : "failure"}`;
}

function Tail({ path }) {
  const { data, error } = useLoaded(path, { everyMs: 15000 });
  if (data?.length) return html`<pre aria-label="Last log lines" tabindex="0">${data.join("\n").replace(ESCAPES, "")}</pre>`;
  return error && html`<p class="muted">Its log cannot be loaded. ${error}</p>`;
}

function Incident({ swarm, may, problem, effects, hasCommands }) {
  const tail = [problem, ...effects].map((found) => findTail({ swarm, may, problem: found })).find(Boolean);
  const isNew = (step) => step.command && !problem.steps.some((own) => own.command === step.command);
  const [shown, more] = useFirst(effects.toSorted((a, b) => b.steps.some(isNew) - a.steps.some(isNew)), 3);
  return html`<article class=${problem.severity === "critical" ? "bad" : "warn"}>
    <div class="row">
      <b class="grow"><${Title} problem=${problem} />${problem.verdict && `. ${inLocalTime(problem.verdict)}.`}</b>
      <small class="muted">${problem.severity}${problem.since && `, since ${time(problem.since)}`}</small>
    </div>
    ${problem.cause && html`<p>${withCode(inLocalTime(problem.cause))}</p>`}
    ${tail && html`<${Tail} path=${tail} />`}
    <${Steps} ...${{ swarm, may }} stack=${problem.stack} steps=${problem.steps} />
    <${Next} ...${{ swarm, may, problem }} />
    <ul aria-label="Effects">${shown.map((one) => html`<li key=${one.key}>
      <${Title} problem=${one} />${one.cause && html`<span class="muted"> · ${withCode(inLocalTime(one.cause))}</span>`}
      <${Steps} ...${{ swarm, may }} stack=${one.stack} steps=${one.steps.filter(isNew)} />
      ${hasCommands && html`<${Next} ...${{ swarm, may }} problem=${one} />`}
    </li>`)}</ul>${more}
  </article>`;
}

/** All incidents, or those with a problem that `concerns` a page. If that is only an effect, the other effects are left out. */
export function Problems({ swarm, may, concerns }) {
  const effects = Map.groupBy(swarm.problems, (one) => one.follows);
  const incidents = swarm.incidents.flatMap((problem) => {
    const isWhole = !concerns || concerns(problem);
    const own = (effects.get(problem.key) ?? []).filter((one) => isWhole || concerns(one));
    return isWhole || own.length ? { problem, effects: own, hasCommands: !isWhole } : [];
  });
  const [shown, more] = useFirst(incidents, 3);
  return html`<section class="problems" aria-label="Problems" aria-live="polite">
    ${shown.map((one) => html`<${Incident} key=${one.problem.key} ...${one} ...${{ swarm, may }} />`)}${more}
  </section>`;
}
