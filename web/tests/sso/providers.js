// Runs providers of OpenID Connect in this process, at an address that the hosts reach.

import { execFileSync } from "node:child_process";
import { generateKeyPairSync, randomUUID, sign } from "node:crypto";
import { once } from "node:events";
import { mkdtempSync, readFileSync } from "node:fs";
import * as http from "node:http";
import * as https from "node:https";
import { connect } from "node:net";
import { tmpdir } from "node:os";
import { originOf } from "../cluster.js";

export const ADDRESS = await findOwnAddress();
const directory = mkdtempSync(`${tmpdir()}/provider-`);
export const CERTIFICATE_FILE = `${directory}/cert.pem`;
export const KEY_FILE = `${directory}/key.pem`;
/** It has characters that the header `Authorization` must encode. */
export const CLIENT_SECRET = "s3cret+/:%";

const request = `req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=provider -addext subjectAltName=IP:${ADDRESS}`;
const files = ["-addext", "basicConstraints=CA:FALSE", "-out", CERTIFICATE_FILE, "-keyout", KEY_FILE];
execFileSync("openssl", [...request.split(" "), ...files], { stdio: "pipe" });

async function findOwnAddress() {
  const { port, hostname } = new URL(originOf("h1"));
  const socket = connect(port, hostname);
  await once(socket, "connect");

  const address = socket.localAddress;
  socket.destroy();
  return address;
}

/** Returns the origin. The server ends with the process. */
async function serve(scheme, handle) {
  const tls = { cert: readFileSync(CERTIFICATE_FILE), key: readFileSync(KEY_FILE) };
  const server = scheme === "https" ? https.createServer(tls, handle) : http.createServer(handle);
  await once(server.listen(0, ADDRESS).unref(), "listening");
  return `${scheme}://${ADDRESS}:${server.address().port}`;
}

export function newKey(alg = "RS256") {
  const pair = alg === "RS256" ? generateKeyPairSync("rsa", { modulusLength: 2048 }) : generateKeyPairSync("ec", { namedCurve: "P-256" });
  return { ...pair, alg, kid: randomUUID() };
}

export const encode = (value) => Buffer.from(JSON.stringify(value)).toString("base64url");

export function signToken(claims, { privateKey, alg, kid }, header = {}) {
  const text = `${encode({ typ: "JWT", alg, kid, ...header })}.${encode(claims)}`;
  return `${text}.${sign("sha256", Buffer.from(text), { key: privateKey, dsaEncoding: "ieee-p1363" }).toString("base64url")}`;
}

/** Starts npm's `oidc-provider`. `people` has the groups of each name, and may change later. */
export async function startCompany(people, redirectUris) {
  const { default: Provider } = await import(`${process.env.SWARM_PROVIDER}/node_modules/oidc-provider/lib/index.js`);
  const company = { isDown: false, beforeUserinfo: async () => {} };

  let handle;
  company.issuer = await serve("https", async (request, response) => {
    if (company.isDown) return request.socket.destroy();
    if (request.url === "/me") await company.beforeUserinfo();
    handle(request, response);
  });

  company.rotateKey = () => {
    const { privateKey, kid } = newKey();
    const provider = new Provider(company.issuer, {
      clients: [{ client_id: "swarm", client_secret: CLIENT_SECRET, redirect_uris: redirectUris }],
      jwks: { keys: [{ ...privateKey.export({ format: "jwk" }), kid }] },
      claims: { profile: ["preferred_username"], groups: ["groups"] },
      pkce: { required: () => true },
      findAccount: (_, sub) => people[sub] && { accountId: sub, claims: () => ({ sub, preferred_username: sub, groups: people[sub] }) },
    });
    // Its pages would load a font from the internet.
    provider.use(async (context, next) => {
      await next();
      if (typeof context.body === "string") context.body = context.body.replace(/@import url\(.*?\);/g, "");
    });
    handle = provider.callback();
  };
  company.rotateKey();

  company.submitLogin = async (page, name) => {
    await page.locator("[name=login]").fill(name);
    await page.locator("[name=password]").fill("any");
    await page.getByRole("button", { name: "Sign-in" }).click();
    await page.getByRole("button", { name: "Continue" }).click();
  };
  return company;
}

/** Imitates a CI system whose jobs have these claims. Like GitHub's, its document has no endpoints. */
export async function startCiSystem(claims, { path = "", alg } = {}) {
  const system = { key: newKey(alg), keyFetches: 0 };
  const origin = await serve("https", (request, response) => {
    if (request.url === `${path}/.well-known/openid-configuration`) {
      return response.end(JSON.stringify({ issuer: system.issuer, jwks_uri: `${origin}/keys` }));
    }
    system.keyFetches += 1;
    const key = { ...system.key.publicKey.export({ format: "jwk" }), kid: system.key.kid };
    response.end(JSON.stringify({ keys: [{ kty: "unknown" }, key] }));
  });
  system.issuer = origin + path;

  system.claimsFor = (aud) => {
    const now = Math.floor(Date.now() / 1000);
    return { iss: system.issuer, aud, iat: now, nbf: now - 5, exp: now + 900, jti: randomUUID(), ...claims };
  };
  system.tokenFor = (aud) => signToken(system.claimsFor(aud), system.key);

  const runner = await serve("http", (request, response) => {
    if (request.headers.authorization !== "Bearer of-the-job") return response.writeHead(401).end();
    response.end(JSON.stringify({ value: system.tokenFor(new URL(request.url, origin).searchParams.get("audience")) }));
  });
  system.actionsVariables = {
    ACTIONS_ID_TOKEN_REQUEST_URL: `${runner}/token?api-version=2.0`,
    ACTIONS_ID_TOKEN_REQUEST_TOKEN: "of-the-job",
  };
  return system;
}
