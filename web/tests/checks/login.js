import assert from "node:assert/strict";
import { ALL_BYTES_MAX, FIRST_SCREEN_BYTES_MAX, measureSizes, usable } from "../browser.js";
import { HOSTS, originOf, swarm } from "../cluster.js";
import { byRole, expectAbsent, press, see, seeTitle } from "../page.js";

export default async function ({ newPage, checkAccessibility }) {
  const link = await swarm("ui");
  const host = HOSTS.find((host) => link.startsWith(originOf(host)));
  const page = await newPage(host);
  await page.goto(link);
  await see(page, "Managers reachable");
  await usable(page);
  assert.equal(page.url(), `${originOf(host)}/ui/`);
  assert.equal(await page.evaluate(() => document.cookie), "");

  const sizes = await measureSizes(page);
  assert(sizes.firstScreen <= FIRST_SCREEN_BYTES_MAX && sizes.all <= ALL_BYTES_MAX, JSON.stringify(sizes));

  const stranger = await newPage(host);
  await stranger.goto(link);
  await seeTitle(stranger, "Log in to Swarm");
  await see(stranger.getByRole("alert"), "link");
  await checkAccessibility(stranger);

  await press(page, "Switch theme");
  await page.goto("nodes?search=h2");
  await byRole(page, "link", "h2").waitFor();
  await expectAbsent(page, "link", ["h1", "h3"]);
  assert.equal(await page.locator("html").getAttribute("data-theme"), "dark");

  await press(page, "Log out");
  await seeTitle(page, "Log in to Swarm");
}
