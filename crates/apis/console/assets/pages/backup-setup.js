// Sets up backups. The key stays in the browser: the store gets only the half that encrypts (crates/services/backup/src/key.rs).

import { ApiError, admin } from "../api.js";
import { basisOf, change } from "../changes.js";
import { ask, button, fields, form, input } from "../dialog.js";
import { go, h, muted, notice, row, saveFile } from "../dom.js";

/** What precedes an X25519 private key in PKCS #8. */
const PKCS8 = "302e020100300506032b656e04220420";
const toHex = (bytes) => [...new Uint8Array(bytes)].map((byte) => byte.toString(16).padStart(2, "0")).join("");
const fromHex = (text) => Uint8Array.from(text.match(/../g), (pair) => parseInt(pair, 16));
const utf8 = (text) => new TextEncoder().encode(text);

async function recipientOf(file) {
  const text = (await file.slice(0, 1024).text()).trim();
  if (!/^[0-9a-f]{64}$/i.test(text)) throw new ApiError(`the file ${file.name} is not a backup key of 64 hexadecimal digits`, { remedy: "click Generate a key file, and choose that file" });
  const { subtle } = crypto;
  const key = await subtle.importKey("raw", fromHex(text), "HKDF", false, ["deriveBits"]);
  const derive = (info) => subtle.deriveBits({ name: "HKDF", hash: "SHA-256", salt: utf8("lakeport backup key 1"), info: utf8(info) }, key, 256).then(toHex);
  const own = await subtle.importKey("pkcs8", fromHex(PKCS8 + await derive("x25519")), "X25519", false, ["deriveBits"]);
  const basePoint = await subtle.importKey("raw", fromHex("09".padEnd(64, "0")), "X25519", false, []);
  return toHex(await subtle.deriveBits({ name: "X25519", public: basePoint }, own, 256)) + await derive("authenticator");
}

const settingsOf = ({ config, revision }) => ({ ...config, revision });
export const backupBasis = (status) => basisOf(settingsOf(status), async () => settingsOf(await admin("GET", "/backup")));

export async function setUpBackups(old, basis) {
  if (!await crypto.subtle?.generateKey("X25519", false, ["deriveBits"]).catch(() => null)) {
    throw new ApiError("this browser can't process the backup key here", { remedy: "open the console over HTTPS in a current browser, or run lakeport admin backup configure" });
  }
  const ofS3 = h("fieldset.stack", { hidden: !old?.endpoint, disabled: !old?.endpoint },
    fields(input("Endpoint", "endpoint", { required: true, type: "url", value: old?.endpoint }), input("Region", "region", { value: old?.region, placeholder: "us-east-1" })),
    fields(input("Access key", "accessKey", { required: true }),
      input("Secret key", "secretKey", { required: true, type: "password", autocomplete: "new-password", hint: old?.endpoint && "The store never shows it, so enter both again." })));
  const oninput = ({ target }) => (ofS3.hidden = ofS3.disabled = !target.value.startsWith("s3://"));
  form("Set up backups", [
    input("Location", "location", { required: true, value: old?.location, oninput, hint: "A folder that all nodes share, or s3://BUCKET/PREFIX in another store." }),
    ofS3,
    fields(input("Every", "every", { required: true, value: old ? old.every ?? "off" : "1h" }), input("Backups to keep", "keep", { required: true, type: "number", min: 1, value: old?.keep ?? 24 })),
    // Choosing the file proves that it was saved.
    input("Key file", "key", { required: true, type: "file", hint: `${old ? `The current key has the ID ${old.keyId}. ` : ""}Keep it outside the store: no backup can be restored without it. It is not uploaded.` }),
    row(button("Generate a key file", () => saveFile("backup.key", `${toHex(crypto.getRandomValues(new Uint8Array(32)))}\n`)), old && muted("Earlier backups still need their own key.")),
  ], "Save", async (data) => {
    const { key, location, every, keep, ...s3 } = Object.fromEntries([...data].filter(([, value]) => value));
    const spec = { location, every, keep: Number(keep), recipient: await recipientOf(key), ...s3 };
    await change("PUT", "/backup", spec, basis).catch(async (error) => {
      if (error.code !== "BackupKeyDiffers") throw error;
      await ask("Change the backup key?", [
        notice("warn", `${error.message[0].toUpperCase()}${error.message.slice(1)}.`),
        h("p", null, `Only ${key.name} can restore the backups that are made from now on. Earlier backups stay until you delete them, and need their own key, so keep both files.`),
      ], "Change the key", { isDangerous: true });
      await change("PUT", "/backup", { ...spec, replaceKey: true }, basis);
    });
    go();
  });
}
