// Texts that are typed and not deployed. They may hold passwords, so they are only in this tab's memory,
// where they outlast a change of page and the end of a session.
import { html, useLayoutEffect, useState } from "./ui.js";

/** By key. Each has a `title`, and the `link` of its page. One that `isInDialog` has a `hint` on how to open that. */
const drafts = new Map();
let author;

addEventListener("beforeunload", (event) => drafts.size && event.preventDefault());

export function setDraft(key, draft) {
  if (draft) drafts.set(key, draft);
  else drafts.delete(key);
  dispatchEvent(new Event("draftchange"));
}

/** After a deployment. What was typed while that ran stays. */
export const finishDraft = (key, deployed) => drafts.get(key) === deployed && setDraft(key, null);

/** Sets a draft, and returns true, unless the user would rather keep the one that it replaces. */
export function replaceDraft(key, draft) {
  if (drafts.has(key) && !confirm(`Discard your draft of ${drafts.get(key).title}?`)) return false;
  setDraft(key, draft);
  return true;
}

/** Before a logout. Returns false if the user keeps a draft. */
export const discardDrafts = () => [...drafts.keys()].every((key) => replaceDraft(key, null));

/** A user who logs in gets none of another's. */
export function setAuthor(name) {
  if (name !== author) drafts.clear();
  author = name;
}

export function useDraft(key) {
  const [, refresh] = useState();
  useLayoutEffect(() => {
    const listener = () => refresh({});
    addEventListener("draftchange", listener);
    return () => removeEventListener("draftchange", listener);
  }, []);
  return drafts.get(key);
}

export const DiscardButton = ({ draftKey, kind }) =>
  html`<button type="button" class=${kind} onClick=${() => replaceDraft(draftKey, null)}>Discard</button>`;

/** Names the drafts that this page does not show. */
export function DraftNotices({ hash }) {
  useDraft();
  return [...drafts].filter(([, { link, isInDialog }]) => isInDialog || link !== hash).map(([key, { title, link, hint }]) => html`
    <div key=${key} class="card links" role="status">
      <span class="grow">Your draft of ${link ? html`<a href=${link}>${title}</a>` : title} is not deployed. ${hint}</span>
      <${DiscardButton} draftKey=${key} kind="link" />
    </div>`);
}
