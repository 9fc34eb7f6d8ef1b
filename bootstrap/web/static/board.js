// callboard's page works without this script. It adds live updates, confirmations, keyboard shortcuts and a ruler.
"use strict";

const $ = (what, where = document) => where.querySelector(what);
const all = (what, where = document) => [...where.querySelectorAll(what)];
const live = $(".live");
const make = (name, text = "", more = {}) => Object.assign(document.createElement(name), { textContent: text }, more);

let silence = 0;

function say(text) {
  const place = $("#said");
  place.replaceChildren(make("p", text, { className: "toast" }));
  clearTimeout(silence);
  silence = setTimeout(() => place.replaceChildren(), 4000);
}

// The server formats times in the browser's zone once it has this cookie. The sign-in page sets it too.

const zone = Intl.DateTimeFormat().resolvedOptions().timeZone;
document.cookie = `callboard_zone=${encodeURIComponent(zone)}; path=/; SameSite=Lax; max-age=31536000`;

// Live updates: refetch the page while it is visible, and patch only the differences.

const FIELD = "input:not([type=checkbox], [type=hidden]), textarea";
const LATE_MS = 10000, LOST_MS = 60000;

const isChanged = (field) => (field.matches("[type=radio]") ? field.checked !== field.defaultChecked : field.value !== field.defaultValue);
const fieldsOf = (form) => all(FIELD, form);

// A form that the user is filling in stays as it is, with the version that it showed. Such forms are matched by id.
const isTouched = (node) => node.localName === "form" && fieldsOf(node).some((field) => field === document.activeElement || isChanged(field));
const dropsInput = (page) => all("main form").some((form) => fieldsOf(form).some(isChanged) && !page.getElementById(form.getAttribute("id")));

const MORPH = {
  callbacks: {
    beforeNodeMorphed: (old, now) => !old.isEqualNode(now) && !isTouched(old),
    beforeAttributeUpdated: (name) => !["open", "aria-selected"].includes(name),
  },
};

const purpose = (one) => one.getAttribute("href") ?? one.ariaLabel ?? one.textContent;

// Rows move. Focus stays on the same link or button, so Enter never runs another row's command.
function show(page) {
  const at = $("main :is(a, button, [type=checkbox]):focus"), was = at && purpose(at), chosen = at?.closest("tr[aria-selected]");
  release();
  for (const part of ["main", "nav", "#zone"]) Idiomorph.morph($(part), $(part, page), MORPH);
  if (at && (!at.isConnected || purpose(at) !== was)) {
    const same = all(`main ${at.localName}`).find((one) => purpose(one) === was);
    chosen?.removeAttribute("aria-selected");
    same ? same.focus({ preventScroll: true }) : at.blur();
    if (chosen) same?.closest("tr")?.setAttribute("aria-selected", "true");
  }
  measure();
}

const title = document.title, isErrorPage = Boolean($("#refusal"));
let mark = "", held = false, asked = 0, fresh = Date.now(), trouble = "";

const isBusy = () => held || $("dialog[open], [aria-busy], .menus [open], main :active, [data-can]:checked") || !getSelection().isCollapsed;
const write = (node, text) => node.textContent === text || (node.textContent = text);

// Show whether the page is live, or since when it has been stale.
function tell() {
  if (isErrorPage) return;
  const day = new Date(fresh).toDateString() === new Date().toDateString() ? {} : { weekday: "short", day: "numeric", month: "short" };
  const since = new Date(fresh).toLocaleString("en-GB", { ...day, hour: "2-digit", minute: "2-digit", second: "2-digit" });
  const state = trouble ? `Not live since ${since}` : isBusy() ? `Held since ${since}` : "Live";
  write(live, state);
  live.classList.toggle("off", state !== "Live");
  document.title = trouble ? `Not live · ${title}` : title;
  if (!trouble) return $("#old").replaceChildren();
  write($("#old p") ?? $("#old").appendChild(make("p")), `${state}: this is how things were then. ${trouble}`);
}

// Update the page. Return "" on success, else the error, in the server's words if possible.
async function news() {
  const answer = await fetch(location.href, { headers: mark ? { "If-None-Match": mark } : {}, redirect: "manual", signal: AbortSignal.timeout(LOST_MS) });
  if (answer.type === "opaqueredirect") return location.reload(), ""; // the user signs in and returns to this URL
  if (answer.status !== 304) {
    const page = new DOMParser().parseFromString(await answer.text(), "text/html");
    if (isErrorPage && answer.ok) return location.reload(), ""; // that page has styles of its own
    if (!answer.ok || !$(".live", page)) return ($(".brand", page) && $("h1", page)?.textContent) || `The dashboard's address answers with something else (HTTP ${answer.status}).`;
    if (isBusy()) return "";
    if (dropsInput(page)) return "What you are filling in has been answered or removed meanwhile. Clear it, or reload the page.";
    show(page);
    mark = answer.headers.get("ETag") || "";
  }
  fresh = Date.now();
  return "";
}

async function refresh() {
  if (asked && Date.now() - asked > LATE_MS) trouble = "The dashboard does not answer.";
  if (!asked && !document.hidden && !isBusy()) {
    asked = Date.now();
    trouble = await news().catch((error) => (console.info(error), "The dashboard does not answer."));
    asked = 0;
  }
  tell();
}

if (live) {
  setInterval(refresh, live.dataset.every * 1000);
  document.addEventListener("visibilitychange", refresh);
  if (!isErrorPage && !$("#zone").textContent.endsWith(`: ${zone}`)) refresh();
}

// A workflow wider than the screen opens where the work is.

const flow = $(".flow"), here = flow && ($(".failed", flow) || $(".running", flow));
if (here) flow.scrollLeft = here.getBoundingClientRect().left - flow.getBoundingClientRect().left - flow.clientWidth / 2;

// Confirmations: the server asks on a page of its own, whose form has exactly what the answer applies to. For a button
// with `data-confirm`, that form is shown in a dialog. So is a refusal, also of any form that has the user's input.

async function ask(button) {
  const body = new URLSearchParams(new FormData(button.form, button));
  for (const box of all("[data-can]:checked")) if (box.form === button.form && !can(box, button)) body.delete(box.name, box.value);
  // fetch refuses a URL with a user and password. The document's base URL keeps those of a link; `location` does not.
  const answer = await fetch(new URL(button.form.getAttribute("action"), location.href), { method: "POST", body });
  if (answer.redirected) return location.assign(answer.url); // there was nothing to ask
  const text = await answer.text(), page = new DOMParser().parseFromString(text, "text/html"), form = $("form.question", page);
  const words = $("h1", page)?.textContent ?? text;
  const box = document.body.appendChild(make("dialog", "", { ariaLabel: words, onclose: () => (box.remove(), button.focus()) }));
  const close = make("button", form ? "No" : "Close", { type: "button", onclick: () => box.close() });
  if (form) {
    const typed = $("[name=typed]", form), yes = $(".row button", form);
    form.className = "";
    form.setAttribute("action", new URL(form.getAttribute("action"), answer.url));
    $("h1", form).replaceWith(make("p", words));
    $(".row a", form).replaceWith(close);
    if (typed) (typed.oninput = () => (yes.disabled = typed.value.replace(/\D/g, "") !== typed.dataset.number))();
    box.append(form);
  } else {
    box.append(make("p", words), ...all("#refusal .next-step", page));
    box.appendChild(make("div", "", { className: "row" })).append(close);
  }
  box.showModal();
}

document.addEventListener("submit", async (event) => {
  const button = event.submitter;
  if (!button?.matches("[data-confirm], main form[method=post][id] button")) return;
  event.preventDefault();
  if (button.ariaBusy) return;
  button.ariaBusy = "true";
  await ask(button).catch((error) => (console.info(error), say("The dashboard does not answer.")));
  button.ariaBusy = null;
});

// A selection offers only the commands that apply to some of its jobs, and sends only those jobs.

const can = (box, button) => box.dataset.can.split(" ").includes(button.value);

function countSelected() {
  const ticked = all("[data-can]:checked");
  all("#selection b").forEach((label) => write(label, `${ticked.length} selected`));
  for (const button of all("#selection button")) {
    const jobs = ticked.filter((box) => can(box, button)).length;
    button.hidden = !jobs;
    write(button, button.textContent.replace(/( \(\d+\))?$/, jobs < ticked.length ? ` (${jobs})` : ""));
  }
}

document.addEventListener("change", ({ target }) => {
  all(target.matches("[data-all]") ? "[data-can]" : "[data-all]").forEach((box) => (box.checked = target.checked && (target.matches("[data-all]") || !$("[data-can]:not(:checked)"))));
  countSelected();
});
// Enter would press the bar's first button, even a hidden one.
document.addEventListener("keydown", (event) => event.key === "Enter" && event.target.matches("[data-can]") && event.preventDefault());
addEventListener("pageshow", countSelected);

// Copy link. Scripts have no clipboard access over plain HTTP, so the URL is then shown for manual copying.

document.addEventListener("click", async (event) => {
  const link = event.target.closest("a[data-copy]");
  if (!link || event.ctrlKey || event.metaKey || event.shiftKey) return;
  event.preventDefault();
  try {
    await navigator.clipboard.writeText(link.href);
    say("The link is copied.");
  } catch {
    const box = document.body.appendChild(make("dialog", "", { ariaLabel: "Copy this link", onclose: () => box.remove() }));
    const label = make("label", "Copy this link: "), field = make("input", "", { value: link.href, readOnly: true });
    const row = make("div", "", { className: "row" });
    label.append(field);
    row.append(make("button", "Close", { onclick: () => box.close() }));
    box.append(label, row);
    box.showModal();
    field.select();
  }
});

// An open menu closes at a click elsewhere, or at Escape.

document.addEventListener("click", (event) => all(".menus [open]").forEach((menu) => menu.contains(event.target) || (menu.open = false)));
document.addEventListener("keydown", (event) => event.key === "Escape" && all(".menus [open]").forEach((menu) => ((menu.open = false), $("summary", menu).focus())));

// Keyboard shortcuts

const GOES = { b: ["Overview", "."], j: ["Jobs", "jobs"], t: ["Job types", "job-types"], f: ["Failures", "failures"], q: ["Queues", "queue"], o: ["Limits", "work"],
  w: ["Workflows", "workflows"], a: ["Approvals", "approvals"], s: ["Cron", "schedule"], n: ["Nodes", "nodes"], c: ["Changes", "changes"] };
const KEYS = { "/": "find a job", "j k": "next row, previous row", "Enter": "open the row",
  ...Object.fromEntries(Object.entries(GOES).map(([key, [page]]) => [`g ${key}`, page])), ".": "hold or resume updates" };
const hasKeys = () => !document.cookie.split("; ").includes("callboard_keys=off");
let last = "";

// Shortcuts can be turned off, as they may clash with dictation or a screen reader.
function help() {
  const box = document.body.appendChild(make("dialog", "", { ariaLabel: "Keys" })), list = make("dl", "", { className: "keys" });
  for (const [key, does] of Object.entries(KEYS)) list.append(make("dt"), make("dd", does)), list.lastChild.previousSibling.append(make("kbd", key));
  const label = make("label", " Use these keys"), tick = make("input", "", { type: "checkbox", checked: hasKeys() });
  const row = make("div", "", { className: "row" });
  tick.onchange = () => (document.cookie = `callboard_keys=${tick.checked ? "on" : "off"}; path=/; SameSite=Lax; max-age=31536000`);
  label.prepend(tick);
  row.append(make("button", "Close", { autofocus: true, onclick: () => box.close() }));
  box.append(list, make("p"), row);
  list.nextSibling.append(label);
  box.onclose = () => box.remove();
  box.showModal();
}

$(".help")?.appendChild(make("button", " keys", { onclick: help })).prepend(make("kbd", "?"));

function step(by) {
  const rows = all("main tbody tr").filter((row) => $("a", row)), at = rows.findIndex((row) => row.ariaSelected);
  const row = rows[Math.max(0, Math.min(rows.length - 1, at + by))];
  rows.forEach((one) => one.removeAttribute("aria-selected"));
  if (row) row.setAttribute("aria-selected", "true"), $("a", row).focus(), row.scrollIntoView({ block: "nearest" });
}

document.addEventListener("keydown", (event) => {
  if (event.ctrlKey || event.metaKey || event.altKey || event.target.matches("input, textarea, select") || $("dialog[open]") || !hasKeys()) return;
  const key = event.key, went = last === "g" && GOES[key];
  last = key;
  if (went) return location.assign(new URL(went[1], $(".brand").href));
  if (key === "/") event.preventDefault(), $(".find input").focus();
  if (key === "?") help();
  if (key === "j" || key === "k") step(key === "j" ? 1 : -1);
  if (key === "." && live) (held = !held), tell();
});

// A click on a minute of any axis opens the Changes page at that time.

document.addEventListener("click", (event) => {
  const cell = !event.target.closest("a, button") && event.target.closest(".past:not(th)"), axis = cell && $("[data-first]", cell.closest(".sheet"));
  if (!axis) return;
  const box = cell.getBoundingClientRect(), { first, last, to } = axis.dataset;
  const then = new Date(Number(first) + ((event.clientX - box.left) / box.width) * (last - first));
  location.assign(`${to}?at=${then.toISOString().slice(0, 16)}Z`);
});

// The ruler: show the values of the minute under the pointer. A cell whose header names another unit has a `data-unit`.

const kept = new Map();

function release() {
  kept.forEach((children, node) => node.replaceChildren(...children));
  kept.clear();
  $(".ruler")?.remove();
}

let pointer = null;

function measure() {
  const cell = pointer && document.elementFromPoint(pointer.x, pointer.y)?.closest("tbody .past");
  const sheet = cell?.closest(".sheet"), pin = sheet && $("[data-now]", sheet);
  release();
  if (!pin) return;
  const box = cell.getBoundingClientRect(), minutes = Number(pin.dataset.past ?? 60);
  const place = (count) => Math.max(0, Math.min(count - 1, Math.floor(((pointer.x - box.left) / box.width) * count)));
  const then = new Date(pin.dataset.now - (minutes - place(minutes)) * 60000), day = minutes > 1440 ? { weekday: "short" } : {};
  const ruler = sheet.appendChild(make("i", "", { className: "ruler", ariaHidden: "true" }));
  ruler.append(make("b", then.toLocaleString("en-GB", { ...day, hour: "2-digit", minute: "2-digit", timeZone: $("#zone").dataset.zone })));
  ruler.style.left = `${box.left - sheet.getBoundingClientRect().left + ((place(minutes) + 0.5) / minutes) * box.width}px`;
  for (const line of all("svg[data-v]", sheet)) {
    const number = all(".n", line.closest("tr")).pop(), values = line.dataset.v.split(" ");
    if (number && !kept.has(number)) kept.set(number, [...number.childNodes]), number.replaceChildren(values[place(values.length)], number.dataset.unit ?? "");
  }
}

document.addEventListener("pointermove", (event) => ((pointer = { x: event.clientX, y: event.clientY }), measure()));
document.documentElement.addEventListener("pointerleave", () => ((pointer = null), release()));
