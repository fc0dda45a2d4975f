// Runs node-oidc-provider on loopback, and prints its issuer. Usage: node oidc_provider.mjs NPM_PREFIX CLIENT_ID…
// A client's secret is its ID with "-secret". The scope "sharing" gives a JWT for the audience "lakeport"; "other" for another.
import { generateKeyPairSync } from "node:crypto";
import { createServer } from "node:http";
import { pathToFileURL } from "node:url";

const [prefix, ...clients] = process.argv.slice(2);
const { default: Provider } = await import(pathToFileURL(`${prefix}/node_modules/oidc-provider/lib/index.js`));
const key = generateKeyPairSync("rsa", { modulusLength: 2048 }).privateKey.export({ format: "jwk" });
const server = createServer();

server.listen(0, "127.0.0.1", () => {
  const issuer = `http://127.0.0.1:${server.address().port}`;
  const provider = new Provider(issuer, {
    jwks: { keys: [key] },
    clients: clients.map((id) => ({
      client_id: id,
      client_secret: `${id}-secret`,
      grant_types: ["client_credentials"],
      redirect_uris: [],
      response_types: [],
    })),
    ttl: { ClientCredentials: 3600 },
    extraTokenClaims: (_, token) => ({ groups: ["staff", `${token.clientId}-team`] }),
    features: {
      devInteractions: { enabled: false },
      clientCredentials: { enabled: true },
      resourceIndicators: {
        defaultResource: () => "urn:example:api",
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
