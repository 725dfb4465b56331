// Runs one file of checks/ in a new browser. `make test-all ONLY=web:` runs all of them.
// Every check also fails on a script error, a violation of the content security policy, or a request to another origin.

import { launch, newProfile, usable } from "./browser.js";
import { UI_HOST, originOf, swarm } from "./cluster.js";
import { findViolations, seeTitle } from "./page.js";

const { default: check } = await import(`./checks/${process.argv[2]}.js`);
const browser = await launch(`--host-resolver-rules=MAP ${UI_HOST} ${new URL(originOf("h1")).hostname}`);
const faults = [];

/** Opens a tab in a new profile for the port of a manager. A single sign-on may also lead it to `providerHosts`. */
async function newPage(host = "h1", providerHosts = []) {
  return (await newProfile(browser, originOf(host), faults, { reducedMotion: "reduce", ignoreHTTPSErrors: true, providerHosts })).newPage();
}

async function logIn({ user, host } = {}) {
  const page = await newPage(host);
  await page.goto(`login${new URL(await swarm(user ? `ui --user ${user}` : "ui")).hash}`);
  await seeTitle(page, "Overview");
  await usable(page);
  return page;
}

/** A violation does not stop the check, so one run lists all of them. */
async function checkAccessibility(page) {
  faults.push(...(await findViolations(page)));
}

try {
  await check({ newPage, logIn, checkAccessibility });
} catch (error) {
  faults.push(error);
  for (const page of browser.contexts().flatMap((context) => context.pages())) {
    faults.push(`${page.url()} shows:\n${await page.locator("body").ariaSnapshot().catch(String)}`);
  }
}
await browser.close();
for (const fault of faults) console.error(fault);
process.exitCode = faults.length ? 1 : 0;
