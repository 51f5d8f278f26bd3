// The tokens and client certificates of the API.
import { useLoaded } from "./api.js";
import { List } from "./lists.js";
import { Change } from "./plan.js";
import { Alert, Badge, day, html, Loading, time, useState } from "./ui.js";

const SOON_MS = 14 * 86400000;

function state({ HasExpired, ExpiresAt }) {
  if (HasExpired) return html`<${Badge} text="expired" tone="bad" />`;
  const isSoon = Date.parse(ExpiresAt) - Date.now() < SOON_MS;
  return html`<${Badge} text=${isSoon ? "expires soon" : "valid"} tone=${isSoon ? "warn" : "good"} />`;
}

export function Tokens() {
  const [name, setName] = useState();
  const { data, error } = useLoaded("/tokens", { stamp: name, everyMs: 10000 });
  if (!data) return html`<${Loading} error=${error} />`;
  return html`<${List} noun="token" rows=${data.map((one) => ({ id: one.Name, name: one.Name, ...one }))} columns=${{
      Name: (one) => html`<div>${one.Name}${one.IsCertificate && html` <span class="muted">certificate</span>`}</div>`,
      State: state,
      Role: (one) => one.Role + (one.User && `, as user ${one.User}`),
      Stacks: (one) => one.Stacks.join(", ") || "all",
      Grants: (one) => one.Grants.join(", "),
      Expires: (one) => html`<time>${day(one.ExpiresAt)}</time>`,
      "Last used": (one) => (one.UsedAt ? html`<time>${time(one.UsedAt)}</time>` : "never"),
      Action: (one) => html`<button class="link" aria-label="Revoke ${one.Name}" onClick=${() => setName(one.Name)}>Revoke</button>`,
    }}><${Alert} text=${error && `This list is out of date. ${error}`} /><//>
    <p class="muted">To make one, run <code>swarmd token create</code>.</p>
    ${name && html`<${Change} title="Revoke ${name}" verb="Revoke" endpoint="/api/tokens" build=${() => ({ name })}
      effect="The token stops working, and its open connections end. This cannot be undone." onClose=${() => setName()} />`}`;
}
