// Requests and streams to the console. Both rest while the tab is hidden, and retry by themselves.
import { useEffect, useRef, useState } from "./ui.js";

const TOKEN = "swarmd-session";
const OFFLINE = "The console cannot be reached.";
const RETRY_MS = 2000;
const PAUSE_FACTOR = 4;
const MAX_PAUSE_MS = 5000;

export const hasSession = () => localStorage.getItem(TOKEN) !== null;

function endSession(reason) {
  if (!hasSession()) return;
  localStorage.removeItem(TOKEN);
  dispatchEvent(new CustomEvent("sessionend", { detail: reason }));
}

/** GET, or POST if there is a body. Throws an Error whose message is for the user. */
export async function call(path, body) {
  const response = await fetch(path, {
    method: body ? "POST" : "GET",
    headers: { Authorization: `Bearer ${localStorage.getItem(TOKEN)}` },
    body: body && JSON.stringify(body),
    signal: body ? null : AbortSignal.timeout(30000),
  }).catch(() => {
    throw new Error(OFFLINE);
  });
  if (response.ok) return response.json();
  const { message } = await response.json().catch(() => ({ message: response.statusText }));
  if (response.status === 401 && path !== "/login") endSession(message);
  throw new Error(message);
}

export async function logIn(credentials) {
  localStorage.setItem(TOKEN, (await call("/login", credentials)).token);
}

export async function logOut() {
  const failure = await call("/api/logout", {}).catch((error) => error);
  endSession(failure ? `Logged out in this browser only. ${failure.message}` : "");
}

export function openSocket(path, onMessage) {
  const socket = new WebSocket(`${location.origin.replace("http", "ws")}/stream${path}`);
  socket.binaryType = "arraybuffer";
  socket.addEventListener("open", () => socket.send(localStorage.getItem(TOKEN)));
  socket.onmessage = ({ data }) => {
    const message = typeof data === "string" ? JSON.parse(data) : { bytes: new Uint8Array(data) };
    if (message.status === 401) endSession(message.error);
    else onMessage(message);
  };
  return socket;
}

export function useEvent(name, listener) {
  const latest = useRef();
  latest.current = listener;
  useEffect(() => {
    const forward = (event) => latest.current(event);
    addEventListener(name, forward);
    return () => removeEventListener(name, forward);
  }, [name]);
}

/** An effect that is undone while the tab is hidden. */
export function useVisibleEffect(effect, dependencies) {
  const [isHidden, setHidden] = useState(document.hidden);
  useEvent("visibilitychange", () => setHidden(document.hidden));
  useEffect(() => (isHidden ? undefined : effect()), [isHidden, ...dependencies]);
}

/** Follows a stream. Failures arrive as `{error}`; `silenceMs` without a message is one. */
export function useStream(path, onMessage, silenceMs) {
  useVisibleEffect(() => {
    let socket, timer, error;
    function close() {
      clearTimeout(timer);
      socket.onclose = socket.onmessage = null;
      socket.close();
    }
    function retry(event) {
      close();
      onMessage({ error: error || (event?.wasClean ? "The connection was closed." : OFFLINE) });
      timer = setTimeout(connect, RETRY_MS);
    }
    function expectMessage() {
      clearTimeout(timer);
      if (silenceMs) timer = setTimeout(retry, silenceMs);
    }
    function connect() {
      error = "";
      socket = openSocket(path, (message) => {
        if (message.status) error = message.error;
        expectMessage();
        onMessage(message);
      });
      socket.onclose = retry;
      expectMessage();
    }
    connect();
    return close;
  }, [path]);
}

/** `{data, error}` of a GET. Reloads when `stamp` changes and every `everyMs`, one at a time. No `path`, no request. */
export function useLoaded(path, { stamp, everyMs } = {}) {
  const [state, setState] = useState({});
  const reload = useRef();
  useEffect(() => void reload.current?.(), [String(stamp)]);
  useVisibleEffect(() => {
    if (!path) return undefined;
    let timer, isBusy, isStale, isStopped;
    async function load() {
      isStale = isBusy;
      if (isBusy) return;
      isBusy = true;
      clearTimeout(timer);
      const began = performance.now();
      const result = await call(`/api${path}`).then(
        (data) => ({ data }),
        (error) => ({ error: error.message }),
      );
      if (isStopped) return;
      setState((old) => ({ data: old.data, ...result }));
      // A slow answer, such as thousands of tasks, must not keep the leader busy all the time.
      const pauseMs = result.error ? 0 : Math.min(MAX_PAUSE_MS, PAUSE_FACTOR * (performance.now() - began));
      await new Promise((resolve) => (timer = setTimeout(resolve, pauseMs)));
      isBusy = false;
      const delay = result.error ? RETRY_MS : isStale ? 200 : everyMs;
      if (delay) timer = setTimeout(load, delay);
    }
    reload.current = load;
    load();
    return () => {
      isStopped = true;
      reload.current = null;
      clearTimeout(timer);
    };
  }, [path]);
  return state;
}
