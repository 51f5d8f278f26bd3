// The runs of a job, newest first.
import { useLoaded } from "./api.js";
import { who } from "./history.js";
import { Explanation } from "./timeline.js";
import { Alert, Badge, count, duration, html, Loading, Table, time, useState } from "./ui.js";

const tasksText = ({ Completed, Failures }) =>
  [Completed && `${Completed} completed`, Failures && count(Failures, "failure")].filter(Boolean).join(", ");

export function Runs({ service, tasks }) {
  const { data, error } = useLoaded(`/services/${service.id}/runs`, { stamp: service.stamp });
  const [chosen, setChosen] = useState();
  if (!data) return html`<${Loading} error=${error} />`;
  const kept = (run) => tasks.find((task) => task.id === run.TaskID);
  return html`<${Alert} text=${error && `This list is out of date. ${error}`} />
    <${Table} rows=${data.map((run) => ({ id: run.Number, ...run })).reverse()} empty="No run is recorded." columns=${{
      Run: (run) => `Run ${run.Number}`,
      State: (run) => html`<${Badge} text=${run.State} tone=${run.State === "unknown" ? "plain" : null} />`,
      Began: (run) => html`<time>${time(run.BeganAt)}</time>`,
      Took: (run) => run.EndedAt && duration(Date.parse(run.EndedAt) - Date.parse(run.BeganAt)),
      By: (run) => (run.Principal === "control" ? "schedule" : who(run.Principal)),
      Tasks: tasksText,
      Node: (run) => run.Hostname,
      Error: (run) => run.Error,
      Details: (run) => kept(run) && html`<button class="link" onClick=${() => setChosen(kept(run))}>Explain</button>`,
    }} />
    ${chosen && html`<${Explanation} task=${chosen} onClose=${() => setChosen()} />`}`;
}
