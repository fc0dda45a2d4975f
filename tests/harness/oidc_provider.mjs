// Runs node-oidc-provider on loopback, and prints its issuer. Usage: node oidc_provider.mjs NPM_PREFIX CLIENT_ID…
// A client's secret is its ID with "-secret". The scope "sharing" gives a JWT for the audience "lakeport"; "other" for another.
// CLIENT_ID=REDIRECT_URI is a client for browsers, which sign in with any name and password. The client "public" has no secret.
import { createPrivateKey, generateKeyPairSync } from "node:crypto";
import { createServer } from "node:http";
import { pathToFileURL } from "node:url";

const [prefix, ...clients] = process.argv.slice(2);
const { default: Provider } = await import(pathToFileURL(`${prefix}/node_modules/oidc-provider/lib/index.js`));
// Through PEM, because Node.js can deadlock when it exports a newly generated key object as a JWK.
const { privateKey } = generateKeyPairSync("rsa", { modulusLength: 2048, privateKeyEncoding: { type: "pkcs8", format: "pem" } });
const key = createPrivateKey(privateKey).export({ format: "jwk" });
const server = createServer();

function client(word) {
  const [id, redirect] = word.split("=");
  const secret = id === "public" ? { token_endpoint_auth_method: "none" } : { client_secret: `${id}-secret` };
  const grant = redirect ? { redirect_uris: [redirect] } : { grant_types: ["client_credentials"], redirect_uris: [], response_types: [] };
  return { client_id: id, ...secret, ...grant };
}

server.listen(0, "127.0.0.1", () => {
  const issuer = `http://127.0.0.1:${server.address().port}`;
  const provider = new Provider(issuer, {
    jwks: { keys: [key] },
    clients: clients.map(client),
    findAccount: (_, id) => ({ accountId: id, claims: () => ({ sub: id }) }),
    ttl: { ClientCredentials: 3600 },
    extraTokenClaims: (_, token) => ({ groups: ["staff", `${token.clientId}-team`] }),
    features: {
      devInteractions: { enabled: true },
      clientCredentials: { enabled: true },
      resourceIndicators: {
        defaultResource: (_, { redirectUris }) => (redirectUris?.length ? undefined : "urn:example:api"),
        getResourceServerInfo: (context) => ({
          scope: "sharing other",
          audience: context.oidc.params.scope === "sharing" ? "lakeport" : "another-service",
          accessTokenFormat: "jwt",
        }),
      },
    },
  });
  server.on("request", provider.callback());
  console.log(`issuer ${issuer}`);
});
