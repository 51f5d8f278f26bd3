// A project's Compose files and variables, to edit; or where else it is changed.
import { useEvent, useLoaded } from "./api.js";
import { Chore } from "./plan.js";
import { href, html, Loading } from "./ui.js";

const Editor = ({ label, text, onChange }) => html`<label><b>${label}</b><textarea value=${text} readOnly=${!onChange}
  rows=${Math.min(28, text.split("\n").length + 1)} wrap="off" spellcheck=${false} autocapitalize="off" autocomplete="off"
  onInput=${(event) => onChange(event.target.value)} /></label>`;

function explainSource({ source, isCompose }, stack, branch) {
  if (branch) return [`${stack} `, branch, ". To change it, commit there."];
  if (source === "app") return html`This is an app. Change it with <code>swarmd app upgrade ${stack}</code>.`;
  if (!isCompose) return "To change this stack, press Deploy and choose its file.";
  return html`The swarm lacks this project's variables. To edit it here, first run <code>swarmd up</code> in its folder.`;
}

export function Files({ id, stack, services, source, branch, draft, setDraft }) {
  const { data, error } = useLoaded(`/stacks/${id}/files`, { stamp: [services.map(({ stamp }) => stamp[0]), !draft] });
  useEvent("beforeunload", (event) => draft && event.preventDefault());
  if (!data || !source) return html`<${Loading} error=${error} />`;
  const files = draft ?? data;
  const isEditable = source.isEditable && "variables" in files;
  const editors = (key) => Object.entries(files[key]).map(([name, text]) => html`<${Editor} key=${name} label=${name} text=${text}
    onChange=${isEditable && ((edited) => setDraft({ ...files, [key]: { ...files[key], [name]: edited } }))} />`);
  if (!isEditable) return html`<p>${explainSource(source, stack, branch)}</p>${editors("texts")}`;
  function finish() {
    setDraft(null);
    location.hash = href("stacks", stack);
  }
  return html`${files.edited.length > 0 && html`<p class="card">Edited here: ${files.edited.join(", ")}. Copy that into the project's folder.
      ${" "}Until then, <code>swarmd up</code> asks before it deploys.</p>`}
    <details class="card"><summary>Show the variables</summary><section>
      <${Editor} label="Variables" text=${files.variables} onChange=${(variables) => setDraft({ ...files, variables })} />
      ${files.withheld.length > 0 && html`<p class="muted">Not kept, because only secrets or builds use them: ${files.withheld.join(", ")}.
        ${" "}To change such a secret, add its variable.</p>`}
      ${editors("envFiles")}
    </section></details>
    ${editors("texts")}
    ${draft && html`<div class="row unsaved">
      <button onClick=${() => setDraft(null)}>Discard</button>
      <${Chore} stack=${stack} action="edit" kind="primary" label="Show plan" verb="Deploy" onApplied=${finish}
        effect=${({ differences }) => !differences.length && html`<p>No service changes. The swarm only keeps the new text.</p>`}
        request=${{ base: files.base, variables: files.variables, texts: { ...files.texts, ...files.envFiles } }} />
    </div>`}`;
}
