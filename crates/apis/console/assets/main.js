// Signs in, draws the navigation, and shows the page that the address names.

import { json, session } from "./api.js";
import { forgetInventory } from "./catalog.js";
import { button } from "./dialog.js";
import { empty, errorNotice, fill, go, h, heading, link, parseRoute, row, svg } from "./dom.js";
import { accessPage } from "./pages/access.js";
import { activityPage } from "./pages/activity.js";
import { auditPage } from "./pages/audit.js";
import { bucketsPage } from "./pages/buckets.js";
import { clusterPage } from "./pages/cluster.js";
import { importPage } from "./pages/import.js";
import { overviewPage } from "./pages/overview.js";
import { protectionPage } from "./pages/protection.js";
import { recipientsPage } from "./pages/recipients.js";
import { settingsPage } from "./pages/settings.js";
import { sharesPage } from "./pages/shares.js";
import { brand, signInPage } from "./pages/sign-in.js";
import { tablesPage } from "./pages/tables.js";
import { search } from "./search.js";

// A page is a function of the address's further segments and its query.
const PAGES = [
  { name: "", title: "Overview", render: overviewPage, icon: "M4 11l8-7 8 7v9h-5v-6H9v6H4z" },
  { name: "shares", title: "Shares", group: "Sharing", render: sharesPage, icon: "M12 15V4M8 8l4-4 4 4M5 13v7h14v-7" },
  { name: "recipients", title: "Recipients", render: recipientsPage, icon: "M12 4a4 4 0 100 8 4 4 0 000-8M4 20c1-6 15-6 16 0" },
  { name: "activity", title: "Activity", render: activityPage, icon: "M3 12h4l3-7 4 14 3-7h4" },
  { name: "tables", title: "Tables", group: "Data", render: tablesPage, icon: "M4 5h16v14H4zM4 10h16M10 10v9" },
  { name: "import", title: "Import", render: importPage, icon: "M12 4v11M8 11l4 4 4-4M5 20h14" },
  { name: "buckets", title: "Buckets", render: bucketsPage, icon: "M4 7c0-4 16-4 16 0s-16 4-16 0l2 11c1 3 11 3 12 0l2-11" },
  { name: "access", title: "Users and policies", group: "Administration", render: accessPage, icon: "M12 3l8 3v6c0 5-4 8-8 9-4-1-8-4-8-9V6zM9 12l2 2 4-4" },
  { name: "audit", title: "Audit log", render: auditPage, icon: "M6 3h9l4 4v14H6zM9 12h7M9 16h7" },
  { name: "cluster", title: "Cluster", render: clusterPage, icon: "M4 4h16v6H4zM4 14h16v6H4zM8 7h.01M8 17h.01" },
  { name: "protection", title: "Data protection", render: protectionPage, icon: "M9 9h11v11H9zM15 6V4H4v11h2" },
  { name: "settings", title: "Settings", render: settingsPage, icon: "M4 7h16M4 17h16M9 4v6M15 14v6" },
];

const app = document.getElementById("app");
const content = h("main.stack");
let shown = 0;

async function render({ type }) {
  if (!session.user) return;
  const turn = ++shown;
  const [name] = location.hash.slice(2).split(/[/?]/);
  app.querySelector(".menu").ariaExpanded = false;
  const page = PAGES.find((one) => one.name === name);
  if (type !== "refresh") for (const dialog of document.querySelectorAll("dialog")) dialog.close();
  for (const anchor of app.querySelectorAll(".side a")) anchor.ariaCurrent = anchor.hash === `#/${name}` ? "page" : null;
  content.setAttribute("aria-busy", "true");
  let parts;
  try {
    const { segments, query } = parseRoute();
    parts = page
      ? await page.render(segments.slice(1), query)
      : [heading("Page not found"), empty("There is no such page", link("Go to the overview", []))];
  } catch (error) {
    parts = [heading(page?.title ?? "Page not found"), errorNotice(error), row(button("Try again", () => go()))];
  }
  if (turn !== shown) return;
  fill(content, parts).removeAttribute("aria-busy");
  const title = content.querySelector("h1");
  document.title = `${title.textContent} · Lakeport`;
  if (!document.querySelector("dialog")) title.focus({ preventScroll: type === "refresh" });
}

function toggleTheme() {
  const { dataset } = document.documentElement;
  const isDark = dataset.theme ? dataset.theme === "dark" : matchMedia("(prefers-color-scheme: dark)").matches;
  dataset.theme = localStorage.theme = isDark ? "light" : "dark";
}

async function signOut() {
  await json("DELETE", "/session");
  location.assign("/");
}

function shell() {
  const entry = ({ name, title, group, icon }) => [
    group && h("p", null, group),
    h("a", { href: `#/${name}` }, svg("svg", { class: "icon", viewBox: "0 0 24 24", "aria-hidden": "true" }, svg("path", { d: icon })), title),
  ];
  const account = h("div.account.stack.tight", null,
    h("div", null, h("strong", null, session.user), h("br"), h("small", null, `Lakeport ${session.version}`)),
    row(button("Theme", toggleTheme, { style: "small" }), button("Sign out", signOut, { style: "small" })));
  const skip = button("Skip to content", () => content.querySelector("h1")?.focus(), { style: "skip" });
  const menu = button("Menu", () => (menu.ariaExpanded = menu.ariaExpanded !== "true"), { style: "menu" });
  const find = h("button.find", { type: "button", onclick: search, "aria-label": "Search everything", "aria-keyshortcuts": "Control+K" }, "Search");
  return h("div.shell", null, h("header.side", null, h("div", null, skip, brand(), find, menu, h("nav", { "aria-label": "Main" }, PAGES.map(entry)), account)), content);
}

async function start(note) {
  delete session.user;
  forgetInventory();
  for (const dialog of document.querySelectorAll("dialog")) dialog.close();
  try {
    Object.assign(session, await json("GET", "/session"));
  } catch (error) {
    fill(app, h("main.sign-in", null, brand(), heading("The console can't start"), errorNotice(error), button("Try again", () => start())));
    return;
  }
  fill(content);
  fill(app, session.user ? shell() : signInPage(note, start));
  app.querySelector("input")?.focus();
  await render({ type: "start" });
}

if (localStorage.theme) document.documentElement.dataset.theme = localStorage.theme;
addEventListener("hashchange", render);
addEventListener("refresh", render);
addEventListener("session-ended", () => session.user && start("Your session has ended. Sign in again."));
addEventListener("keydown", (event) => {
  if (event.key === "k" && (event.ctrlKey || event.metaKey) && session.user && !document.querySelector("dialog")) {
    event.preventDefault();
    search();
  }
  const filter = content.querySelector(".toolbar:not([hidden]) input[type=search]");
  if (event.key === "/" && filter && !event.target.matches("input, textarea, select") && !document.querySelector("dialog")) {
    event.preventDefault();
    filter.focus();
  }
});
start();
