// Protects a stack or a service. In a swarm without a repository for backups, it sets the first one.
import { useLoaded } from "./api.js";
import { Chore, Lines } from "./plan.js";
import { html, useState } from "./ui.js";

const PASSWORD_BYTES = 32;

const makePassword = () => Array.from(crypto.getRandomValues(new Uint8Array(PASSWORD_BYTES)), (byte) => byte.toString(16).padStart(2, "0")).join("");
/** The same for each attempt of a session, since one that has failed may have created the repository. */
let generatedPassword = makePassword();
addEventListener("sessionend", () => (generatedPassword = makePassword()));

/** `{data: {isSet}, error}`, which only an administrator may load. */
export const useRepository = (isNeeded) => useLoaded(isNeeded && "/repository", { everyMs: 10000 });

const Field = ({ label, ...input }) => html`<label>${label}<input autocomplete="off" autocapitalize="off" spellcheck=${false} ...${input} /></label>`;

function RepositoryForm({ isRequired }) {
  const [place, setPlace] = useState("");
  return html`<p>The swarm has no place for backups yet. The one that you enter must be empty, and serves all projects. Without one, the data only gets a mirror.</p>
    <${Field} label="Location" name="location" required=${isRequired} onInput=${(event) => setPlace(event.target.value.trim())} />
    <p class="muted">A bucket, <code>s3:https://HOST/BUCKET</code>; a server, <code>sftp:USER@HOST:/DIRECTORY</code>; or a <code>/DIRECTORY</code> that all hosts have mounted.</p>
    ${place.startsWith("s3:") && html`<${Field} label="Access key" name="key_id" required />
      <${Field} label="Secret key" name="secret_key" type="password" required />
      <${Field} label="Region, if the bucket needs one" name="region" />`}
    ${place && html`<details><summary>Go on with an attempt that has failed</summary><section>
      <${Field} label="RESTIC_PASSWORD of the file that you downloaded then" name="password" type="password" />
    </section></details>`}`;
}

function ProtectForm({ isFirst }) {
  const [isWithoutPools, setWithoutPools] = useState(false);
  return html`${isFirst && html`<${RepositoryForm} isRequired=${isWithoutPools} />`}
    <p>Besides daily backups, the data gets a mirror if there is a second host: a copy there that is only seconds old.
      ${" "}For that, swarmd keeps the data in a pool, which is a storage area that it sets up on each of those hosts.
      ${" "}If no second host may run a service, a pool on its own host lets backups go on without stopping it.</p>
    <label class="row"><input type="checkbox" name="is_without_pools" onChange=${(event) => setWithoutPools(event.target.checked)} />Backups only: set up no pool</label>
    ${isWithoutPools && html`<p class="muted">Hosts that already have pools still mirror the data.</p>`}`;
}

function download({ name, text }) {
  const link = Object.assign(document.createElement("a"), { href: URL.createObjectURL(new Blob([text])), download: name });
  link.click();
  setTimeout(() => URL.revokeObjectURL(link.href), 60000);
}

const RebuildFile = ({ file, isDownloaded, isHidden, onDownload }) => html`<section class="card" hidden=${isHidden} aria-label="File for a rebuild">
  <p><b>First download the file for a rebuild, and keep it outside the swarm.</b> It has the password of the backups, without which none opens.
    ${" "}If all hosts are lost, <code>swarmd restore --from</code> needs it as its <code>--secret-file</code>.</p>
  <div class="row"><button type="button" onClick=${onDownload}>Download the file</button><span class="muted">${file.name}</span></div>
  <label class="row"><input key=${file.text} type="checkbox" required disabled=${!isDownloaded} />I have the file in a safe place</label>
</section>`;

export function Protect({ name, isHidden, ...rest }) {
  const { data, error } = useRepository(true);
  const [downloaded, setDownloaded] = useState();
  const isFirst = data?.isSet === false;
  function drawEffect({ rebuildFile: file, lines, costs }, isBusy) {
    function onDownload() {
      download(file);
      setDownloaded(file.text);
    }
    return html`<${Lines} lines=${lines} />
      ${costs.length > 0 && html`<h3>What it costs</h3><${Lines} lines=${costs} />`}
      ${file && html`<${RebuildFile} ...${{ file, onDownload }} isHidden=${isBusy} isDownloaded=${downloaded === file.text} />`}
      <p>The first copies take some minutes, and go on if you close this. If they need over half an hour, press Protect again.</p>`;
  }
  const build = ({ is_without_pools, ...values }) => ({
    stack: name, action: "protect", is_without_pools: Boolean(is_without_pools),
    repository: values.location?.trim() ? { ...values, password: values.password || generatedPassword } : null,
  });
  return html`<${Chore} stack=${name} verb="Protect" ...${rest} isHidden=${isHidden || !(data || error)} build=${build} effect=${drawEffect} describe=${null}
    isBlocked=${({ rebuildFile }) => rebuildFile && rebuildFile.text !== downloaded} children=${html`<${ProtectForm} isFirst=${isFirst} />`} />`;
}
