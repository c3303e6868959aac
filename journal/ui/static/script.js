// Live updates, inline form errors, the count of selected rows and the login. Everything else works without this script.
const REFRESH_MS = 3000;
// A page that is slow to build is refreshed less often, so that it takes about a tenth of the server's time at most.
const PAUSE_PER_LOAD_TIME = 10;
const TIMEOUT_MS = 30000;
const byId = (id) => document.getElementById(id);
const parse = async (response) => new DOMParser().parseFromString(await response.text(), "text/html");
const tokenInLink = () => new URLSearchParams(location.hash.slice(1)).get("token");
const isPaused = () => sessionStorage.getItem("journal-paused") === "true";
const problemsOf = (page) =>
  JSON.stringify([...page.querySelectorAll(".problem, .remedy")].map((each) => [each.className, { ...each.dataset }]));

function update(region, fresh) {
  const focused = region.contains(document.activeElement) ? document.activeElement : null;
  // A remedy's own form only opens another page.
  const kept = fresh.hidden ? "form[data-edited]" : "form[data-edited], form:not(.remedy)";
  if (region.querySelector(kept)) {
    // Don't refresh a form, even an empty one. The operator may have checked with the provider just before a
    // consumer made a new attempt. With the new position, the form would record that outcome for the wrong attempt.
    region.querySelector(".stale").hidden = region.dataset.position === fresh.dataset.position;
    return;
  }
  const selection = getSelection();
  if (region.isEqualNode(fresh) || (!selection.isCollapsed && selection.containsNode(region, true))) return;
  region.replaceWith(fresh);
  if (!focused) return;
  const again = byId(focused.id) ?? [...fresh.querySelectorAll("a")].find((link) => link.href === focused.href);
  again?.focus({ preventScroll: true });
}

async function refresh() {
  let pause = REFRESH_MS;
  if (!document.hidden && !isPaused()) {
    try {
      const start = performance.now();
      const response = await fetch(location.href, { redirect: "error", signal: AbortSignal.timeout(TIMEOUT_MS) });
      if (!response.ok) throw new Error(response.statusText);
      pause = Math.max(pause, PAUSE_PER_LOAD_TIME * (performance.now() - start));
      const fresh = await parse(response);
      // Any update could move another remedy to the place where the operator is about to click or press Enter.
      const isHeld = document.querySelector(".remedy:hover, .remedy:focus-within") !== null;
      byId("held").hidden = !isHeld || problemsOf(document) === problemsOf(fresh);
      const regions = isHeld ? [] : document.querySelectorAll("[data-live]");
      for (const region of regions) update(region, fresh.getElementById(region.id));
      byId("offline").hidden = true;
    } catch {
      byId("offline").hidden = false;
    }
  }
  setTimeout(refresh, pause);
}

async function submit(event) {
  const form = event.target;
  if (form.method !== "post") return;
  event.preventDefault();
  const button = event.submitter ?? form.querySelector("button");
  const body = new URLSearchParams(new FormData(form, event.submitter));
  let message = "The server did not confirm the request. Reload the page to see the current state.";
  button.disabled = true;
  try {
    const response = await fetch(form.getAttribute("action"), { method: "POST", body });
    if (response.ok) return form.id === "login" ? location.reload() : location.replace(response.url);
    message = (await parse(response)).getElementById("message")?.textContent ?? message;
  } catch {
    // The default message describes a network error.
  }
  form.querySelector(".form-error").textContent = message;
  button.disabled = false;
}

function select({ target }) {
  if (!target.closest(".pick")) return;
  const all = target.form.elements.all;
  const rows = [...target.form.querySelectorAll("td.pick input")];
  if (target === all) for (const row of rows) row.checked = all.checked;
  const count = rows.filter((row) => row.checked).length;
  all.checked = count === rows.length;
  all.indeterminate = count > 0 && !all.checked;
  target.form.querySelector(".selected").textContent = count ? `${count} selected` : "";
}

function logIn() {
  const token = tokenInLink();
  if (!token) return;
  history.replaceState(null, "", location.pathname + location.search);
  if (!byId("login")) return;
  byId("token").value = token;
  byId("login").requestSubmit();
}

addEventListener("submit", submit);
addEventListener("input", (event) => event.target.form?.setAttribute("data-edited", ""));
addEventListener("change", select);
// A new link differs from the open page only in its fragment, so the browser loads nothing. The session may have ended
// with a restart of the server, which only a reload can tell.
addEventListener("hashchange", () => tokenInLink() && location.reload());
logIn();

const toggle = byId("live");
if (toggle && document.querySelector("main [data-live]")) {
  toggle.hidden = false;
  toggle.setAttribute("aria-pressed", !isPaused());
  toggle.addEventListener("click", () => {
    sessionStorage.setItem("journal-paused", !isPaused());
    toggle.setAttribute("aria-pressed", !isPaused());
  });
  setTimeout(refresh, REFRESH_MS);
}
