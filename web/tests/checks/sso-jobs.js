import assert from "node:assert/strict";
import { createHmac } from "node:crypto";
import { originOf, runningTasks, swarm } from "../cluster.js";
import { CLUSTER, addProvider, newMachine, postAsStranger, sso } from "../sso/clients.js";
import { encode, newKey, signToken, startCiSystem } from "../sso/providers.js";

const LOGIN = `swarm login --ca-file ca.pem ${CLUSTER}`;
const ACTIONS = { repository: "acme/blog", repository_id: "4711", ref: "refs/heads/main", event_name: "push", run_id: "42" };
const GITLAB = { project_path: "acme/blog", project_id: "4711", ref: "main", ref_path: "refs/heads/main", job_id: "42" };
const RIGHTS = "--role deployer --stack journal";

const exchange = (Token, URL = CLUSTER, origin = CLUSTER) => postAsStranger("/swarm/sso/login", { Target: { URL }, Token }, origin);

export default async function () {
  const github = await startCiSystem({ ...ACTIONS, sub: "repo:acme@1/blog@4711:ref:refs/heads/main" });
  const gitlab = await startCiSystem({ ...GITLAB, sub: "project_path:acme/blog:ref_type:branch:ref:main" });
  const forgejo = await startCiSystem({ ...ACTIONS, sub: "repo:acme/blog:ref:refs/heads/main" }, { path: "/api/actions", alg: "ES256" });
  for (const [name, { issuer }] of Object.entries({ github, gitlab, forgejo })) await addProvider(name, issuer);

  await assert.rejects(sso(`allow github ${RIGHTS}`), /needs a condition/);
  await swarm("stack grant journal --managers --image swarm-test/sleep");
  const rule = await sso(`allow github --claim repository_id=4711 --claim ref=refs/heads/main ${RIGHTS}`);
  await sso(`allow gitlab --claim project_id=4711 --claim ref_path=refs/heads/main ${RIGHTS}`);
  await sso(`allow forgejo --claim repository=acme/blog --claim ref=refs/heads/main ${RIGHTS}`);
  await assert.rejects(swarm("stack reset journal"), /swarm sso revoke/);
  await assert.rejects(newMachine({ GITHUB_ACTIONS: "true" }).run(LOGIN), /id-token: write/);

  const ofGithub = await deploy("github", github.actionsVariables);
  const ofGitlab = await deploy("gitlab", { SWARM_ID_TOKEN: gitlab.tokenFor(CLUSTER) });
  const ofForgejo = await deploy("forgejo", forgejo.actionsVariables);
  await runningTasks("journal_github", 1);

  await swarm("user rm gitlab:acme.blog_42");
  await assert.rejects(ofGitlab.run("docker service ls"), /revoked/);
  await assert.rejects(ofGitlab.run(LOGIN), /already used/);

  await checkExpiry(ofForgejo, forgejo);
  await checkReplays(forgejo);
  await checkRefusals(github, gitlab);

  await sso(`revoke ${rule}`);
  await assert.rejects(ofGithub.run("docker service ls"), /revoked/);
  await swarm("stack rm journal");
}

async function deploy(provider, variables) {
  const job = newMachine(variables);
  job.write("stack.yml", `{version: "3.8", services: {${provider}: {image: swarm-test/sleep, stop_grace_period: 1s}}}`);

  // The token stays unused while the cluster is not verified.
  await assert.rejects(job.run(`swarm login ${CLUSTER}`), /could not verify the cluster/);
  await job.run(`${LOGIN} && docker stack deploy --resolve-image never -c stack.yml journal`);

  assert.match(await swarm(`audit --user ${provider}:acme.blog_42`), new RegExp(`service.create +journal_${provider}`));
  return job;
}

/** Gives the job a certificate that has expired on arrival, which `swarm login` would not store. */
async function checkExpiry(job, forgejo) {
  await addProvider("forgejo", forgejo.issuer, "--expiry 1ms");
  const PublicKey = await job.run("openssl pkey -pubout -in .docker/contexts/tls/*/docker/key.pem");
  const login = await postAsStranger("/swarm/sso/login", { Target: { URL: CLUSTER }, Token: forgejo.tokenFor(CLUSTER), PublicKey });
  job.write(await job.run("ls .docker/contexts/tls/*/docker/cert.pem"), login.Certificate);
  await addProvider("forgejo", forgejo.issuer, "--expiry 15m");

  const refusal = await job.run("! docker service ls 2>&1");
  await job.run(`${refusal.match(/expired at .*; renew it with `(.*)`/)[1]} && docker service ls`);
}

async function checkReplays(system) {
  const claims = system.claimsFor(CLUSTER);

  // Each signature of ECDSA differs, and each manager gets one at the same time.
  const results = await Promise.all(["h1", "h2", "h3"].map((host) => exchange(signToken(claims, system.key), CLUSTER, originOf(host))));

  assert.equal(results.filter(({ User }) => User).length, 1, JSON.stringify(results));
  for (const { User, message } of results) if (!User) assert.match(message, /already used/);
}

async function checkRefusals(system, other) {
  const withdrawnKey = system.key;
  system.key = newKey();
  assert((await exchange(system.tokenFor(CLUSTER))).User, "the new key is not accepted");

  const claims = system.claimsFor(CLUSTER);
  const changed = (changes) => signToken({ ...claims, ...changes }, system.key);
  const [header, , signature] = changed({ repository_id: "1" }).split(".");
  const ofHmac = `${encode({ alg: "HS256", kid: system.key.kid })}.${encode(claims)}`;
  const hmac = createHmac("sha256", system.key.publicKey.export({ type: "spki", format: "pem" })).update(ofHmac);
  const ownKey = { jwk: other.key.publicKey.export({ format: "jwk" }), jku: `${other.issuer}/keys`, kid: undefined };
  const table = [
    ["no token", "", /no signed JWT/],
    ["no signature", `${encode({ alg: "none" })}.${encode(claims)}.`, /no signed JWT/],
    ["the public key as a secret", `${ofHmac}.${hmac.digest("base64url")}`, /algorithm HS256/],
    ["changed claims", `${header}.${encode(claims)}.${signature}`, /signature/],
    ["the key of another provider", signToken(claims, other.key), /signature/],
    ["a key in the header", signToken(claims, other.key, ownKey), /signature/],
    ["a withdrawn key", signToken(claims, withdrawnKey), /signature/],
    ["expired", changed({ exp: claims.iat - 60 }), /claim exp/],
    ["no expiry", changed({ exp: undefined }), /claim exp/],
    ["not valid yet", changed({ nbf: claims.iat + 800 }), /claim nbf/],
    ["issued two days ago", changed({ iat: claims.iat - 172_800 }), /claim iat/],
    ["no subject", changed({ sub: undefined }), /claim sub/],
    ["no audience", changed({ aud: undefined }), /claim aud/],
    ["another audience", changed({ aud: "https://other.test" }), /claim aud is "https:..other.test"/],
    ["a second audience", changed({ aud: [CLUSTER, "https://other.test"] }), /claim aud/],
    ["relayed by another cluster", changed({ aud: "https://other.test" }), /no address of this cluster/, "https://other.test"],
    ["another issuer", changed({ iss: "https://other.test" }), /claim iss/],
    ["an issuer with a slash", changed({ iss: `${system.issuer}/` }), /claim iss is ".*\/", but must be ".*\d"/],
    ["another repository", changed({ repository_id: "1" }), /claim repository_id fails with "1"/],
    ["another branch", changed({ ref: "refs/heads/test" }), /claim ref fails/],
    ["too large", changed({ padding: "x".repeat(13_000) }), /length limit/],
  ];

  const [fetchesBefore, start] = [system.keyFetches, performance.now()];
  await Promise.all(
    table.map(async ([name, token, reason, url]) => {
      const { message = "accepted" } = await exchange(token, url);
      assert.match(message, reason, `${name}: ${message}`);
    }),
  );

  // The manager fetches once in two seconds, and the leader checks the provider by itself.
  assert(system.keyFetches - fetchesBefore <= 2 + (performance.now() - start) / 1000, "each forged token causes a fetch");
}
