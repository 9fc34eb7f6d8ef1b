// callboard's page works without this script. It adds: news, questions before orders, keys, and a ruler.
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

// News: the page is fetched again while somebody looks at it, and only what differs is changed.

function morph(old, now) {
  if (old.isEqualNode(now) || old === document.activeElement || old.matches?.("form:focus-within")) return;
  if (old.nodeName !== now.nodeName || old.id !== now.id) return old.replaceWith(now);
  if (old.nodeType !== 1) return void (old.data = now.data);
  for (const { name } of [...old.attributes]) if (!now.hasAttribute(name) && !["open", "aria-selected"].includes(name)) old.removeAttribute(name);
  for (const { name, value } of now.attributes) if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  const before = [...old.childNodes], after = [...now.childNodes];
  after.forEach((node, at) => (before[at] ? morph(before[at], node) : old.append(node)));
  before.slice(after.length).forEach((node) => node.remove());
}

let mark = "", held = false;

async function refresh() {
  if (document.hidden || held || $("dialog[open]") || !getSelection().isCollapsed || all("main :checked:not([type=radio])").length) return;
  try {
    const answer = await fetch(location.href, { headers: mark ? { "If-None-Match": mark } : {} });
    if (answer.redirected) return location.reload();
    if (answer.status === 200) {
      mark = answer.headers.get("ETag") || "";
      const page = new DOMParser().parseFromString(await answer.text(), "text/html");
      for (const part of ["main", "nav", "footer"]) morph($(part), $(part, page));
    }
    live.classList.toggle("off", !answer.ok && answer.status !== 304);
  } catch {
    live.classList.add("off");
  }
}

if (live) {
  setInterval(refresh, live.dataset.every * 1000);
  document.addEventListener("visibilitychange", refresh);
  const zone = Intl.DateTimeFormat().resolvedOptions().timeZone;
  if (live.dataset.zone !== zone) {
    document.cookie = `callboard_zone=${encodeURIComponent(zone)}; path=/; SameSite=Lax; max-age=31536000`;
    refresh();
  }
}

// A workflow wider than the screen opens where the work is.

const flow = $(".flow"), here = flow && $(".now", flow);
if (here) flow.scrollLeft = here.getBoundingClientRect().left - flow.getBoundingClientRect().left - flow.clientWidth / 2;

// Questions: an order is sent once somebody said yes. Without this script, and where boxes are ticked, the server asks on a
// page of its own.

function ask(button) {
  const box = document.body.appendChild(make("dialog")), { ask: question, type: typed, tone } = button.dataset;
  const form = make("form", "", { method: "dialog" }), row = make("div", "", { className: "row" });
  const field = make("input", "", { name: "typed", autocomplete: "off", inputMode: "numeric" });
  const yes = make("button", button.textContent.replace("…", ""), { value: "yes", className: tone ? "" : "main" });
  if (tone) yes.dataset.tone = tone;
  form.append(make("p", question));
  if (typed) {
    const label = make("p", `Type ${typed} to go on: `);
    yes.disabled = true;
    field.oninput = () => (yes.disabled = field.value.replace(/\D/g, "") !== typed.replace(/\D/g, ""));
    label.append(field);
    form.append(label);
  }
  row.append(make("button", "No", { type: "button", onclick: () => box.close("") }), yes);
  form.append(row);
  box.append(form);
  box.onclose = () => {
    box.remove();
    if (box.returnValue !== "yes") return button.focus();
    button.form.append(make("input", "", { type: "hidden", name: "sure", value: "yes" }));
    button.form.append(make("input", "", { type: "hidden", name: "typed", value: field.value }));
    delete button.dataset.ask;
    button.form.requestSubmit(button);
  };
  box.showModal();
}

document.addEventListener("click", (event) => {
  const button = event.target.closest("button[data-ask]");
  if (button && !$("tbody :checked", button.form)) event.preventDefault(), ask(button);
  const whole = event.target.closest("thead [type=checkbox]");
  if (whole) all("tbody [type=checkbox]", whole.closest("table")).forEach((one) => (one.checked = whole.checked));
});

// A link for a colleague. Over http browsers have no clipboard for scripts: then the address is shown, ready to be copied.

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

// Keys

const KEYS = { "/": "find a job", "j k": "next line, line before", "Enter": "open the line", "g b": "board", "g q": "queues", "g j": "jobs",
  "g f": "failures", "g n": "nodes", "g s": "schedule", "g w": "workflows", ".": "hold the news, or go on" };
let last = "";

function help() {
  const box = document.body.appendChild(make("dialog")), list = make("dl", "", { className: "keys" });
  for (const [key, does] of Object.entries(KEYS)) list.append(make("dt"), make("dd", does)), list.lastChild.previousSibling.append(make("kbd", key));
  box.append(list);
  box.onclose = () => box.remove();
  box.onclick = () => box.close();
  box.showModal();
}

function step(by) {
  const rows = all("main tbody tr").filter((row) => $("a", row)), at = rows.findIndex((row) => row.ariaSelected);
  const row = rows[Math.max(0, Math.min(rows.length - 1, at + by))];
  rows.forEach((one) => one.removeAttribute("aria-selected"));
  if (row) row.setAttribute("aria-selected", "true"), $("a", row).focus(), row.scrollIntoView({ block: "nearest" });
}

document.addEventListener("keydown", (event) => {
  if (event.ctrlKey || event.metaKey || event.altKey || event.target.matches("input, textarea, select") || $("dialog[open]")) return;
  const key = event.key, went = last === "g" && all("nav a").find((link) => link.textContent.toLowerCase().startsWith(key));
  last = key;
  if (went) return went.click();
  if (key === "/") event.preventDefault(), $(".find input").focus();
  if (key === "?") help();
  if (key === "j" || key === "k") step(key === "j" ? 1 : -1);
  if (key === "." && live) held = !held, live.classList.toggle("off", held), (live.textContent = held ? "Held" : "Live");
});

// The ruler: at a minute of the past, the numbers of that minute.

const kept = new Map();

function release() {
  kept.forEach((text, node) => (node.textContent = text));
  kept.clear();
  $(".ruler")?.remove();
}

document.addEventListener("pointermove", (event) => {
  const cell = event.target.closest?.("tbody .past"), sheet = cell?.closest(".sheet"), pin = sheet && $("[data-now]", sheet);
  release();
  if (!pin) return;
  const box = cell.getBoundingClientRect(), minute = Math.min(59, Math.floor(((event.clientX - box.left) / box.width) * 60));
  const [hours, minutes] = pin.textContent.split(":").map(Number), then = (hours * 60 + minutes - 60 + minute + 1440) % 1440;
  const ruler = sheet.appendChild(make("i", "", { className: "ruler" }));
  ruler.append(make("b", `${String(Math.floor(then / 60)).padStart(2, "0")}:${String(then % 60).padStart(2, "0")}`));
  ruler.style.left = `${box.left - sheet.getBoundingClientRect().left + ((minute + 0.5) / 60) * box.width}px`;
  for (const line of all("svg[data-v]", sheet)) {
    const number = all(".n", line.closest("tr")).pop();
    if (number) kept.set(number, number.textContent), (number.textContent = line.dataset.v.split(" ")[minute]);
  }
});
