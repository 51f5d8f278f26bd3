// A project's Compose files and variables, to edit, or where else it is changed; and those of its revisions.
import { useLoaded } from "./api.js";
import { pasteFile } from "./deploy.js";
import { DiscardButton, finishDraft, replaceDraft, setDraft, useDraft } from "./drafts.js";
import { Editor } from "./editor.js";
import { Chore } from "./plan.js";
import { Alert, Dialog, href, html, Loading, useState } from "./ui.js";

/** Stands for the variables among the names of files, none of which is empty. */
const VARIABLES = "";

export const draftKeyOf = (stack) => `files/${stack}`;
const labelOf = (name) => name || "Variables";
const listVariables = ({ variables, envFiles }) => (variables === undefined ? {} : { [VARIABLES]: variables, ...envFiles });
const listAll = (files) => ({ ...listVariables(files), ...files.texts });
const withoutReturns = (text) => text?.replaceAll("\r\n", "\n"); // as a textarea has it

/** A draft has only what differs from the `deployed` files, and is null if nothing does. */
function makeDraft(stack, deployed, texts, base = deployed.base) {
  const old = listAll(deployed);
  const changes = Object.entries(texts).filter(([name, text]) => withoutReturns(text) !== withoutReturns(old[name]));
  return changes.length ? { title: `the files of ${stack}`, link: href("stacks", stack, "files"), base, changes: Object.fromEntries(changes) } : null;
}

const drawEditors = (texts, onChange) => Object.entries(texts).map(([name, text]) =>
  html`<${Editor} key=${name} label=${labelOf(name)} text=${text} onChange=${onChange && ((edited) => onChange(name, edited))} />`);

const isEditable = (source, files) => source.isEditable && "variables" in files;
const canPaste = (source, { texts }) => source.source === "files" && !source.isCompose && Object.keys(texts).length === 1;

function explainSource({ source, isCompose }, stack, branch) {
  if (branch) return [`${stack} `, branch, ". To change it, commit there."];
  if (source === "app") return html`This is an app. Change it with <code>swarmd app upgrade ${stack}</code>.`;
  if (!isCompose) return "To change this stack, deploy its file again. The swarm has not kept its variables, so give them again too.";
  return html`The swarm lacks this project's variables. To edit it here, first run <code>swarmd up</code> in its folder.`;
}

/** The files that a revision has deployed, from which an edit can start. */
export function RevisionFiles({ stack, number, source, onClose }) {
  const { data, error } = useLoaded(`/stacks/${stack}/revisions/${number}/files`);
  const current = useLoaded(`/stacks/${stack}/files`);
  const deployed = current.data;
  let start, note;
  if (data && deployed && source) {
    const draft = makeDraft(stack, deployed, listAll(data));
    const lacking = Object.keys(listAll(data)).find((name) => !(name in listAll(deployed)));
    if (canPaste(source, data)) start = () => pasteFile(stack, Object.values(data.texts)[0]);
    else if (!isEditable(source, deployed)) note = "";
    else if (lacking) note = `${stack} no longer has ${lacking}. Copy what you need into its files.`;
    else if (!draft) note = "What this shows is the same as what is deployed.";
    else {
      note = `This differs from what is deployed in: ${Object.keys(draft.changes).map(labelOf).join(", ")}.`;
      start = () => replaceDraft(draftKeyOf(stack), { ...draft, revision: number }) && (location.hash = draft.link);
    }
  }
  return html`<${Dialog} title="Files of revision ${number}" onClose=${onClose}><section>
    ${!data ? html`<${Loading} error=${error} />` : html`${note && html`<p>${note}</p>`}
      ${"variables" in data ? html`<details><summary>Show the variables</summary><section>${drawEditors(listVariables(data))}</section></details>`
        : html`<p class="muted">The variables of this revision are not known here.</p>`}
      ${drawEditors(data.texts)}`}
    <footer class="row">
      <${Alert} text=${current.error} />
      <button onClick=${onClose}>Close</button>
      ${start && html`<button class="primary" onClick=${() => start() && onClose()}>Edit these files</button>`}
    </footer>
  </section><//>`;
}

function FailedEdit({ stack, number, source }) {
  const [isOpen, setOpen] = useState(false);
  return html`<div class="alert warn row"><span class="grow">Revision ${number} failed, and was taken back. Its files are kept.</span>
      <button onClick=${() => setOpen(true)}>Take it up again</button></div>
    ${isOpen && html`<${RevisionFiles} ...${{ stack, number, source }} onClose=${() => setOpen(false)} />`}`;
}

function Conflict({ stack, deployed, draft }) {
  const replaced = Object.entries(listAll(deployed)).filter(([name]) => name in draft.changes).map(([name, text]) => [`${labelOf(name)}, as deployed`, text]);
  return html`<section class="card" aria-label="Deployed meanwhile">
    <p class="alert warn">Other files were deployed since you began. Your draft replaces the files that it changes, so copy into it what is to stay.</p>
    <details><summary>Show what is deployed</summary><section>${drawEditors(Object.fromEntries(replaced))}</section></details>
    <div class="row"><button onClick=${() => setDraft(draftKeyOf(stack), makeDraft(stack, deployed, draft.changes))}>Go on with my draft</button></div>
  </section>`;
}

export function Files({ id, stack, services, source, branch }) {
  const draftKey = draftKeyOf(stack);
  const draft = useDraft(draftKey);
  const { data, error } = useLoaded(`/stacks/${id}/files`, { stamp: [services.map(({ stamp }) => stamp[0]), !draft], everyMs: 10000 });
  if (!data || !source) return html`<${Loading} error=${error} />`;
  const changes = draft?.changes ?? {};
  if (!isEditable(source, data)) {
    return html`<p>${explainSource(source, stack, branch)}</p>${drawEditors(data.texts)}
      ${canPaste(source, data) && html`<div class="row"><button onClick=${() => pasteFile(stack, Object.values(data.texts)[0])}>Edit this file</button></div>`}
      ${draft && html`<section class="card"><p class="alert warn">Your draft can no longer be deployed here. Copy what you need.</p>
        ${drawEditors(changes)}<div class="row"><${DiscardButton} draftKey=${draftKey} /></div></section>`}`;
  }
  function edit(name, text) {
    const edited = makeDraft(stack, data, { ...changes, [name]: text }, draft?.base);
    setDraft(draftKey, edited && { ...edited, revision: draft?.revision });
  }
  const drawFiles = (texts) => drawEditors(Object.fromEntries(Object.entries(texts).map(([name, text]) => [name, changes[name] ?? text])), edit);
  const { [VARIABLES]: variables, ...texts } = changes;
  function finish() {
    if (location.hash === draft.link) location.hash = href("stacks", stack);
    finishDraft(draftKey, draft);
  }
  return html`${data.edited.length > 0 && html`<p class="card">Edited here: ${data.edited.join(", ")}. Copy that into the project's folder.
      ${" "}Until then, <code>swarmd up</code> asks before it deploys.</p>`}
    ${data.failedRevision && data.failedRevision !== draft?.revision && html`<${FailedEdit} ...${{ stack, source }} number=${data.failedRevision} />`}
    ${draft && draft.base !== data.base && html`<${Conflict} ...${{ stack, draft }} deployed=${data} />`}
    <details class="card"><summary>Show the variables${Object.keys(listVariables(data)).some((name) => name in changes) && ", which your draft changes"}</summary><section>
      ${drawFiles(listVariables(data))}
      ${data.withheld.length > 0 && html`<p class="muted">Not kept, because only secrets or builds use them: ${data.withheld.join(", ")}.
        ${" "}To change such a secret, add its variable.</p>`}
    </section></details>
    ${drawFiles({ ...data.texts, ...Object.fromEntries(Object.entries(changes).filter(([name]) => !(name in listAll(data)))) })}
    ${draft && html`<div class="row unsaved">
      <${DiscardButton} draftKey=${draftKey} />
      <${Chore} stack=${stack} action="edit" kind="primary" label="Show plan" verb="Deploy" onApplied=${finish}
        effect=${({ differences }) => !differences.length && html`<p>No service changes. The swarm only keeps the new text.</p>`}
        request=${{ base: draft.base, variables, texts }} />
    </div>`}`;
}
