// The page shows what the server sends. Whatever comes from Redis is put in as text, and never as
// HTML: anybody may have written a key or a note.

import { Plot } from "./plot.js";

const $ = (id) => document.getElementById(id);

// make returns an element with properties and children, which are elements or text.
function make(name, properties, ...children) {
  const e = Object.assign(document.createElement(name), properties);
  e.append(...children.filter((c) => c !== undefined && c !== ""));
  return e;
}

const count = (n) => n.toLocaleString("en");
const clock = (time) => new Date(time).toLocaleTimeString("en-GB");

// span returns a time in words as short as those of the command: 4.2s, 3m20s, 2h5m.
function span(seconds) {
  if (!Number.isFinite(seconds)) return "no end";
  if (seconds < 9.95) return `${Math.max(0, seconds).toFixed(1)}s`;
  const s = Math.round(seconds), m = Math.floor(s / 60), h = Math.floor(m / 60);
  if (s < 60) return `${s}s`;
  if (h === 0) return `${m}m${s % 60}s`;
  return h < 48 ? `${h}h${m % 60}m` : `${Math.floor(h / 24)}d${h % 24}h`;
}

// heldFor returns how long a lock has been held. Until the holder has told that, only a lower bound is known.
const heldFor = (lock) => `${lock.held_at_least ? "≥ " : ""}${span(lock.held_seconds)}`;
const sinceFirstSeen = "A lower bound: a holder tells its age after about 3 s. Until then it counts from when the page first saw it.";

const plural = (n, noun) => `${count(n)} ${noun}${n === 1 ? "" : "s"}`;

// permitsHeld returns how many permits are in use. Only the first 100 holders are known.
const permitsHeld = (lock) => `${lock.holders.length >= 100 ? "≥ " : ""}${count(lock.holders.reduce((sum, h) => sum + h.weight, 0))}`;

// keyButton returns a button that shows a key in one line. If there is no room, the middle is left out: keys tend to
// differ at their end, where a shortened key also has its digest.
function keyButton(key, onclick) {
  const letters = [...key], tail = letters.length > 24 ? letters.splice(-12) : [];
  return make("button", { type: "button", className: "key", title: key, ariaLabel: key, onclick },
    make("span", {}, letters.join("")), make("span", {}, tail.join("")));
}

// name returns what people call a party, without what stands beside it.
function name(p) {
  if (p.foreign) return "(another program)";
  const place = `${p.host}/${p.pid}/`;
  return (p.owner?.startsWith(place) ? p.owner.slice(place.length) : p.owner) || "(unknown)";
}
const place = (p) => (p.host ? `${p.host} ${p.pid}` : "");

// ---- What is shown, as in the address of the page

const wish = { search: "", sort: "waiting", rows: 100, key: "" };
for (const [key, value] of new URLSearchParams(location.search)) {
  if (key === "search" || key === "sort") wish[key] = value;
}
// The part of the query that names the chosen key. It is passed on as it is, since decoding loses bytes that are not
// UTF-8. wish.key is that key as the server displays it.
let keyQuery = location.search.match(/[?&](key(?:_display)?=[^&]+)/)?.[1] ?? "";
const queryOf = (fields) => [`${new URLSearchParams(fields)}`, keyQuery].filter(Boolean).join("&");
const columns = [
  { title: "Key", sort: "key", ascending: true },
  { title: "Holder", style: "holder" },
  { title: "Mode", style: "mode" },
  { title: "Held for", sort: "held", style: "time n" },
  { title: "Lease left", sort: "lease", ascending: true, style: "time lease n" },
  { title: "Waiting", sort: "waiting", style: "waiting n" },
];
if (!columns.some((c) => c.sort === wish.sort)) wish.sort = "waiting";

function want(change) {
  Object.assign(wish, change);
  pause(false);
  const address = queryOf([["search", wish.search], ["sort", wish.sort === "waiting" ? "" : wish.sort]].filter(([, v]) => v));
  history.replaceState(null, "", address ? `?${address}` : location.pathname);
  connect();
}

// ---- The connection. The browser makes a new one where it has ended, but not after an error of a
// proxy, nor where it is silent.

let source, heard, last, paused = false;
const patience = 12000; // ms; the server sends something every 5 s

function connect() {
  source?.close();
  source = undefined;
  if (paused || document.hidden) return;
  heard = performance.now();
  source = new EventSource(`events?${queryOf({ search: wish.search, sort: wish.sort, rows: wish.rows })}`);
  source.onmessage = (e) => {
    heard = performance.now();
    if (document.querySelector("button:active, a:active")) return; // a click is lost if its target is replaced or moved
    last = JSON.parse(e.data);
    last.received = heard;
    show(last);
  };
  source.onerror = () => state("lost", "connection lost, trying again");
}

function state(kind, text) {
  if ($("state").textContent === text) return; // which would be read out again
  $("state").className = kind;
  $("state").textContent = text;
}

setInterval(() => {
  if (source && (source.readyState === EventSource.CLOSED || performance.now() - heard > patience)) {
    state("lost", "connection lost, trying again");
    connect();
  }
  age();
}, 1000);

function age() {
  if (!last?.at) return;
  const old = (last.now - last.at + performance.now() - last.received) / 1000;
  $("age").textContent = `as of ${clock(last.at)}${old >= 3 ? `, ${span(old)} ago` : ""}`;
}

document.addEventListener("visibilitychange", connect);
function pause(yes) {
  paused = yes;
  $("pause").setAttribute("aria-pressed", yes);
  if (yes) state("", "paused");
}
$("pause").onclick = () => {
  pause(!paused);
  connect();
};

// ---- What the server has sent

const plots = {
  waiting: new Plot("Waiting"),
  handovers: new Plot("Handovers/s", "A lower bound: the page sees at most one new holder of a lock in each reading."),
  own: new Plot("This process: handovers/s"),
};
$("plots").append(...Object.values(plots).map((p) => p.figure));

function show(v) {
  if (v.failure) state("lost", "Redis cannot be read");
  else state("live", v.at ? "live" : "reading");
  const trouble = v.failure ? `Redis cannot be read: ${v.failure}.${v.at ? ` Showing the state at ${clock(v.at)}.` : ""}`
    : v.missing ? `Some locks may be missing: ${v.missing}` : "";
  $("trouble").hidden = !trouble;
  if ($("trouble").textContent !== trouble) $("trouble").textContent = trouble;
  age();
  const p = v.plots;
  plots.waiting.show(p.waiting, undefined, p.step, p.end);
  plots.handovers.show(p.handovers, undefined, p.step, p.end);
  plots.own.figure.hidden = !p.own_handovers;
  if (p.own_handovers) plots.own.show(p.own_handovers, p.own_losses, p.step, p.end);
  showMishaps(v.mishaps ?? []);
  showChosen(v.key, v.can_break);
  if (!v.at) return; // nothing was read yet
  showFigures(v);
  showRows(v);
}

function figure(title, value, ...more) {
  return make("div", {}, make("dt", {}, title), make("dd", {}, value, ...more));
}

function showFigures(v) {
  const all = [
    figure("Locks", count(v.locks)),
    figure("Waiting", count(v.waiting), make("small", { className: "quiet" }, v.contended ? ` on ${plural(v.contended, "lock")}` : "")),
  ];
  if (v.own) {
    const lost = figure("Lost by this process", count(v.own.lost));
    if (v.own.lost > 0) lost.lastChild.className = "bad";
    if (v.own.broken > 0) lost.lastChild.append(make("small", { className: "quiet" }, ` ${count(v.own.broken)} broken`));
    all.push(lost, figure("Renewed late", count(v.own.extended_late)));
    if (v.own.deadlocks > 0) all.push(figure("Deadlocks", make("span", { className: "bad" }, count(v.own.deadlocks))));
  }
  if (v.possible_deadlocks) {
    const [key] = v.possible_deadlocks;
    all.push(figure("Possible deadlock", make("span", { className: "bad" }, plural(v.possible_deadlocks.length, "lock")), " ",
      keyButton(key, () => choose(key))));
  }
  if (v.longest?.held_seconds >= 10) {
    all.push(figure("Longest hold with waiters", heldFor(v.longest), " ", keyButton(v.longest.key, () => choose(v.longest.key))));
  }
  const focused = [...$("figures").querySelectorAll("button")].indexOf(document.activeElement);
  $("figures").replaceChildren(...all);
  $("figures").querySelectorAll("button")[focused]?.focus();
}

// ---- The table

const head = document.querySelector("thead tr"), body = document.querySelector("tbody");
const rows = new Map(); // by key

for (const c of columns) {
  const th = make("th", { scope: "col", className: c.style ?? "" }, c.sort
    ? make("button", { type: "button", onclick: () => { want({ sort: c.sort }); showSort(); } }, c.title) : c.title);
  c.th = th;
  head.append(th);
}
function showSort() {
  for (const c of columns) {
    if (c.sort === wish.sort) c.th.setAttribute("aria-sort", c.ascending ? "ascending" : "descending");
    else c.th.removeAttribute("aria-sort");
  }
}
showSort();

function newRow(key) {
  const cells = columns.slice(1).map((c) => make("td", { className: c.style }));
  const button = keyButton(key, () => choose(key === wish.key ? "" : key));
  const under = make("small");
  const tr = make("tr", {}, make("th", { scope: "row" }, button, under), ...cells);
  return { tr, button, under, cells, bar: make("span", { className: "bar" }), waiting: make("span") };
}

function fill(row, lock, most) {
  const [holder, mode, held, lease, waiting] = row.cells;
  const [first, ...others] = lock.holders;
  const who = first ? name(first) : "nobody";
  const more = others.length ? ` and ${others.length}${lock.holders.length >= 100 ? "+" : ""} more` : "";
  const where = first && !more ? place(first) : "";
  const mark = () => (lock.possible_deadlock ? make("span", { className: "mark" }, "deadlock?") : "");
  holder.replaceChildren(mark(), who, make("span", { className: "quiet" }, `${more}  ${where}`));
  holder.title = `${who}${more} ${where}`;
  const how = !first ? (lock.min_hold_id ? "minimum hold" : "grace period") : lock.paused_seconds ? "restart guard" : lock.leader ? "leader" : lock.limit ? `${permitsHeld(lock)}/${count(lock.limit)} permits` : lock.mode;
  row.under.replaceChildren(mark(), [how === "exclusive" ? "" : how, `${who}${more}`, where].filter(Boolean).join(" · "));
  mode.textContent = mode.title = how;
  mode.classList.toggle("quiet", how === "exclusive"); // so that others stand out
  held.textContent = first ? heldFor(lock) : "";
  const slow = lock.waiting > 0 && lock.held_seconds >= 60 && !lock.leader;
  held.classList.toggle("warn", slow);
  held.title = [slow && "Held for over a minute, and others are waiting.", lock.held_at_least && sinceFirstSeen].filter(Boolean).join(" ");
  lease.textContent = span(first ? Math.min(...lock.holders.map((h) => h.left_seconds ?? Infinity)) : lock.free_in_seconds);
  row.waiting.textContent = count(lock.waiting);
  row.bar.style.width = `${lock.waiting ? Math.max(2, 56 * lock.waiting / most) : 0}px`;
  if (!waiting.firstChild) waiting.append(row.bar, row.waiting);
  row.tr.className = lock.key === wish.key ? "on" : "";
  row.button.setAttribute("aria-pressed", lock.key === wish.key);
}

function showRows(v) {
  const locks = v.rows ?? [], most = Math.max(1, ...locks.map((l) => l.waiting));
  // Under somebody's hand rows stay where they are.
  if (matchMedia("(hover: hover)").matches && body.matches(":hover")) {
    const order = new Map([...rows.keys()].map((key, i) => [key, i]));
    locks.sort((a, b) => (order.get(a.key) ?? Infinity) - (order.get(b.key) ?? Infinity) || 0);
  }
  const focused = document.activeElement, old = new Map(rows);
  rows.clear();
  let next = body.firstChild;
  for (const lock of locks) {
    const row = old.get(lock.key) ?? newRow(lock.key);
    old.delete(lock.key);
    rows.set(lock.key, row);
    fill(row, lock, most);
    if (row.tr === next) next = next.nextSibling;
    else body.insertBefore(row.tr, next);
  }
  for (const row of old.values()) row.tr.remove();
  if (focused !== document.activeElement && focused.isConnected) focused.focus({ preventScroll: true });

  const found = wish.search ? `${count(v.found)} found` : "";
  if ($("found").textContent !== found) $("found").textContent = found;
  $("none").hidden = locks.length > 0;
  $("none").textContent = wish.search ? "No lock matches." : "No lock is held.";
  $("more").hidden = v.found <= locks.length || wish.rows >= 1000;
  $("more").textContent = `Show more (${count(v.found)} in all)`;
  $("json").href = `locks.json?${new URLSearchParams({ search: wish.search, sort: wish.sort })}`;
}

$("more").onclick = () => want({ rows: Math.min(1000, wish.rows + 300) });
let typing;
$("search").value = wish.search;
$("search").oninput = () => {
  clearTimeout(typing);
  typing = setTimeout(() => want({ search: $("search").value.trim(), rows: 100 }), 200);
};
$("filter").onsubmit = (e) => e.preventDefault();

// ---- The key that was chosen

function choose(key) {
  const from = rows.get(wish.key)?.button;
  for (const [k, row] of rows) {
    row.tr.className = k === key ? "on" : "";
    row.button.setAttribute("aria-pressed", k === key);
  }
  keyQuery = key && `${new URLSearchParams({ [key.startsWith('"') ? "key_display" : "key"]: key })}`;
  want({ key });
  $("chosen").hidden = !key;
  if (!key) return from?.focus();
  $("chosen").replaceChildren(make("h2", { id: "chosen-key" }, key));
  if (!matchMedia("(min-width: 1000px)").matches) $("chosen").scrollIntoView({ block: "nearest" });
}

function facts(p) {
  const all = [place(p), p.weight > 1 ? `${p.weight} permits` : "", p.token ? `token ${p.token}` : "", `id ${p.id}`,
    ...Object.entries(p.note ?? {}).map(([k, v]) => `${k}=${v}`)];
  return make("span", { className: "facts" }, all.filter(Boolean).join(" · "));
}

// summary returns a sentence about how a key is held.
function summary(lock) {
  if (lock.free) return "Nobody holds it.";
  if (lock.min_hold_id) return `Released, but a minimum hold keeps it taken for another ${span(lock.free_in_seconds)}.`;
  if (lock.free_in_seconds) return `Broken. The former holder has a grace period of another ${span(lock.free_in_seconds)} to finish.`;
  if (lock.paused_seconds) return `Redis may have forgotten locks, so the restart guard holds new ones back for another ${span(lock.paused_seconds)}.`;
  const time = lock.held_seconds === undefined ? "" : `for ${lock.held_at_least ? "at least " : ""}${span(lock.held_seconds)}`;
  const oldest = !time ? "" : lock.holders.length > 1 ? `, the oldest ${time}` : `, ${time}`;
  if (lock.limit) return `${permitsHeld(lock)} of ${plural(lock.limit, "permit")} held${oldest}.`;
  if (lock.mode === "shared") return `Held by readers${oldest}.`;
  return `${lock.leader ? "Held by a leader" : "Held exclusively"}${time && ` ${time}`}.`;
}

function showChosen(lock, canBreak) {
  const box = $("chosen");
  if (!lock) return;
  wish.key = lock.key;
  box.hidden = false;
  const at = Date.parse(lock.at), scroll = box.querySelector(".line")?.scrollTop ?? 0;
  const focus = box.contains(document.activeElement) ? document.activeElement.dataset.name : undefined;
  const parts = [make("header", {}, make("h2", { id: "chosen-key" }, lock.key), make("button", { type: "button", onclick: () => choose("") }, "Close"))];
  parts[0].lastChild.dataset.name = "close";
  if (lock.failure) {
    parts.push(make("p", { className: "warn" }, lock.failure));
  } else {
    parts.push(make("p", { title: lock.held_at_least ? sinceFirstSeen : "" }, summary(lock)));
    if (lock.possible_deadlock) parts.push(make("p", { className: "bad" }, "Possible deadlock: see who waits for whom, below."));
    if (canBreak && lock.min_hold_id) {
      const end = () => askToBreak(lock.key, lock.min_hold_id, `${lock.key}, in a minimum hold.`, "The minimum hold ends now.");
      parts.push(make("button", { type: "button", className: "grave", onclick: end }, "End the minimum hold…"));
      parts.at(-1).dataset.name = lock.min_hold_id;
    }
    parts.push(make("ol", { ariaLabel: "Holders" }, ...lock.holders.map((p) => {
      const li = make("li", {}, make("div", { className: "who" }, make("b", {}, name(p)),
        make("span", { className: "for" }, p.left_seconds === undefined ? "never expires" : `${span(p.left_seconds)} left`)), facts(p));
      if (canBreak && !p.foreign) { // Break cannot tell a foreign holder from its successor
        const what = `${lock.key}, held by ${name(p)}${place(p) ? ` (${place(p)})` : ""}.`;
        const effect = "The holder is notified, but may keep working for a moment.";
        const button = make("button", { type: "button", className: "grave", onclick: () => askToBreak(lock.key, p.id, what, effect) }, "Break…");
        button.dataset.name = p.id;
        li.append(make("div", {}, button));
      }
      return li;
    })));
    const line = lock.queue ?? [];
    const named = lock.waiting > line.length ? `; these are the first ${line.length}` : "";
    parts.push(make("h3", {}, lock.waiting ? `${count(lock.waiting)} waiting${named}` : "Nobody is waiting."));
    parts.push(make("ol", { className: "line", ariaLabel: "Line", tabIndex: line.length > 8 ? 0 : -1 }, ...line.map((p, i) => {
      const mode = p.mode === "shared" ? "reader, " : p.mode === "exclusive" && lock.mode === "shared" ? "writer, " : "";
      return make("li", { className: "who" }, make("span", { className: "place" }, `${i + 1}`), make("b", {}, name(p)),
        make("span", { className: "facts", title: `id ${p.id}` }, [place(p), p.weight > 1 ? `${p.weight} permits` : ""].filter(Boolean).join(" · ")),
        make("span", { className: "for" }, `${mode}${span((at - Date.parse(p.since)) / 1000)}`));
    })));
    if (lock.chain) parts.push(...chainOf(lock));
  }
  box.replaceChildren(...parts);
  const list = box.querySelector(".line");
  if (list) list.scrollTop = scroll;
  if (focus) [...box.querySelectorAll("button")].find((b) => b.dataset.name === focus)?.focus();
}

document.addEventListener("keydown", (e) => {
  if ($("breaking").open) return;
  if (e.key === "Escape" && wish.key) choose("");
  if (e.key === "/" && document.activeElement.tagName !== "INPUT") {
    e.preventDefault();
    $("search").focus();
  }
});

// chainOf tells who keeps whom waiting: the holder of the chosen key, who holds what it waits for, and so on.
function chainOf(lock) {
  const links = lock.chain.map((l) => {
    const li = make("li", {}, make("b", {}, name(l.holder)), make("span", { className: "facts" }, ` ${place(l.holder)} `),
      "holds ", make("code", {}, l.key));
    if (!l.wants) {
      li.append(" and is not known to wait for any other lock");
      return li;
    }
    const to = make("button", { type: "button", onclick: () => { choose(l.wants); $("chosen").focus(); } }, l.wants);
    to.dataset.name = `wants ${l.wants}`;
    li.append(" and has waited ", span(l.wait_seconds), " for ", to, l.others ? `, and for ${count(l.others)} more` : "");
    return li;
  });
  if (lock.circle) links.push(make("li", { className: "warn" }, `A cycle: this leads back to ${lock.chain.at(-1).wants}.`));
  return [
    make("h3", {}, "Who waits for whom"),
    make("ol", { className: "chain", ariaLabel: "Who waits for whom" }, ...links),
    make("p", { className: "facts" }, "Waits are matched by process. A process may work under one lock while another goroutine waits, so a cycle does not prove a deadlock."),
  ];
}

function showMishaps(mishaps) {
  $("mishaps").hidden = mishaps.length === 0;
  $("mishaps").querySelector("ol").replaceChildren(...mishaps.map((l) => make("li", {},
    make("div", { className: "who" }, make("code", {}, l.key), make("span", { className: "for quiet" }, clock(l.at))),
    make("div", { className: "facts" }, `${l.reason}${l.held_seconds ? `, after ${span(l.held_seconds)}` : ""} · id ${l.id}`))));
}

// ---- Taking a lock away, where the server allows it

// requestBreak returns "" if the server has confirmed the break, and otherwise what went wrong. A login in front of the
// page may answer in its place, with any status.
async function requestBreak(order) {
  const url = new URL("break", location.origin + location.pathname).href; // fetch refuses a URL with a password
  const advice = "Reload the page: you may have to sign in again.";
  try {
    const answer = await fetch(url, { method: "POST", headers: { "Content-Type": "application/json" }, body: JSON.stringify(order) });
    if (answer.status === 204 && answer.url === url) return "";
    const explained = !answer.ok && !answer.redirected && answer.headers.get("Content-Type")?.startsWith("text/plain");
    const status = answer.redirected ? "redirected" : `status ${answer.status}`;
    return (explained && (await answer.text()).trim()) || `The break was not confirmed (${status}). ${advice}`;
  } catch (error) {
    return `no answer: ${error.message}. ${advice}`;
  }
}

function askToBreak(key, holder, what, effect) {
  const dialog = $("breaking"), form = dialog.querySelector("form");
  $("breaking-what").textContent = what;
  $("breaking-effect").textContent = effect;
  $("breaking-failure").textContent = "";
  form.reason.value = "";
  form.onsubmit = async function submit(e) {
    e.preventDefault();
    const failure = await requestBreak({ key_display: key, holder, reason: form.reason.value, token: form.token.value });
    if (form.onsubmit !== submit) return; // the dialog was cancelled meanwhile, and now asks about another break
    if (failure) $("breaking-failure").textContent = failure;
    else dialog.close();
  };
  dialog.showModal();
}
$("keep").onclick = () => $("breaking").close();

connect();
