// The next steps of a problem: a button where the console can do what the command does, and else the command to copy.
import { Action, ChangeButton, withCode } from "./plan.js";
import { LostRestores, offerMove, offerRestore } from "./slots.js";
import { href, html, inLocalTime, useState } from "./ui.js";

const asSentence = (clause) => `${clause[0].toUpperCase()}${clause.slice(1)}.`;

const LossPlan = ({ titles, costs }) => html`
  ${titles.map((title) => html`<p>${inLocalTime(title)}.</p>`)}
  ${costs.map((cost) => html`<p class="alert">${asSentence(cost)}</p>`)}`;

function offerDecision({ may, service, step }, verb, title = `${verb} of ${step.args[3]}`) {
  return may("deploy", service) && html`<${ChangeButton} ...${{ verb, title }} isDangerous
    endpoint="/api/losses" build=${() => ({ args: step.args })} effect=${LossPlan} />`;
}

function offerAcceptance(props) {
  const [title] = props.step.purpose.match(/^start \S+ empty on another host/) ?? [];
  return title ? offerDecision(props, "Start empty", title.replace("s", "S")) : offerDecision(props, "Accept the loss");
}

function offerAction({ may, service, step }, verb, request) {
  const effect = step.cost && `This will ${step.purpose}. ${asSentence(step.cost)}`;
  return may("operate") && html`<${Action} ...${{ verb, request, effect }} target=${service} isDangerous=${step.losesData} />`;
}

/** Each pattern is a whole command, so that no button ignores a flag. All buttons show a plan, and ask. */
const OFFERS = [
  [/^swarmd volume accept-loss \S+$/, offerAcceptance],
  [/^swarmd volume return \S+ \S+$/, (props) => offerDecision(props, "Return to the data")],
  [/^swarmd volume restore \w\S*$/, ({ swarm, may, step }) => offerRestore(swarm, may, step.args[3])],
  [/^swarmd volume move \w\S*$/, ({ swarm, may, step }) => offerMove(swarm, may, step.args[3])],
  [/^swarmd service abort \S+$/, (props) => offerAction(props, "Abort", { action: "steer", verb: "abort" })],
  [/^swarmd service resume \S+$/, (props) => offerAction(props, "Resume", { action: "steer", verb: "resume" })],
  [/^swarmd service rollback \w\S*$/, (props) => offerAction(props, "Roll back", { action: "rollback" })],
];

function offerActivation({ swarm, may, step }) {
  const [, name] = step.command.match(/^swarmd node update --availability active (\S+)$/) ?? [];
  const node = swarm.byId.get(name) ?? swarm.nodes.find((found) => found.name === name);
  return node && swarm.isWhole && may("operate") && html`<${Action} verb="Activate" target=${node}
    request=${{ action: "availability", availability: "active" }} />`;
}

function Command({ text }) {
  const [outcome, setOutcome] = useState("");
  const copy = () => navigator.clipboard.writeText(text).then(() => setOutcome("Copied"), () => setOutcome("Select it to copy"));
  return html`<code>${text}</code>
    ${navigator.clipboard && html`<button type="button" class="link" onClick=${copy}>${outcome || "Copy"}</button>`}`;
}

export function FilesLink({ may, stack }) {
  const link = href("stacks", stack, "files");
  return Boolean(stack) && may("deploy") && location.hash !== link && html`<a class="button" href=${link}>Open the files of ${stack}</a>`;
}

function Step({ swarm, may, stack, step }) {
  const [, offer] = OFFERS.find(([pattern]) => pattern.test(step.command)) ?? [];
  const service = offer && swarm.services.find(({ name }) => name === step.args[3].split(".")[0]);
  const button = service ? offer({ swarm, may, service, step }) : offerActivation({ swarm, may, step });
  const command = step.command && html`<${Command} text=${step.line} />`;
  const restores = step.command === "swarmd volume restore --lost" && html`<${LostRestores} ...${{ swarm, may, stack }}>${command}<//>`;
  return html`<div class="step" role="listitem">
    <span>${withCode(inLocalTime(step.text))}${step.command ? ":" : "."}</span>
    ${button || restores || command}
    ${/^correct the constraint/i.test(step.text) && html`<${FilesLink} ...${{ may, stack }} />`}
    ${step.then && html`<${Steps} ...${{ swarm, may, stack }} steps=${step.then} />`}
  </div>`;
}

export const Steps = ({ swarm, may, stack, steps }) => steps.length > 0 && html`<div role="list" aria-label="Next steps">
  ${steps.map((step) => html`<${Step} key=${step.text + step.command} ...${{ swarm, may, stack, step }} />`)}
</div>`;
