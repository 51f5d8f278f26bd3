// Deploys a Compose file that was dropped on the page, chosen or pasted, with the files that it names.
import { DiscardButton, finishDraft, replaceDraft, setDraft, useDraft } from "./drafts.js";
import { Editor } from "./editor.js";
import { Change, Lines } from "./plan.js";
import { html } from "./ui.js";

const MAX_FILES = 200;
const MAX_BYTES = 5 << 20;
const USUAL_NAME = /^(docker-)?(compose|stack)\.ya?ml$/;
const PASTED = "pasted";

const makeDraft = (fields) => ({ title: "a pasted file", hint: "Deploy leads back to it.", isInDialog: true, ...fields });

/** Opens the dialog with a stack's text. Returns false if the user keeps an earlier draft. */
export const pasteFile = (stack, text) => replaceDraft(PASTED, makeDraft({ stack, text })) && dispatchEvent(new Event("filepaste"));

const named = (files) => [...files].map((file) => ({ path: file.name, file }));

async function collect(entry, found) {
  if (entry.name === ".git" || found.length > MAX_FILES) return;
  if (entry.isFile) {
    const file = await new Promise((resolve, reject) => entry.file(resolve, reject));
    found.push({ path: entry.fullPath.slice(1), file });
    return;
  }
  const reader = entry.createReader();
  const next = () => new Promise((resolve, reject) => reader.readEntries(resolve, reject));
  for (let batch = await next(); batch.length; batch = await next()) {
    for (const child of batch) await collect(child, found);
  }
}

/** The files of a drop as `{path, file}`, including those in directories. */
export async function dropped(transfer) {
  const entries = [...transfer.items].map((item) => item.webkitGetAsEntry()).filter(Boolean);
  if (!entries.some((entry) => entry.isDirectory)) return named(transfer.files);
  const found = [];
  for (const entry of entries) await collect(entry, found);
  return found;
}

async function base64({ path, file }) {
  const data = await file.arrayBuffer().catch(() => {
    throw new Error(`${path} has changed or cannot be read. Drop it again.`);
  });
  return btoa(Array.from(new Uint8Array(data), (byte) => String.fromCharCode(byte)).join(""));
}

function suggestedName({ path, file }) {
  return USUAL_NAME.test(file.name) ? (path.split("/").at(-2) ?? "") : file.name.split(".")[0];
}

const drawLines = ({ lines }) => lines?.length > 0 && html`
  <p>This stack is a Compose project, and is deployed as by <code>swarmd up</code>.</p>
  <${Lines} lines=${lines} />`;

const isYaml = ({ path }) => /\.ya?ml$/.test(path);

function Paste({ draft, hasVariables }) {
  const { stack, text = "", variables = "" } = draft ?? {};
  function edit(change) {
    const fields = { stack, text, variables, ...change };
    setDraft(PASTED, (fields.text || fields.variables) && makeDraft(fields));
  }
  return html`<${Editor} label="Or paste a Compose file" minRows=${6} text=${text} onChange=${(edited) => edit({ text: edited })} />
    ${draft && !hasVariables && html`<${Editor} label="Its variables, as in a .env" text=${variables} onChange=${(edited) => edit({ variables: edited })} />`}
    ${draft && html`<${DiscardButton} draftKey=${PASTED} kind="link" />`}`;
}

export function Deploy({ files: chosen, stacks, onFiles, onClose }) {
  const draft = useDraft(PASTED);
  const isPasting = !chosen.some(isYaml);
  const hasVariables = chosen.some(({ path }) => path === ".env");
  const texts = Object.entries({ "compose.yaml": draft?.text, ".env": !hasVariables && draft?.variables }).filter(([, text]) => isPasting && text);
  const files = [...chosen, ...named(texts.map(([name, text]) => new File([text], name)))];
  const candidates = files.filter(isYaml).sort((a, b) => USUAL_NAME.test(b.file.name) - USUAL_NAME.test(a.file.name));
  const suggested = (isPasting && draft?.stack) || (candidates[0] && suggestedName(candidates[0]));
  async function build({ stack, main, prune }) {
    if (!main) throw new Error("Paste a Compose file, or choose one whose name ends in .yml or .yaml.");
    if (files.length > MAX_FILES || files.reduce((sum, { file }) => sum + file.size, 0) > MAX_BYTES) {
      throw new Error(`An upload has at most ${MAX_FILES} files and ${MAX_BYTES >> 20} MiB.`);
    }
    const contents = await Promise.all(files.map(async (one) => [one.path, await base64(one)]));
    return { stack, main, prune: Boolean(prune), files: Object.fromEntries(contents) };
  }
  return html`<${Change} title="Deploy a stack" verb="Deploy" endpoint="/api/stacks" build=${build} describe=${drawLines} onClose=${onClose}
    onApplied=${() => isPasting && finishDraft(PASTED, draft)}>
    <label class="empty dropzone">
      <b>${chosen.slice(0, 8).map(({ path }) => path).join(", ") || "Drop a Compose file here, or click to choose"}
        ${chosen.length > 8 && ", …"}</b>
      Include the files that it needs, such as .env, or drop their directory.
      <input type="file" multiple onChange=${(event) => onFiles(named(event.target.files))} />
    </label>
    ${isPasting && html`<${Paste} ...${{ draft, hasVariables }} />`}
    ${candidates.length > 0 && html`
      <label hidden=${candidates.length < 2}>Compose file
        <select name="main">${candidates.map(({ path }) => html`<option value=${path}>${path}</option>`)}</select>
      </label>
      <label>Stack name${stacks.length && !stacks.some((name) => name.endsWith("*"))
        ? html`<select name="stack">${stacks.toSorted((a, b) => (b === suggested) - (a === suggested))
            .map((name) => html`<option value=${name}>${name}</option>`)}</select>`
        : html`<input name="stack" required autofocus=${!isPasting} defaultValue=${suggested} />`}</label>
      <label class="row"><input type="checkbox" name="prune" />Remove the stack's services that are not in the file</label>`}
  <//>`;
}
