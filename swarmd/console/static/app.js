// The entry point: login, navigation, and the frame around every page.
import { render } from "preact";
import { hasSession, logIn, logOut, useEvent, useLoaded } from "./api.js";
import { Apps } from "./apps.js";
import { Deploy, dropped } from "./deploy.js";
import { discardDrafts, DraftNotices, setAuthor } from "./drafts.js";
import { HistoryPage } from "./history.js";
import { Configs, Networks, Nodes, Secrets, Services, Stacks } from "./lists.js";
import { Node } from "./node.js";
import { Overview } from "./overview.js";
import { AllRoutes } from "./routes.js";
import { Service } from "./service.js";
import { Stack } from "./stack.js";
import { useSwarm } from "./swarm.js";
import { Tokens } from "./tokens.js";
import { Alert, href, html, Loading, Missing, useEffect, useRef, useState } from "./ui.js";
import { Volumes } from "./volumes.js";

const PAGES = [
  { path: "", title: "Overview", List: Overview },
  { path: "services", title: "Services", List: Services, Detail: Service },
  { path: "nodes", title: "Nodes", List: Nodes, Detail: Node },
  { path: "stacks", title: "Stacks", List: Stacks, Detail: Stack },
  { path: "apps", title: "Apps", List: Apps, role: "deploy", needsCatalogue: true },
  { path: "routes", title: "Routes", List: AllRoutes },
  { path: "volumes", title: "Volumes", List: Volumes, isOfSwarm: true },
  { path: "networks", title: "Networks", List: Networks },
  { path: "secrets", title: "Secrets", List: Secrets },
  { path: "configs", title: "Configs", List: Configs },
  { path: "tokens", title: "Tokens", List: Tokens, role: "administer" },
  { path: "history", title: "History", List: HistoryPage },
];
const LINK = "#login=";
const THEME = "swarmd-theme";

const brand = () => html`<img src="/icon.svg" alt="" width="20" height="20" /><span>swarmd</span>`;

/** Switching back to the system's theme follows the system again. */
function switchTheme() {
  const other = matchMedia("(prefers-color-scheme: dark)").matches ? "light" : "dark";
  const theme = localStorage.getItem(THEME) === other ? "" : other;
  localStorage.setItem(THEME, theme);
  document.documentElement.style.colorScheme = theme;
}

function Login({ reason, onLogin }) {
  const [error, setError] = useState(reason);
  function submit(event) {
    event.preventDefault();
    const credentials = Object.fromEntries(new FormData(event.target));
    logIn(credentials).then(onLogin, (failure) => setError(failure.message));
  }
  return html`<main class="login card">
    <h1 class="brand">${brand()}</h1>
    <${Alert} text=${error} />
    ${location.protocol === "https:"
      ? html`<form onSubmit=${submit}>
          <label>Name<input name="name" autocomplete="username" autocapitalize="off" required autofocus /></label>
          <label>Password<input name="password" type="password" autocomplete="current-password" required /></label>
          <button class="primary">Log in</button>
        </form>`
      : html`<p>To log in, open the link that <code>swarmd console</code> prints.</p>
          <p class="muted">Each link works once. For a new one, press Enter in that terminal.</p>`}
  </main>`;
}

function Console() {
  const user = useLoaded("/session").data;
  if (user) setAuthor(user.name);
  const [swarm, error] = useSwarm(user);
  const [hash, setHash] = useState(location.hash);
  const [upload, setUpload] = useState(null);
  const [isMenuOpen, setMenuOpen] = useState(false);
  const main = useRef();
  // Only an administrator deploys what belongs to no stack.
  const may = (role, object) => Boolean(user?.roles.includes(role === "deploy" && object?.stack === "" ? "administer" : role));
  const [path = "", id, tab] = hash.split("/").slice(1);
  const pages = PAGES.filter((one) => !(one.isOfSwarm && user?.stacks.length) && (!one.role || may(one.role)))
    .filter(({ needsCatalogue }) => !needsCatalogue || user?.hasApps);
  const page = pages.find((one) => one.path === path);
  const Page = (id ? page?.Detail : page?.List) ?? Missing;

  useEvent("hashchange", () => setHash(location.hash));
  useEvent("click", ({ target }) => setMenuOpen(!isMenuOpen && target.matches(".menu")));
  useEvent("keydown", ({ key }) => key === "Escape" && setMenuOpen(false));
  useEvent("filepaste", () => setUpload([]));
  useEvent("dragover", (event) => event.preventDefault());
  useEvent("drop", async (event) => {
    if (!event.dataTransfer.files.length) return;
    event.preventDefault();
    if (may("deploy")) setUpload(await dropped(event.dataTransfer));
  });
  useEffect(() => {
    main.current.focus();
    scrollTo(0, 0);
  }, [path, id]);
  useEffect(() => {
    const problems = swarm?.incidents.length ? `(${swarm.incidents.length}) ` : "";
    document.title = `${problems}${swarm?.byId.get(id)?.name ?? page?.title ?? "Not found"} · swarmd`;
  });

  return html`<header>
      <a class="brand" href="#/" aria-label="swarmd">${brand()}</a>
      <button class="menu" aria-label="Menu" aria-expanded=${isMenuOpen}>${page?.title ?? "Pages"}</button>
      <nav class="tabs" aria-label="Pages">${pages.map((one) => html`
        <a href=${href(one.path)} aria-current=${one === page && "page"}>${one.title}</a>`)}
      </nav>
      <div class="row">
        <span class="muted user" title=${user && [user.roles.at(-1), ...user.stacks].join(", ")}>${user?.name}</span>
        <button class="quiet" onClick=${switchTheme} aria-label="Switch between dark and light"><i class="theme" /></button>
        <button class="quiet" onClick=${() => discardDrafts() && logOut()}>Log out</button>
        ${may("deploy") && html`<button onClick=${() => setUpload([])}>Deploy</button>`}
      </div>
    </header>
    <div role="status" class="banner">${error && html`<p>
      <b>${swarm ? "This page is out of date." : "The swarm cannot be shown."}</b> ${error} Retrying…
    </p>`}</div>
    <main ref=${main} tabindex="-1">${swarm && user
      ? html`<${DraftNotices} hash=${hash} /><${Page} key="${path}/${id}" kind="page" ...${{ swarm, user, may, id, tab }} />`
      : error ? html`<h1>Waiting for the swarm</h1>` : html`<${Loading} />`}
    </main>
    ${upload && html`<${Deploy} key=${upload} files=${upload} stacks=${user.stacks} onFiles=${setUpload} onClose=${() => setUpload(null)} />`}`;
}

function App({ linkError }) {
  const [{ reason }, setState] = useState({ reason: linkError });
  useEvent("sessionend", (event) => setState({ reason: event.detail }));
  useEvent("storage", () => setState({})); // another tab logged in or out
  useEvent("hashchange", () => location.hash.startsWith(LINK) && location.reload());
  return hasSession() ? html`<${Console} />` : html`<${Login} reason=${reason} onLogin=${() => setState({})} />`;
}

document.documentElement.style.colorScheme = localStorage.getItem(THEME) ?? "";
let linkError;
if (location.hash.startsWith(LINK)) {
  const code = location.hash.slice(LINK.length);
  history.replaceState(null, "", "#/");
  linkError = await logIn({ code }).catch((error) => error.message);
}
render(html`<${App} linkError=${linkError} />`, document.getElementById("app"));
