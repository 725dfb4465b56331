import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { until } from "../browser.js";
import { HOSTS, findLeader, originOf, whileManagerIsDead } from "../cluster.js";
import { press, see, seeTitle } from "../page.js";
import { CLUSTER, addProvider, logInWithBrowser, newMachine, redirectUris, sso } from "../sso/clients.js";
import { ADDRESS, CERTIFICATE_FILE, KEY_FILE } from "../sso/providers.js";

const ISSUER = `https://${ADDRESS}:3000`;
const PASSWORD = "correct-horse-7";
const SETTINGS = `I_AM_BEING_UNSAFE_RUNNING_AS_ROOT = true
RUN_USER = root
[server]
PROTOCOL = https
HTTP_ADDR = ${ADDRESS}
ROOT_URL = ${ISSUER}/
CERT_FILE = ${CERTIFICATE_FILE}
KEY_FILE = ${KEY_FILE}
DISABLE_SSH = true
OFFLINE_MODE = true
[database]
DB_TYPE = sqlite3
[security]
INSTALL_LOCK = true
[cron.update_checker]
ENABLED = false`;

export default async function ({ newPage }) {
  const page = await newPage("h1", [ADDRESS, "127.0.0.1"]);
  const gitea = new Gitea((await newPage()).request);
  try {
    await gitea.start();
    await check(gitea, page);
  } finally {
    await gitea.stop();
  }
}

async function check(gitea, page) {
  await gitea.call("POST", "admin/users", { username: "ann", email: "ann@example.com", password: PASSWORD, must_change_password: false });
  await gitea.call("POST", "orgs", { username: "Acme" });
  const team = await gitea.call("POST", "orgs/Acme/teams", { name: "Platform", permission: "read", units: ["repo.code"] });
  await gitea.call("PUT", `teams/${team.id}/members/ann`);

  // For such a client, Gitea also compares the port on the loopback.
  const application = { name: "swarm", confidential_client: true, redirect_uris: redirectUris("gitea") };
  const { client_id, client_secret } = await gitea.call("POST", "user/applications/oauth2", application);
  await addProvider(
    "gitea",
    ISSUER,
    `--client-id ${client_id} --scope openid,profile,email,groups,read:user --client-secret-stdin`,
    client_secret,
  );
  await sso("allow gitea --group Acme:platform --role operator --stack wiki");

  await page.goto("");
  await press(page, "Log in with gitea");
  await submitPassword(page);
  await press(page, "Authorize Application");
  await seeTitle(page, "Overview");

  const browse = async (link) => {
    await page.context().clearCookies();
    await page.goto(link);
    await submitPassword(page);
    await see(page, "You can close this page");
  };
  const laptop = newMachine();
  assert.match(await logInWithBrowser(laptop, `--ca-file ca.pem ${CLUSTER}`, browse), /gitea:ann \(operator of wiki\)/);

  await gitea.rotateKey();
  await addProvider("gitea", ISSUER, `--client-id ${client_id} --expiry 20s`);
  await logInWithBrowser(laptop, "", browse);
  await laptop.run("docker service ls");

  await gitea.call("DELETE", `teams/${team.id}/members/ann`);
  await assert.rejects(logInWithBrowser(laptop, "", browse), /the claim groups/);
  await gitea.call("PUT", `teams/${team.id}/members/ann`);

  const leader = await findLeader();
  const follower = originOf(HOSTS.find((host) => host !== leader));
  await logInWithBrowser(newMachine(), `--ca-file ca.pem ${follower}`, (link) => whileManagerIsDead(leader, () => browse(link)));

  await gitea.call("DELETE", "admin/users/ann?purge=true");
  await until("the expiry", () => laptop.run("docker service ls 2>&1 | grep 'renew it with'"));
  await page.context().clearCookies();
  await page.goto("");
  await press(page, "Log in with gitea");
  await submitPassword(page);
  await see(page, "Username or password is incorrect");
}

async function submitPassword(page) {
  await page.locator("[name=user_name]").fill("ann");
  await page.locator("[name=password]").fill(PASSWORD);
  await press(page, "Sign In");
}

class Gitea {
  directory = mkdtempSync(`${tmpdir()}/gitea-`);
  flags = ["--work-path", this.directory, "--config", `${this.directory}/app.ini`];

  constructor(client) {
    this.client = client;
    writeFileSync(`${this.directory}/app.ini`, SETTINGS);

    const admin = `admin user create --admin --username boss --email boss@example.com --password ${PASSWORD}`;
    for (const line of ["migrate", admin]) execFileSync(process.env.SWARM_GITEA, [...this.flags, ...line.split(" ")], { encoding: "utf8" });
  }

  async start() {
    this.server = spawn(process.env.SWARM_GITEA, [...this.flags, "web"], { stdio: "ignore" });
    this.exited = once(this.server, "exit");
    await until("Gitea", () => this.call("GET", "version"));
  }

  async stop() {
    this.server.kill("SIGKILL");
    await this.exited;
  }

  async rotateKey() {
    await this.stop();
    rmSync(`${this.directory}/data/jwt/private.pem`);
    await this.start();
  }

  async call(method, path, data) {
    const headers = { Authorization: `Basic ${btoa(`boss:${PASSWORD}`)}` };
    const response = await this.client.fetch(`${ISSUER}/api/v1/${path}`, { method, data, headers, failOnStatusCode: true });
    return response.status() === 204 || response.json();
  }
}
