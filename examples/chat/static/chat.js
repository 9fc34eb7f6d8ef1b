"use strict";

const $ = (selector) => document.querySelector(selector);
const saved = JSON.parse(sessionStorage.chat ?? "null") ?? { id: crypto.randomUUID(), messages: [] };

// Strings become text nodes, so nothing that a user or a model writes is read as HTML.
function make(tag, className, ...children) {
  const element = Object.assign(document.createElement(tag), { className });
  element.append(...children);
  return element;
}

async function post(url, body) {
  const response = await fetch(url, { method: "POST", body, headers: { "Content-Type": "application/json" } });
  if (!response.ok) throw new Error(`HTTP ${response.status}`);
  return response.json();
}

const complain = (error) => $("#chat").append(make("p", "note", `That was not sent: ${error.message}`));

function question(link, { approve, tool, args }) {
  const button = (label, className, value) => Object.assign(make("button", className, label), {
    onclick: () => post(`${link}/events/${encodeURIComponent(approve)}`, value).catch(complain),
  });
  const call = `${tool}(${Object.entries(args ?? {}).map(([name, value]) => `${name}=${JSON.stringify(value)}`).join(", ")})`;
  return make("div", "question", make("code", "", call), make("span", "", button("Deny", "", "false"), button("Approve", "primary", "true")));
}

// The stream is read from its start, so a reload of the page shows the same.
function follow({ text, link }) {
  const answer = make("div", "agent busy"), steps = new Map(), questions = new Map();
  $("#chat").append(make("p", "user", text), answer);
  const stream = new EventSource(`${link}/stream`);
  const end = (note) => {
    stream.close();
    answer.classList.remove("busy");
    if (note) answer.append(make("p", "note", note));
  };
  stream.onmessage = (event) => {
    const { step, value } = JSON.parse(event.data);
    if (value.text) {
      if (!steps.has(step)) steps.set(step, answer.appendChild(make("p", "text")));
      steps.get(step).append(value.text);
    } else if (value.approve) {
      steps.set(step, answer.appendChild(question(link, value)));
      questions.set(value.approve, steps.get(step));
    } else if (value.answered) {
      const verdict = value.approved ? make("b", "yes", "✓ Approved") : make("b", "no", "Denied");
      questions.get(value.answered).lastChild.replaceWith(verdict);
    }
  };
  stream.addEventListener("rollback", (event) => {
    const { step } = JSON.parse(event.data), half = steps.get(step);
    half?.replaceWith(make("p", "note", make("b", "", "Rolled back "), make("del", "", half.textContent)));  // or half.remove()
    steps.delete(step);
  });
  stream.addEventListener("reset", () => (answer.replaceChildren(), steps.clear()));
  stream.addEventListener("end", (event) => {
    const { state } = JSON.parse(event.data);
    end(state === "completed" ? "" : `The job has ended as ${state}.`);
  });
  stream.onerror = () => stream.readyState === EventSource.CLOSED && end("This answer is no longer stored.");
}

$("form").onsubmit = (event) => {
  event.preventDefault();
  const text = $("input").value;
  $("input").value = "";
  post(`/chats/${saved.id}`, text).then((link) => {
    saved.messages.push({ text, link: new URL(link).pathname });
    sessionStorage.chat = JSON.stringify(saved);
    follow(saved.messages.at(-1));
  }, complain);
};
if (saved.messages.length) $("input").value = "";
saved.messages.forEach(follow);

// The panel beside the chat.

$("#kill").onclick = () => post("/kill").catch(complain);

async function watch() {
  const { pid, calls } = await fetch("/status").then((response) => response.json(), () => ({ pid: "(no server)", calls: [] }));
  $("#pid").textContent = pid;
  $("#calls").append(...calls.slice($("#calls").children.length).map((call) => make("li", call === "kill -9" ? "killed" : "", call)));
  setTimeout(watch, 500);
}
watch();
