// This script adds auto-refresh, copy buttons, bulk selection, countdowns and keyboard shortcuts. Every page also works
// without it.
const one = (selector, root = document) => root.querySelector(selector);
const all = (selector, root = document) => [...root.querySelectorAll(selector)];
const root = document.documentElement;
root.classList.add("script");

// The notice that explains why the user was sent back to a list must not return with each refresh.
if (location.search.startsWith("?back=")) history.replaceState(null, "", location.pathname);

// Relative times advance from the moment the page loaded, so they are correct even if this device's clock is wrong.
let arrived = Date.now();
let asked = arrived;

// busy reports whether replacing the page would interrupt the user.
function busy() {
  return Boolean(one("main :checked, dialog[open], input:focus:not([type=checkbox])")) || !getSelection().isCollapsed;
}

// identify describes a link or control in terms that survive a refresh, unlike its position or a row's revision.
function identify(element) {
  const row = element.closest(".row");
  const owner = row ? one(".open", row)?.href : one("h2", element.closest("form, section") ?? element)?.textContent;
  const value = element.matches("button") && element.value;
  return JSON.stringify([owner, element.tagName, element.href ?? element.textContent, element.name, value]);
}

async function refresh() {
  asked = Date.now();
  let page;
  try {
    const response = await fetch(location.href, { signal: AbortSignal.timeout(9000) });
    if (response.ok) page = new DOMParser().parseFromString(await response.text(), "text/html");
  } catch {
    // The notice below reports the failure.
  }
  // A response that is not a console page, such as a proxy's sign-in page, also counts as a failure.
  const next = page && one("main#console", page);
  root.classList.toggle("offline", !next);
  one("#offline").hidden = Boolean(next);
  if (!next) document.title = "Offline · claimonce";
  if (!next || busy()) return;

  const known = new Set(all("main .open").map((link) => link.href));
  const focused = one("main :focus") && identify(document.activeElement);
  one("main").replaceWith(next);
  arrived = Date.now();
  document.title = page.title;
  if (all("[data-urgent] .open").some((link) => !known.has(link.href))) root.classList.add("news");
  if (!one("[data-urgent]")) root.classList.remove("news");
  // If the element is gone, never focus its neighbor, on which the next key press would act.
  const same = focused && all("main :is(a, button, input)").find((element) => identify(element) === focused);
  if (focused) (same ?? next).focus({ preventScroll: true });
}

function tick() {
  const passed = Math.floor((Date.now() - arrived) / 1000);
  for (const element of all("[data-age]")) {
    const age = Number(element.dataset.age) + passed;
    element.textContent = age < 60 ? `${age} s ago` : `${Math.floor(age / 60)} min ago`;
  }
  for (const element of all("[data-left]")) {
    const left = Math.max(0, element.dataset.left - passed);
    element.textContent = left < 60 ? `${left} s` : `${Math.floor(left / 60)} min`;
  }
  if (!one("[data-live]")) return;
  one("#paused").hidden = !busy();
  if (!document.hidden && !busy() && Date.now() - asked >= 10000) refresh();
}
setInterval(tick, 1000);
tick();

async function copy(button) {
  const code = one("code", button.parentElement);
  try {
    await navigator.clipboard.writeText(code.textContent);
    button.textContent = "Copied";
  } catch {
    getSelection().selectAllChildren(code); // The Clipboard API is unavailable on pages served without TLS.
    button.textContent = "Selected";
  }
  setTimeout(() => (button.textContent = "Copy"), 2000);
}

document.addEventListener("click", ({ target }) => {
  root.classList.remove("news");
  if (target.matches("[data-copy]")) copy(target);
  if (target.matches("[data-help]")) one("dialog").showModal();
  if (target.matches("[data-select]")) {
    const boxes = all("[type=checkbox]", target.closest(".list"));
    const checked = boxes.some((box) => !box.checked);
    for (const box of boxes) box.checked = checked;
  }
});

// switchTheme avoids loading a page, which would discard what the user has selected or typed.
function switchTheme(form, chosen) {
  root.dataset.theme = chosen.value;
  for (const button of all("[name=theme]", form)) button.setAttribute("aria-pressed", button === chosen);
  const body = new URLSearchParams({ theme: chosen.value });
  fetch(form.action, { method: "POST", body, redirect: "manual", keepalive: true }).catch(() => {});
}

// requireSelection reports whether the form has the rows that it needs. If not, it asks the user to select one.
function requireSelection(form) {
  const boxes = all("[type=checkbox][name=item]", form);
  if (boxes.length === 0 || boxes.some((box) => box.checked)) return true;
  const box = boxes.find((box) => box === document.activeElement) ?? boxes[0];
  box.setCustomValidity("Select at least one row.");
  box.reportValidity();
  return false;
}
document.addEventListener("click", () => all("[name=item]:invalid").forEach((box) => box.setCustomValidity("")), true);

document.addEventListener("submit", (event) => {
  const form = event.target;
  if (form.id === "theme") {
    event.preventDefault();
    switchTheme(form, event.submitter);
  } else if (!requireSelection(form) || one("[aria-busy]", form)) {
    event.preventDefault(); // A second submission would replace the first one's report with an error.
  } else if (form.method === "post") {
    event.submitter?.setAttribute("aria-busy", "true");
  }
});

addEventListener("pageshow", () => {
  if (one("[data-confirm] [aria-busy]")) location.reload(); // Back has restored a preview that was already confirmed.
  all("[aria-busy]").forEach((button) => button.removeAttribute("aria-busy"));
});

// Back cannot return to the response to a POST, so make the history remember the page's own URL.
if (one("main").dataset.url) history.replaceState(null, "", one("main").dataset.url + location.hash);

function move(by) {
  const rows = all(".row").filter((row) => one(".open", row));
  const next = rows[rows.indexOf(one(".row:focus-within")) + by];
  if (next) one(".open", next).focus();
}

// Keyboard shortcuts only navigate and select. None of them submits a decision.
const keys = {
  "/": () => one("[type=search]").focus(),
  "?": () => one("dialog").showModal(),
  j: () => move(1),
  k: () => move(-1),
  x: () => one(".row:focus-within [type=checkbox]")?.click(),
  go: () => location.assign("./"),
  ga: () => location.assign("activity"),
  gd: () => location.assign("deadletters"),
  gh: () => location.assign("decisions"),
};

// Shortcuts can be turned off, because speech input can trigger single-letter shortcuts by accident.
const enabled = one("#keys");
enabled.checked = localStorage.getItem("claimonce-keys") !== "false";
enabled.addEventListener("change", () => localStorage.setItem("claimonce-keys", enabled.checked));

let previous = "";
document.addEventListener("keydown", (event) => {
  const typing = event.target.matches("input:not([type=checkbox])");
  if (typing || !enabled.checked || event.ctrlKey || event.metaKey || event.altKey) return;
  const action = keys[previous + event.key] ?? keys[event.key];
  previous = event.key;
  if (!action) return;
  event.preventDefault();
  action();
});
