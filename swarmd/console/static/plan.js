// Every change goes through one dialog: a form, then the plan, then the button that applies it.
import { call } from "./api.js";
import { Alert, Badge, count, Dialog, Empty, html, shortenBuilt, useEffect, useFirst, useState } from "./ui.js";

const STAY = "To keep a task with its data, make the service sticky: --sticky, or the label swarmd.sticky=yes";
const COPY = "To move a task with its data, first run: swarmd volume move REPLICA NODE";

export const withCode = (text) => text.split(/`([^`]+)`/).map((part, index) => (index % 2 ? html`<code>${part}</code>` : part));

export function Fields({ fields }) {
  const [shown, more] = useFirst(fields, 30);
  return html`<dl class="fields">${shown.map(({ Field, Before, After }) => html`
    <dt>${Field}</dt>
    <dd>${Before != null && html`<del>${shortenBuilt(Before)}</del>`}${Before != null && After != null && " → "}
      ${After != null && html`<ins>${shortenBuilt(After)}</ins>`}</dd>`)}
  </dl>${more}`;
}

function move({ Task, Before, After }) {
  if (!Before) return `${Task} starts on ${After}`;
  if (!After) return `${Task} stops on ${Before}`;
  return Before === After ? `${Task} is replaced on ${After}` : `${Task} moves from ${Before} to ${After}`;
}

function Difference({ one }) {
  const [tasks, more] = useFirst(one.Tasks, 8);
  const warnings = [
    one.Waiting && `${count(one.Waiting, "task")} would find no node: ${one.Reason}`,
    one.Outdated && one.CanaryShare == null && `${count(one.Outdated, "task")} would stay as before, because the update stops.`,
    one.HasGap && "For a moment, none of its tasks would run.",
    one.LeftVolumes.length && `These volumes stay on the old node: ${one.LeftVolumes.join(", ")}\n${one.IsSticky ? COPY : STAY}`,
  ];
  return html`<section class="card">
    <h3 class="row">
      ${one.Action && html`<${Badge} text=${one.Action} tone="plain" />`}
      ${one.Kind} ${one.Name}
    </h3>
    ${one.Summary && html`<p>${one.Summary}</p>`}
    <${Fields} fields=${one.Fields} />
    ${one.CanaryShare != null && html`<p>The new version runs as a canary, with ${one.CanaryShare}% of the traffic. Old tasks run until you promote it.</p>`}
    <ul>${tasks.map((task) => html`<li>${move(task)}</li>`)}</ul>${more}
    ${warnings.filter(Boolean).map((text) => html`<p class="alert warn">${text}</p>`)}
    ${one.Remedy && html`<pre>${one.Remedy}</pre>`}
  </section>`;
}

/** `build` makes the request from the form's values. Without a form the plan is loaded at once.
 * `effect` says what a change does that its plan may not show: a text, or a function that draws it from the plan, and whether that is being applied.
 * `advice` draws what else to know before the change.
 * `consent` adds to the applying request, from the fields that `effect` has drawn.
 * `isBlocked` tells from the plan whether the user has yet to do something that `effect` asks for. */
export function Change({ title, verb, endpoint, build, effect, describe, advice, consent, isBlocked, isDangerous, onClose, onApplied, children }) {
  const [{ plan, request, error, isBusy }, setState] = useState({});
  async function attempt(work) {
    setState({ plan, request, isBusy: true });
    await work().catch((failure) => setState({ plan, request, error: failure.message }));
  }
  const makePlan = (values) => attempt(async () => {
    const built = await build(values);
    setState({ request: built, plan: await call(`${endpoint}/plan`, built) });
  });
  const apply = (form) => attempt(async () => {
    const result = await call(`${endpoint}/apply`, { ...request, ...consent?.(form), version: plan.version });
    onClose();
    onApplied?.(result);
  });
  function submit(event) {
    event.preventDefault();
    event.stopPropagation(); // a dialog may open from the plan of another, and must not apply that
    if (isBusy) return;
    const form = new FormData(event.target);
    if (plan) apply(form);
    else makePlan(Object.fromEntries(form));
  }
  useEffect(() => void (children || makePlan({})), []);
  const isIdle = plan && !plan.differences.length && !plan.editedFile && !effect && !isDangerous;
  const down = plan?.differences.filter((difference) => difference.GoesDown).map((difference) => difference.Name) ?? [];
  // A double click must not apply the plan that its first click loaded.
  const ignoreDouble = (event) => event.detail > 1 && event.preventDefault();
  return html`<${Dialog} title=${title} onClose=${onClose}><form onSubmit=${submit}>
    <section hidden=${Boolean(plan)}>${children}</section>
    <section aria-live="polite">${plan && html`
      <p class="muted">${isBusy ? "This is being carried out." : "This is the plan. Nothing has changed yet."} ${plan.notes && "See the warnings at its end."}</p>
      ${down.length > 0 && html`<p class="alert"><b>${new Intl.ListFormat("en").format(down)} will be down.</b></p>`}
      ${plan.risks?.map((text) => html`<p class="alert warn">${withCode(text)}</p>`)}
      ${plan.editedFile && html`<p>This also changes the project's <b>${plan.editedFile}</b>. Copy that into its folder afterwards:
        ${" "}until then, <code>swarmd up</code> asks before it deploys.</p>`}
      ${advice?.()}
      ${typeof effect === "function" ? effect(plan, isBusy) : effect && html`<p>${effect}</p>`}
      ${describe?.(plan)}
      ${plan.differences.map((one) => html`<${Difference} one=${one} />`)}
      ${[...new Set(plan.differences.map((one) => one.Quota))].filter(Boolean).map((text) => html`<p>Quota: afterwards, ${text}.</p>`)}
      ${plan.notes && plan.notes.split("\n\n").map((text) => html`<p class="alert warn">${withCode(text)}</p>`)}
      ${isIdle && html`<${Empty}>Nothing would change.<//>`}`}
    </section>
    <footer class="row">
      <${Alert} text=${error} />
      <button type="button" onClick=${onClose}>${plan && isBusy ? "Close" : "Cancel"}</button>
      ${plan && children && html`<button type="button" onClick=${() => setState({})}>Back</button>`}
      <button class=${plan && (isDangerous || down.length) ? "primary danger" : "primary"} aria-disabled=${Boolean(isBusy)} onClick=${ignoreDouble}
        disabled=${isIdle || (plan && isBlocked?.(plan))}>
        ${isBusy ? "Working…" : plan ? verb : "Show plan"}
      </button>
    </footer>
  </form><//>`;
}

/** A button that opens a `Change`. */
export function ChangeButton({ label, kind, isHidden, ...change }) {
  const [isOpen, setOpen] = useState(false);
  return html`<button type="button" class=${kind} hidden=${isHidden} onClick=${() => setOpen(true)}>${label ?? change.verb}</button>
    ${isOpen && html`<${Change} ...${change} onClose=${() => setOpen(false)} />`}`;
}

export const Lines = ({ lines = [] }) => html`<ul>${lines.map((line) => html`<li class=${line.startsWith(" ") ? "nested" : null}>${withCode(line)}</li>`)}</ul>`;

/** A button that changes a whole stack. */
export const Chore = ({ stack, action, request, ...rest }) => html`<${ChangeButton} title="${rest.verb} ${stack}"
  endpoint="/api/chores" build=${() => ({ stack, action, ...request })} describe=${Lines} ...${rest} />`;

/** A button that changes a service or node. `request` is an object, or a function of the form's values. */
export function Action({ title, target, request, ...rest }) {
  const build = (values) => ({ id: target.id, ...(rest.children ? request(values) : request) });
  return html`<${ChangeButton} ...${rest} title=${title || `${rest.verb} ${target.name}`} endpoint="/api/actions" build=${build} describe=${Lines} />`;
}
