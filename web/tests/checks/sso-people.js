import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { until, visit } from "../browser.js";
import { HOSTS, findLeader, originOf, swarm, whileManagerIsDead } from "../cluster.js";
import { byRole, confirm, expectAbsent, openDialog, press, see, seeTitle } from "../page.js";
import { CLUSTER, addProvider, logInWithBrowser, newMachine, postAsStranger, redirectUris } from "../sso/clients.js";
import { ADDRESS, CERTIFICATE_FILE, CLIENT_SECRET, startCompany } from "../sso/providers.js";

export default async function ({ newPage, logIn, checkAccessibility }) {
  const people = { ann: ["staff", "platform"], bob: ["platform"], eve: ["staff"] };
  const company = await startCompany(people, redirectUris("company"));
  const admin = await logIn();
  await setUpInDialogs(admin, company);
  await checkAccessibility(admin);

  const page = await newPage("h1", [ADDRESS, "127.0.0.1"]);
  const browseAs = (name) => async (link) => {
    await page.context().clearCookies();
    await page.goto(link);
    await company.submitLogin(page, name);
    await see(page, "You can close this page");
  };
  await checkButton(page, company, admin);
  await checkAccessibility(page);

  const laptop = newMachine();
  const output = await logInWithBrowser(laptop, `--ca-file ca.pem ${CLUSTER}`, browseAs("ann"));
  assert.match(output, /Logged in as company:ann \(viewer of wiki\)/);
  await laptop.run("docker service ls && swarm stack ls");
  await assert.rejects(laptop.run("swarm user ls"), /swarm sso allow company/);
  await assert.rejects(swarm("user rotate company:ann --token"), /single sign-on/);

  // A renewal needs no arguments, and meets a new key.
  company.rotateKey();
  await logInWithBrowser(laptop, "", browseAs("ann"));

  await checkPastedAddress(page, company);
  await checkRemovedPerson(page, company, people);
  await checkOutage(company, laptop);
  await checkElection(company, browseAs("ann"));

  await until("a leader that takes the write", () => swarm("sso rm company"));
  await until("the end of the login", () => assert.rejects(laptop.run("docker service ls"), /swarm login/).then(() => true));
}

async function setUpInDialogs(admin, { issuer }) {
  await assert.rejects(
    addProvider("company", `${issuer}/`),
    ({ stderr }) => stderr.includes(`"${issuer}/"`) && stderr.includes(`"${issuer}"`),
  );

  await visit(admin, "sso");
  const provider = { Name: "company", Issuer: issuer, "Client ID": "swarm", "Client secret": CLIENT_SECRET };
  await confirm(await openDialog(admin, "New provider", { ...provider, "CA certificate": readFileSync(CERTIFICATE_FILE, "utf8") }), "Add");
  await confirm(await openDialog(admin, "New rule", { Stacks: "wiki", Conditions: "groups=platform" }), "Allow");
  await see(byRole(admin, "region", "Rules"), "groups=platform");
}

async function checkButton(page, company, admin) {
  await page.goto("sso/company?code=of-an-attacker&state=any");
  await see(page.getByRole("alert"), "has not started that login");

  await page.goto("stacks");
  await press(page, "Log in with company");
  await company.submitLogin(page, "eve");
  await see(page.getByRole("alert"), 'the claim groups fails with ["staff"]');

  await page.context().clearCookies();
  await press(page, "Log in with company");
  await company.submitLogin(page, "ann");
  await seeTitle(page, "Stacks");
  await expectAbsent(page, "link", ["Users", "Single sign-on"]);
  assert.match(await swarm("audit --user company:ann"), /sso\.login.*subject ann, viewer of wiki/);

  await visit(admin, "users");
  await confirm(await openDialog(admin, "Remove company:ann"), "Remove");
  await seeTitle(page, "Log in to Swarm");
}

/** Logs in at the provider, and returns the address of its redirect without opening it. */
async function fetchRedirect(page, company, link, name) {
  await page.context().clearCookies();
  await page.goto(link);

  // Playwright intercepts no redirect, so this follows those of the consent itself.
  let address;
  await page.route("**/interaction/*", async (route) => {
    if (!route.request().postData()?.includes("consent")) return route.continue();
    const consent = await route.fetch({ maxRedirects: 0 });
    const redirect = await page.request.get(consent.headers().location, { maxRedirects: 0 });
    address = redirect.headers().location;
    await route.fulfill({ contentType: "text/plain", body: "stopped" });
  });
  await company.submitLogin(page, name);
  await see(page, "stopped");
  await page.unrouteAll({ behavior: "wait" });
  return address;
}

async function checkPastedAddress(page, company) {
  const server = newMachine();
  const login = server.start(`exec swarm login --no-browser --ca-file ca.pem ${CLUSTER} 2>messages`);
  const link = await until("the link", async () => server.read("messages").match(/(https:\S+)\n/)[1]);
  const address = new URL(await fetchRedirect(page, company, link, "bob"));

  // A thief of the address lacks the verifier.
  const Target = { URL: CLUSTER, Provider: "company", LoopbackPort: Number(address.port) };
  const stolen = await postAsStranger("/swarm/sso/login", { Target, Code: address.searchParams.get("code"), Verifier: "x".repeat(43) });
  assert.match(stolen.message, /refused the code/);

  login.child.stdin.end(`${address}\n`);
  assert.match((await login).stdout, /Logged in as company:bob/);
}

async function checkRemovedPerson(page, company, people) {
  const Target = { URL: CLUSTER, Provider: "company" };
  const { URL: link, Verifier } = await postAsStranger("/swarm/sso/start", Target);
  const Code = new URL(await fetchRedirect(page, company, link, "bob")).searchParams.get("code");

  delete people.bob;

  assert.match((await postAsStranger("/swarm/sso/login", { Target, Code, Verifier })).message, /refused the code/);
  const [{ Credentials }] = JSON.parse(await swarm("user inspect company:bob"));
  const hours = Credentials.map(({ CreatedAt, ExpiresAt }) => (Date.parse(ExpiresAt) - Date.parse(CreatedAt)) / 3_600_000);
  assert.deepEqual(hours, [8]);
}

async function checkOutage(company, laptop) {
  company.isDown = true;

  // Other findings may set the exit code.
  const findings = await swarm("doctor").catch(({ stdout }) => stdout);
  assert.match(findings.replace(/\s+/g, " "), /the provider company is unavailable: could not reach/);
  await laptop.run("docker service ls && swarm ui");

  company.isDown = false;
}

/** The leader dies after the provider has redeemed the code, which works only once. */
async function checkElection(company, browse) {
  const leader = await findLeader();
  const follower = HOSTS.find((host) => host !== leader);
  const machine = newMachine();
  const redeemed = new Promise((resolve) => (company.beforeUserinfo = () => new Promise(resolve)));

  const login = logInWithBrowser(machine, `--ca-file ca.pem ${originOf(follower)}`, browse);
  let proceed;
  const before = async () => (proceed = await Promise.race([redeemed, login]));
  const steps = async () => {
    proceed();
    await login;
    await machine.run("docker service ls");
  };
  await whileManagerIsDead(leader, steps, { before });
}
