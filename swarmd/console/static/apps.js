// The catalogue's apps, and the form that installs one.
import { call, useLoaded } from "./api.js";
import { Change, Lines } from "./plan.js";
import { Dialog, Heading, href, html, includes, Loading, Search, Table, useEffect, useState } from "./ui.js";

const drawEffect = ({ lines, needs }) => html`
  ${needs.length > 0 && html`<section class="alert">
    <b>This app asks for more than a stack of its own. That can give it control of your hosts.</b>
    ${[...Map.groupBy(needs, (need) => need.grant)].map(([grant, reasons]) => html`<div>
      <label class="row"><input type="checkbox" name="allowed" value=${grant} required />Allow ${grant}</label>
      ${reasons.map(({ description }) => html`<p class="muted">${description}</p>`)}
    </div>`)}
  </section>`}
  <${Lines} lines=${lines} />`;

function Install({ app, stacks, onClose, onInstalled }) {
  const [{ parameters, error }, setForm] = useState({});
  const [stack, setStack] = useState(stacks[0] ?? app.id.toLowerCase().replace(/[^a-z0-9]+/g, "-"));
  useEffect(() => void call("/api/apps/form", { template: app.id }).then(setForm, ({ message }) => setForm({ error: message })), []);
  const title = `Install ${app.name || app.id}`;
  if (!parameters) {
    return html`<${Dialog} title=${title} onClose=${onClose}>
      <${Loading} error=${error} /><footer class="row"><button onClick=${onClose}>Cancel</button></footer>
    <//>`;
  }
  // The fields are numbered, so that a parameter's name cannot collide with another field.
  const build = (values) => ({
    template: app.id, stack, domain: values.domain, node: values.node,
    settings: Object.fromEntries(parameters.map(({ name }, index) => [name, values[`set-${index}`]]).filter(([, value]) => value)),
  });
  return html`<${Change} title=${title} verb="Install" endpoint="/api/apps" build=${build} effect=${drawEffect}
    consent=${(form) => ({ allowed: form.getAll("allowed") })} onClose=${onClose} onApplied=${({ notes }) => onInstalled({ stack, notes })}>
    <label>Stack name<input required autofocus value=${stack} onInput=${(event) => setStack(event.target.value)} /></label>
    <label>Domain<input name="domain" placeholder="such as app.example.com" autocapitalize="off" /></label>
    <label>Node<input name="node" placeholder="any" autocapitalize="off" /></label>
    ${parameters.length > 0 && html`<p class="muted">An empty field keeps its default. The swarm generates random values, and keeps them as secrets.</p>`}
    ${parameters.map((parameter, index) => html`<label>${parameter.name}<input name="set-${index}" placeholder=${parameter.default}
      type=${parameter.isPassword ? "password" : "text"} autocomplete=${parameter.isPassword ? "new-password" : "off"} /></label>`)}
  <//>`;
}

export function Apps({ user }) {
  const { data, error } = useLoaded("/apps");
  const [search, setSearch] = useState("");
  const [chosen, setChosen] = useState(null);
  const [installed, setInstalled] = useState(null);
  const rows = data?.filter((app) => includes([app.id, app.name, app.description, ...app.tags].join(" "), search));
  useEffect(() => void scrollTo(0, 0), [installed]);
  return html`<${Heading} title="Apps"><${Search} label="Search apps" value=${search} onChange=${setSearch} /><//>
    ${installed && html`<p class="card" role="status">The deployment has begun. Follow it on the page of the stack${" "}
      <a href=${href("stacks", installed.stack)}>${installed.stack}</a>.</p>`}
    ${installed?.notes && html`<p class="alert warn">${installed.notes}</p>`}
    ${rows ? html`<${Table} rows=${rows} empty="No app matches." columns=${{
      Name: (app) => app.name || app.id,
      Version: (app) => app.version,
      Description: (app) => app.problem || app.description,
      Action: (app) => !app.problem && html`<button aria-label="Install ${app.id}" onClick=${() => setChosen(app)}>Install</button>`,
    }} />` : html`<${Loading} error=${error} />`}
    ${chosen && html`<${Install} app=${chosen} stacks=${user.stacks} onClose=${() => setChosen(null)} onInstalled=${setInstalled} />`}`;
}
