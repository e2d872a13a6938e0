// Show the view of the page's address, and keep it up to date. The server renders all views.
import { patch } from "./patch.js";

const main = document.getElementById("main");
const live = document.getElementById("live");
const outdated = document.getElementById("outdated");
const locked = document.getElementById("locked");
const dialog = document.getElementById("dialog");
const failure = document.getElementById("failure");
const MIN_PAUSE_MS = 400; // many clusters change several times a second
const WAIT_S = 5; // the server confirms an unchanged view after this time
const FRESH_MS = 15_000; // without a confirmation, a view is outdated after this time
const TIMEOUT_MS = 20_000;
const NO_ANSWER = "meshkit ui doesn't answer. Check that it still runs, and your SSH tunnel if you use one.";
const folds = new Map(); // whether each fold is open, also while its data is missing
let address = "";
let waiting = new AbortController();
let confirmed = { path: "", at: Date.now() }; // the view that the server last sent or confirmed

const getKey = () => {
  try { return localStorage.getItem("meshkit-key") ?? ""; } catch { return ""; }
};

// Return a whole response. A stalled tunnel closes no connection, so the timeout also covers the body.
const ask = async (path, { signal, headers, ...options } = {}) => {
  try {
    const answer = await fetch(path, {
      ...options,
      headers: { Authorization: `Bearer ${getKey()}`, ...headers },
      signal: AbortSignal.any([AbortSignal.timeout(TIMEOUT_MS), signal].filter(Boolean)),
    });
    return { ok: answer.ok, status: answer.status, tag: answer.headers.get("ETag"), text: await answer.text() };
  } catch (cause) {
    throw new Error(NO_ANSWER, { cause });
  }
};

const describeError = ({ status, text }) => {
  if (status === 401) return locked.content.textContent;
  const { error, hint } = JSON.parse(text);
  return [error, hint].filter(Boolean).join(". ");
};

const read = async (path, options) => {
  const answer = await ask(path, options);
  if (!answer.ok) throw new Error(describeError(answer));
  return answer.text;
};

const send = async (path, body) =>
  JSON.parse(await read(path, { method: "POST", body: JSON.stringify(body), headers: { "Content-Type": "application/json" } }));

const logIn = async () => {
  const code = location.hash.slice(1);
  if (code.length < 30) return;
  history.replaceState(null, "", location.pathname);
  const { key } = await send("/api/session", { code });
  localStorage.setItem("meshkit-key", key);
};

const formatTime = (at) => `${new Date(at).toISOString().slice(11, 19)} UTC`;

const report = (state, text, explanation = "") => {
  live.dataset.state = state;
  if (live.textContent !== text) live.textContent = text; // screen readers announce each change
  if (outdated.textContent !== explanation) outdated.textContent = explanation;
};

const keepFolds = (next) => {
  for (const fold of main.querySelectorAll("details[data-key]")) folds.set(fold.dataset.key, fold.open);
  for (const fold of next.querySelectorAll("details[data-key]")) fold.open = folds.get(fold.dataset.key) ?? fold.open;
};

// Run a change, and keep the focus on its element. If that is gone, focus the nearest element around it.
const keepFocus = (change) => {
  const around = [];
  for (let each = document.activeElement; main.contains(each); each = each.parentElement) around.push(each);
  change();
  const kept = around.find((each) => each.isConnected);
  if (!kept || kept === document.activeElement) return;
  if (kept.tabIndex < 0) kept.tabIndex = -1;
  kept.focus({ preventScroll: true });
};

const show = (html) => {
  const next = document.createElement("main");
  next.innerHTML = html;
  next.id = "main";
  keepFolds(next);
  keepFocus(() => patch(main, next));
  const page = main.firstElementChild;
  document.title = page?.dataset.title ?? "meshkit";
  for (const link of document.querySelectorAll(".top nav a")) {
    link.ariaCurrent = link.getAttribute("href") === page?.dataset.section ? "page" : null;
  }
  for (const field of main.querySelectorAll("input[type=search]:not(:focus)")) field.value = field.defaultValue;
  prepare(main);
};

const createNotice = (text) =>
  Object.assign(document.createElement("p"), { className: "card notice", textContent: text }).outerHTML;

// Withdraw the verdict from the title and the summary, and say how old the rest is.
const markOutdated = (status, reason) => {
  const isOtherView = confirmed.path.split("?")[0] !== location.pathname;
  if (isOtherView) show(createNotice("Loading"));
  report("lost", status, isOtherView ? reason : `This page shows the state at ${formatTime(confirmed.at)}. ${reason}`);
  document.title = "? no current data · meshkit";
  const verdict = main.querySelector(".verdict");
  if (!verdict) return;
  verdict.className = "verdict wait";
  verdict.querySelector("i").textContent = "?";
  const headline = verdict.querySelector("h1");
  if (headline.textContent !== "No current data") headline.textContent = "No current data";
  keepFocus(() => verdict.querySelectorAll("p").forEach((line) => line.remove()));
};

const isFresh = () => Date.now() - confirmed.at < FRESH_MS;
const markLost = () => markOutdated("no connection", NO_ANSWER);
const pause = (ms) => new Promise((resolve) => { setTimeout(resolve, ms); });

const waitUntilVisible = async () => {
  if (!document.hidden) return;
  markOutdated("paused", "It gets no updates while it is hidden.");
  await new Promise((resolve) => { document.addEventListener("visibilitychange", resolve, { once: true }); });
};

// Wait for changes of one view until another one is opened. Hidden pages send no requests.
const follow = async (path, signal) => {
  let view = null;
  while (!signal.aborted) {
    await waitUntilVisible();
    try {
      const headers = view && live.dataset.state === "live" ? { "If-None-Match": view.tag, Prefer: `wait=${WAIT_S}` } : {};
      const due = Date.now() + WAIT_S * 1000;
      const answer = await ask(`/view${path}`, { signal, headers });
      if (answer.status === 401) {
        report("locked", "no access");
        show(locked.innerHTML);
        return;
      }
      confirmed = { path, at: Math.min(Date.now(), due) }; // a late answer may have waited in a tunnel
      if (answer.status !== 304) view = answer.ok ? answer : null;
      if (answer.status !== 304 || live.dataset.state !== "live") show(view?.text ?? createNotice(describeError(answer)));
      if (isFresh()) report("live", `live, ${formatTime(confirmed.at)}`);
      else markLost();
      await pause(view ? MIN_PAUSE_MS : 2000);
    } catch {
      if (signal.aborted) return;
      markLost();
      await pause(1000);
    }
  }
};

setInterval(() => {
  if (!isFresh() && !document.hidden && live.dataset.state !== "locked") markLost();
}, 1000);

const open = (path, { focus = true } = {}) => {
  address = path;
  waiting.abort();
  waiting = new AbortController();
  follow(path, waiting.signal).catch(console.error);
  if (focus) {
    scrollTo(0, 0);
    main.focus({ preventScroll: true });
  }
};

const visit = (path) => {
  const isSamePage = path.split("?")[0] === location.pathname;
  history.pushState(null, "", path);
  open(path, { focus: !isSamePage });
};

const copy = async (button) => {
  await navigator.clipboard.writeText(button.closest("pre").querySelector("code").textContent);
  button.textContent = "copied";
  setTimeout(() => { button.textContent = "copy"; }, 1500);
};

const save = async () => {
  const name = `meshkit${address.replaceAll(/[^\w]+/g, "-").replace(/-$/, "")}.html`;
  const file = new Blob([await read(`/file${address}`)], { type: "text/html" });
  const link = Object.assign(document.createElement("a"), { href: URL.createObjectURL(file), download: name });
  link.click();
  URL.revokeObjectURL(link.href);
};

const start = (button) => {
  const { action, key, post, ...body } = button.dataset;
  return send(post, body);
};

// Each action has the heading of its error.
const ACTIONS = {
  copy: [copy, "Can't copy the command"],
  save: [save, "Can't save the page"],
  post: [start, "The action was not confirmed"],
  help: [() => dialog.showModal(), "Can't show the shortcuts"],
};
const pressed = new Set();

// A disabled button would lose the focus, so a busy one only ignores presses.
const press = async (button) => {
  if (pressed.has(button) || button.ariaDisabled) return;
  const [run, heading] = ACTIONS[button.dataset.action];
  pressed.add(button);
  button.classList.add("pressed");
  try {
    await run(button);
  } catch (error) {
    failure.querySelector("h2").textContent = heading;
    failure.querySelector("p").textContent = error.message;
    failure.showModal();
  } finally {
    pressed.delete(button);
    button.classList.remove("pressed");
  }
};

document.addEventListener("click", (event) => {
  const button = event.target.closest("[data-action]");
  if (button) press(button);
  const link = event.target.closest("a[href^='/']");
  if (!link || event.ctrlKey || event.metaKey || event.shiftKey) return;
  event.preventDefault();
  visit(link.getAttribute("href"));
});

// The server filters the rows. The address keeps the filter, so that going back restores it.
main.addEventListener("input", ({ target }) => {
  if (target.type !== "search") return;
  const query = target.value ? `?${new URLSearchParams({ [target.name]: target.value })}` : "";
  history.replaceState(null, "", location.pathname + query);
  open(location.pathname + query, { focus: false });
});

const KEYS = {
  "?": () => dialog.showModal(),
  t: () => main.querySelector("[data-key=trace]")?.click(),
  Escape: () => { if (address !== "/") history.back(); },
};

document.addEventListener("keydown", (event) => {
  if (dialog.open || failure.open) return; // Esc closes it
  if (event.ctrlKey || event.metaKey || event.altKey || event.target.matches("input:not([type=radio]), textarea")) return;
  if (!KEYS[event.key]) return;
  event.preventDefault();
  KEYS[event.key]();
});

addEventListener("popstate", () => open(location.pathname + location.search));

const enter = () =>
  logIn().catch(() => {}).finally(() => open(location.pathname + location.search, { focus: false }));

addEventListener("hashchange", enter); // a new address in the same tab doesn't load the page again
addEventListener("storage", ({ key }) => { if (key === "meshkit-key") enter(); }); // another tab got a new key
enter();
