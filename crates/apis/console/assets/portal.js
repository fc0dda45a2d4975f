// The portal of recipients: opens a profile or an activation link, and shows the page that the address names.

import { button, filePicker, input, show, whileBusy } from "./dialog.js";
import { errorNotice, fill, h, heading, link, muted, notice, parseRoute, row, saveFile } from "./dom.js";
import { time } from "./format.js";
import { activate, call, isActivating, readProfile, useProfile } from "./portal-api.js";
import { homePage, tablePage } from "./portal-pages.js";

const FILE = "config.share";
const app = document.getElementById("app");
const [content, issued, problem] = [h("div.stack"), h("div", { hidden: true }), h("div", { hidden: true })];
let account;

const attempt = (element, work) => whileBusy(element, work).catch((error) => (fill(problem, errorNotice(error)).hidden = false));

async function render() {
  if (!account) return;
  try {
    const { segments, query } = parseRoute();
    fill(content, segments[0] ? await tablePage(account, segments, query) : homePage(account, query, { rotate, endOverlap }));
  } catch (error) {
    fill(content, heading("Page not found", { crumbs: link("All tables", []) }), errorNotice(error));
  }
  content.querySelector("h1").focus();
}

async function open(profile, file) {
  useProfile(profile);
  account = { ...await call("portal/api/account"), file };
  const provider = account.provider ?? location.hostname;
  document.title = `Data from ${provider}`;
  const who = row(muted(account.recipient), button("Sign out", () => location.assign("portal"), { style: "small" }));
  fill(app, h("header.top", null, h("div", null, h("strong", null, `Data from ${provider}`), who)), h("main.stack.portal", null, issued, content));
  await render();
}

/** A new secret can be saved again for as long as the page is open, in case the browser blocked the download. */
function saveProfile(profile) {
  const save = () => saveFile(FILE, `${JSON.stringify(profile, null, 2)}\n`);
  const text = h("span", null, `Your browser has saved ${FILE}. Keep it secret; it also opens this page again.`);
  fill(issued, notice("good", h("div.row.toolbar", null, text, button("Save again", save, { style: "small" })))).hidden = false;
  save();
  history.replaceState(null, "", `portal${location.hash}`);
}

async function endOverlap() {
  await call("portal/api/end-overlap", {});
  account.previousExpiresAt = null;
  await render();
}

/** The old token ends only once the new one has arrived, so that it can repeat a rotation whose response was lost. */
async function rotate(endsOldNow) {
  const profile = await call("portal/api/rotate", {});
  saveProfile(profile);
  useProfile(profile);
  const failed = (error) => show("The old token may still work", [errorNotice(error), h("p", null, "Your new profile is saved. Click “End the previous token” to try again.")]);
  if (endsOldNow) await call("portal/api/end-overlap", {}).catch(failed);
  await open(profile, FILE);
}

function signIn() {
  // The code for a pasted token names the profile that was chosen before it.
  let fileName = FILE;
  const read = (file) => readProfile(file).catch((error) => {
    if (error.code === "OwnProvider") fileName = file.name;
    throw error;
  });
  const onsubmit = (event) => {
    event.preventDefault();
    attempt(event.target, () => open({ bearerToken: new FormData(event.target).get("token").trim() }, fileName));
  };
  fill(app, h("main.sign-in.roomy", null, h("div.card.stack", null,
    heading("Shared data", { subtitle: "Open your profile to see your tables, and how to read them." }),
    filePicker("Drop your .share file here", (file) => attempt(app, async () => open(await read(file), file.name))),
    h("form.stack.tight", { onsubmit }, input("Token", "token", { type: "password", required: true, hint: "If you have no profile." }), row(h("button", null, "Open"))),
    problem)));
}

function offerDownload(form) {
  form.after(issued, problem);
  form.addEventListener("submit", (event) => {
    event.preventDefault();
    problem.hidden = true;
    attempt(event.submitter, async () => {
      const profile = await activate();
      saveProfile(profile);
      await open(profile, FILE);
    });
  });
}

const [activation, refusal] = [app.querySelector("form"), location.pathname.endsWith("/activate") && app.querySelector(".card")];
if (activation) {
  app.querySelector("time").replaceWith(time(app.querySelector("time").textContent));
  offerDownload(activation);
} else if (!refusal) {
  signIn();
} else if (isActivating()) {
  const again = h("form.stack", null, h("button.primary", { type: "submit" }, `Download ${FILE}`));
  fill(refusal, h("h1", null, "Your download did not finish"), h("p", null, "This tab can repeat it for an hour."), again);
  offerDownload(again);
}
addEventListener("hashchange", render);
