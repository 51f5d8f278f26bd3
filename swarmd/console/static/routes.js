// A service's routes, and what is wrong with them.
import { Alert, Badge, count, html, Table, useFirst } from "./ui.js";

const address = (route) => route.Host + route.Path;
const day = (value) => value.slice(0, 10);

const COLUMNS = {
  Route: (route) => route.Host.startsWith("*") ? address(route)
    : html`<a href="https://${address(route)}" target="_blank" rel="noreferrer">${address(route)}</a>`,
  Port: (route) => route.Port,
  Ready: (route) => html`<${Badge} text=${count(route.ReadyTasks, "task")} tone=${route.ReadyTasks ? "good" : "warn"} />`,
  Certificate: (route) => route.Certificate + (route.ExpiresAt && `, until ${day(route.ExpiresAt)}`),
};

/** A node with a problem may have counted nothing, so a sum of 0 then says nothing. */
function counters(isPartial) {
  const cell = (key) => (route) => (isPartial && !route.Requests ? "–" : route[key].toLocaleString("en"));
  return { Requests: cell("Requests"), Errors: cell("Errors") };
}

export function Routes({ data: { Routes: routes = [], Problems: ofNodes = [] } = {}, error }) {
  const own = routes.filter((route) => route.Problem).map((route) => `${address(route)}: ${route.Problem}`);
  const [problems, more] = useFirst([...own, ...ofNodes], 3);
  return html`<section aria-label="Routes">
    <${Alert} text=${error && `Routes cannot be loaded. ${error} Retrying…`} />
    ${problems.map((text) => html`<${Alert} text=${text} />`)}${more}
    ${routes.length > 0 && html`<${Table} rows=${routes} columns=${{ ...COLUMNS, ...counters(ofNodes.length > 0) }} />`}
  </section>`;
}
