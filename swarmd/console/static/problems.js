// The leader's list of problems: each incident with its cause, its effects and the next command.
import { offerBackup } from "./slots.js";
import { href, html, time, useFirst } from "./ui.js";

function Title({ problem: { page, target, text } }) {
  const link = target ? href(page, target) : href(page);
  return page && location.hash !== link ? html`<a href=${link}>${text}</a>` : text;
}

const Next = ({ problem, button }) => html`<div class="next">
  <span class="muted">Next:</span> ${button}${button && html`<span class="muted">${" or "}</span>`}<code>${problem.command}</code>
</div>`;

function Incident({ problem, effects, hasCommands, button }) {
  const [shown, more] = useFirst(effects, 3);
  return html`<article class=${problem.severity === "critical" ? "bad" : "warn"}>
    <div class="row">
      <b class="grow"><${Title} problem=${problem} /></b>
      <small class="muted">${problem.severity}${problem.since && `, since ${time(problem.since)}`}</small>
    </div>
    ${problem.cause && html`<p>${problem.cause}</p>`}
    <${Next} problem=${problem} button=${button} />
    <ul aria-label="Effects">${shown.map((one) => html`<li key=${one.key}>
      <${Title} problem=${one} />${one.cause && html`<span class="muted"> · ${one.cause}</span>`}
      ${hasCommands && html`<${Next} problem=${one} />`}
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
    ${shown.map((one) => html`<${Incident} key=${one.problem.key} ...${one} button=${offerBackup(swarm, may, one.problem)} />`)}${more}
  </section>`;
}
