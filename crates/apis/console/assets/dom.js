// Builds elements. Strings always become text nodes: nothing here parses markup.

const SVG = "http://www.w3.org/2000/svg";
let lastId = 0;

export const newId = () => `id-${++lastId}`;

const present = (children) => children.flat(Infinity).filter((child) => child != null && child !== false && child !== "");

function build(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes ?? {})) {
    if (name.startsWith("on")) element.addEventListener(name.slice(2), value);
    else if (value != null && value !== false) element.setAttribute(name, value === true ? "" : value);
  }
  return fill(element, children);
}

/** `h("p.note", { title }, "text")`. Children that are null, false or empty are left out. */
export function h(selector, attributes, ...children) {
  const [tag, ...classes] = selector.split(".");
  const element = document.createElement(tag);
  element.classList.add(...classes.filter(Boolean));
  return build(element, attributes, children);
}

export const svg = (tag, attributes, ...children) => build(document.createElementNS(SVG, tag), attributes, children);

export function fill(element, ...children) {
  element.replaceChildren(...present(children));
  return element;
}

/** The address of a page: `route(["shares", name], { tab: "tokens" })`. */
export function route(segments, query = {}) {
  const parameters = new URLSearchParams(Object.entries(query).filter(([, value]) => value)).toString();
  return `#/${segments.map(encodeURIComponent).join("/")}${parameters && `?${parameters}`}`;
}

export function parseRoute() {
  const [address, search] = location.hash.slice(2).split("?");
  return { segments: address.split("/").map(decodeURIComponent), query: Object.fromEntries(new URLSearchParams(search)) };
}

/** Shows a page, also if it is the current one. */
export function go(address = location.hash) {
  if (address === location.hash) dispatchEvent(new Event("refresh"));
  else location.hash = address;
}

let mayOpen = () => true;

/** A link to a page for which `test(...segments)` is false becomes text, and such a button is left out. */
export const restrictLinks = (test) => (mayOpen = test);

export const link = (text, segments, query) => (mayOpen(...segments) ? h("a", { href: route(segments, query) }, text) : h("span", null, text));
export const linkButton = (text, segments, query, style = "") => mayOpen(...segments) && h(`a.button.${style}`, { href: route(segments, query) }, text);
export const bullets = (lines) => h("ul.bullets", null, lines.map((line) => h("li", null, line)));
export const muted = (...text) => h("span.muted", null, text);
export const badge = (text, tone = "") => h(`span.badge.${tone}`, null, text);
export const notice = (tone, ...content) => h(`div.notice.${tone}`, null, content);
export const row = (...content) => h("div.row", null, content);
export const actions = (...content) => h("div.row.end", null, content);
export const stack = (...content) => h("div.stack", null, content);
export const joined = (items) => items.flatMap((item, n) => (n ? [", ", item] : [item]));

export function errorNotice(error) {
  // A message may begin with a name, so its case stays.
  return h("div.notice.bad", { role: "alert" }, h("strong", null, "Error: ", error.message), error.remedy && h("p", null, `Fix: ${error.remedy}`));
}

export function heading(title, { subtitle, crumbs, buttons } = {}) {
  return h("div.heading", null,
    h("div", null,
      crumbs && h("nav.crumbs", { "aria-label": "Breadcrumbs" }, crumbs),
      h("h1", { tabindex: -1 }, title),
      subtitle && h("p.muted", null, subtitle)),
    buttons && row(buttons));
}

export function card(title, content, ...buttons) {
  return h("section.card.stack", null, title && h("div.heading", null, h("h2", null, title), row(buttons)), content);
}

export const empty = (title, text, ...buttons) => h("div.empty", null, h("strong", null, title), h("p.muted", null, text), row(buttons));

/** `items` are `[label, value]`; those without a value are left out. */
export function facts(items) {
  const known = items.filter(([, value]) => present([value]).length);
  return h("dl.facts", null, known.map(([label, value]) => [h("dt", null, label), h("dd", null, value)]));
}

/** `items` are `[label, value, note]`. */
export function stats(items) {
  const stat = ([label, value, note]) => h("div.card.stat", null, h("dt", null, label), h("dd", null, value, note && h("small", null, note)));
  return h("dl.stats", null, items.map(stat));
}

export function meter(label, fraction, tone = "") {
  const percent = Math.round(100 * Math.min(1, Math.max(0, fraction || 0)));
  const bar = h("div");
  bar.style.width = `${percent}%`;
  return h(`div.meter.${tone}`, { role: "meter", "aria-label": label, "aria-valuenow": percent, "aria-valuemin": 0, "aria-valuemax": 100 }, bar);
}

/** Links to the parts of a page, and the current part. `offered` maps a title to a function that renders it, or to false. */
export function tabs(offered, segments, query) {
  const parts = Object.fromEntries(Object.entries(offered).filter(([, render]) => render));
  const current = Object.hasOwn(parts, query.tab) ? query.tab : Object.keys(parts)[0];
  const tab = (title) => h("a", { href: route(segments, { ...query, tab: title }), "aria-current": title === current && "page" }, title);
  return [h("nav.tabs", { "aria-label": "Sections" }, Object.keys(parts).map(tab)), later(parts[current])];
}

/** A placeholder that is replaced by what `render` resolves to, or by its error. */
export function later(render) {
  const box = h("div.stack", { "aria-busy": "true" }, h("p.muted", null, "Loading…"));
  Promise.resolve().then(render).catch(errorNotice).then((content) => fill(box, content).removeAttribute("aria-busy"));
  return box;
}

/** A box whose `update()` renders it again after a pause. A newer update cancels the one in progress. */
export function live(render) {
  const box = h("div.stack.live");
  let current;
  return Object.assign(box, {
    update() {
      current?.abort();
      const { signal } = (current = new AbortController());
      box.setAttribute("aria-busy", "true");
      setTimeout(async () => {
        const content = signal.aborted || await render(signal).catch(errorNotice);
        if (!signal.aborted) fill(box, content).removeAttribute("aria-busy");
      }, 300);
    },
  });
}

export function toast(text) {
  const message = h("p", null, text);
  document.getElementById("toasts").replaceChildren(message);
  setTimeout(() => message.remove(), 5000);
}

export function saveFile(name, text) {
  const href = URL.createObjectURL(new Blob([text], { type: "application/octet-stream" }));
  h("a", { href, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(href), 60_000);
}
