// A text with line numbers, which errors refer to.
import { html } from "./ui.js";

/** Without `onChange` it is read-only. A browser would save the text with its session, but for `autocomplete`. */
export function Editor({ label, name, text, onChange, minRows = 2 }) {
  const lineCount = text.split("\n").length;
  const alignNumbers = ({ target }) => (target.previousSibling.style.translate = `0 ${-target.scrollTop}px`);
  return html`<label><b>${label}</b><div class="editor" style="--digits:${Math.max(2, String(lineCount).length)}">
    <pre aria-hidden="true" data-numbers=${Array.from({ length: lineCount }, (_, index) => index + 1).join("\n")} />
    <textarea name=${name} value=${text} readOnly=${!onChange} rows=${Math.min(28, Math.max(minRows, lineCount + 1))} wrap="off" spellcheck=${false}
      autocapitalize="off" autocomplete="off" onInput=${(event) => onChange(event.target.value)} onScroll=${alignNumbers} />
  </div></label>`;
}
