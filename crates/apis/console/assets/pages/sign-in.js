import { json, query, session } from "../api.js";
import { input, whileBusy } from "../dialog.js";
import { errorNotice, fill, h, notice } from "../dom.js";

export const brand = () => h("div.brand", null, h("img", { src: "/icon.svg", alt: "", width: 30, height: 30 }), "Lakeport");

export function signInPage(note, onSignedIn) {
  const problem = h("div", { hidden: !note }, note && notice("", note));
  const submit = h("button.primary", { type: "submit" }, "Sign in");
  const onsubmit = (event) => {
    event.preventDefault();
    const signIn = async () => {
      await json("POST", "/session", Object.fromEntries(new FormData(event.target)));
      await onSignedIn("The browser did not keep the session cookie. Delete the cookies of this address, and allow new ones.");
    };
    whileBusy(submit, signIn).catch((error) => (fill(problem, errorNotice(error)).hidden = false));
  };
  document.title = "Sign in · Lakeport";
  return h("main.sign-in", null, brand(),
    h("form.card.stack", { onsubmit },
      h("h1", null, "Sign in"),
      problem,
      input("Access key", "accessKey", { required: true, autocomplete: "username" }),
      input("Secret key", "secretKey", { required: true, type: "password", autocomplete: "current-password" }),
      submit,
      session.identityProviders.map((provider) => h("a.button", { href: `/oidc/start?${query({ provider })}` }, `Sign in with ${provider}`))));
}
