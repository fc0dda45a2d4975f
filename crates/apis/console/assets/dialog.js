// Buttons, form fields and modal dialogs.

import { actions, errorNotice, fill, h, newId, toast } from "./dom.js";

/** The user answered a question with no. */
export class Cancelled extends Error {}

/** Runs `work` unless it is still running. The button stays enabled, so that it keeps the focus. */
export async function whileBusy(element, work) {
  if (element.hasAttribute("aria-busy")) return;
  element.setAttribute("aria-busy", "true");
  try {
    await work();
  } catch (error) {
    if (!(error instanceof Cancelled)) throw error;
  } finally {
    element.removeAttribute("aria-busy");
  }
}

/** If `action` fails, a dialog shows the error. `subject` tells the buttons of different rows apart for screen readers. */
export function button(text, action, { style = "", subject } = {}) {
  const onclick = () => whileBusy(element, action).catch((error) => show(`${text} failed`, errorNotice(error)));
  const element = h(`button.${style}`, { type: "button", onclick, "aria-label": subject && `${text} ${subject}` }, text);
  return element;
}

function labelled(label, control, hint, style = "") {
  control.id = newId();
  const help = hint && h("small", { id: newId() }, hint);
  if (help) control.setAttribute("aria-describedby", help.id);
  const parts = [h("label", { for: control.id }, label), control];
  return h(`div.field.${style}`, null, style === "check" ? parts.reverse() : parts, help);
}

export const input = (label, name, { hint, ...attributes } = {}) =>
  labelled(label, h("input", { name, autocomplete: "off", spellcheck: "false", ...attributes }), hint);

export const checkbox = (label, name, { hint, ...attributes } = {}) =>
  labelled(label, h("input", { type: "checkbox", name, ...attributes }), hint, "check");

export const textarea = (label, name, { hint, value, ...attributes } = {}) =>
  labelled(label, h("textarea.code", { name, spellcheck: "false", ...attributes }, value), hint);

/** `options` are values, or `[value, text]`. */
export function select(label, name, options, { hint, value, ...attributes } = {}) {
  const option = ([own, text]) => h("option", { value: own, selected: own === value }, text);
  return labelled(label, h("select", { name, ...attributes }, options.map((one) => option(Array.isArray(one) ? one : [one, one]))), hint);
}

export function checkboxes(legend, name, values, checked = []) {
  const boxes = values.map((value) => checkbox(value, name, { value, checked: checked.includes(value) }));
  return h("fieldset", null, h("legend", null, legend), h("div.choices", null, boxes.length ? boxes : h("small", null, "There are none yet.")));
}

/** An input that suggests values, and takes others too. */
export function suggesting(label, name, values, attributes) {
  const list = h("datalist", { id: newId() }, values.map((value) => h("option", { value })));
  const field = input(label, name, { list: list.id, ...attributes });
  field.append(list);
  return field;
}

/** An area that takes one file, by a drop or from the file dialog. */
export function filePicker(text, onFile) {
  const take = ([file, other]) => (other ? toast("Drop one file at a time.") : file && onFile(file));
  const picker = h("input", { type: "file", hidden: true, onclick: () => (picker.value = ""), onchange: () => take(picker.files) });
  const drag = (event) => {
    event.preventDefault();
    event.currentTarget.classList.toggle("over", event.type === "dragover");
    if (event.type === "drop") take(event.dataTransfer.files);
  };
  return h("div.drop", { ondragover: drag, ondragleave: drag, ondrop: drag }, h("strong", null, text), picker, button("Choose file", () => picker.click()));
}

export const fields = (...content) => h("div.fields", null, content);

function open(title, body, isWide) {
  const id = newId();
  const dialog = h(`dialog.${isWide ? "wide" : ""}`, { "aria-labelledby": id, onclose: () => dialog.remove() }, body(h("h2", { id }, title)));
  document.body.append(dialog);
  dialog.showModal();
  return dialog;
}

/** Shows something until it is closed. */
export function show(title, content, { isWide } = {}) {
  const close = h("button", { type: "button", onclick: () => dialog.close() }, "Close");
  const dialog = open(title, (header) => h("div.stack", null, header, content, h("div.dialog-end", null, actions(close))), isWide);
  return dialog;
}

/** A form that stays open, with the error, until `submit(FormData)` succeeds. `footer` stays in view above its buttons. */
export function form(title, content, verb, submit, { isWide, isDangerous, footer } = {}) {
  const problem = h("div.problem");
  const ok = h(`button.primary.${isDangerous ? "danger" : ""}`, { type: "submit" }, verb);
  const cancel = h("button", { type: "button", onclick: () => dialog.close() }, "Cancel");
  const onsubmit = (event) => {
    event.preventDefault();
    fill(problem);
    const run = async () => {
      await submit(new FormData(event.target));
      dialog.close();
    };
    whileBusy(ok, run).catch((error) => fill(problem, errorNotice(error)));
  };
  const end = h("div.dialog-end.stack.tight", null, footer, problem, actions(cancel, ok));
  const dialog = open(title, (header) => h("form.stack", { onsubmit }, header, content, end), isWide);
  return dialog;
}

export const confirm = (title, text, verb, action, details) => form(title, [h("p", null, text), details], verb, action, { isDangerous: true });

/** A question in the middle of an action. Unless the user agrees, the action ends without an error, and its form stays open. */
export function ask(title, content, verb, options) {
  const waiting = document.querySelectorAll("button[aria-busy]");
  for (const one of waiting) one.removeAttribute("aria-busy");
  return new Promise((resolve, reject) => {
    let isAgreed = false;
    const dialog = form(title, content, verb, () => {
      isAgreed = true;
      for (const one of waiting) one.setAttribute("aria-busy", "true");
    }, options);
    // The second click of a double click on the form below is no answer.
    dialog.addEventListener("click", (event) => event.detail > 1 && event.preventDefault());
    dialog.addEventListener("close", () => (isAgreed ? resolve() : reject(new Cancelled())));
  });
}

/** Text with a button that copies it. Browsers allow that only over TLS and on localhost. */
export function copyable(label, text) {
  const copy = () => navigator.clipboard.writeText(text).then(() => toast(`${label} copied.`));
  const header = h("div.row.toolbar", null, h("strong", null, label), navigator.clipboard && button("Copy", copy, { style: "small", subject: label }));
  return h("div.stack.tight", null, header, h("pre", null, text));
}
