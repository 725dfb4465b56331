// Drives the machine's Chromium for the checks and the benchmark.

import assert from "node:assert/strict";
import { execSync } from "node:child_process";
import { readdirSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { chromium } from "playwright-core";

/** The checks share their CPUs with many other clusters. */
export const TIMEOUT_MS = 120_000;
export const DESKTOP = { width: 1280, height: 800 };
export const FIRST_SCREEN_BYTES_MAX = 100_000;
export const ALL_BYTES_MAX = 400_000;
/** The screens in the navigation of an admin. */
export const SECTIONS = ["", ..."map alerts stacks services routes nodes networks volumes backups secrets configs users audit".split(" ")];

export function launch(...flags) {
  const executablePath = execSync("command -v chromium-headless-shell", { encoding: "utf8" }).trim();
  return chromium.launch({ executablePath, args: ["--disable-gpu", "--no-proxy-server", "--ignore-certificate-errors", ...flags] });
}

/** Creates a browser profile. `faults` receives its script errors, its policy violations and its requests to other origins. */
export async function newProfile(browser, origin, faults, { providerHosts = [], ...options } = {}) {
  const context = await browser.newContext({ baseURL: `${origin}/ui/`, viewport: DESKTOP, locale: "en-US", ...options });
  const checkOrigin = (request) => {
    const url = new URL(request.url().replace(/^ws/, "http"));
    if (url.origin !== origin && !providerHosts.includes(url.hostname)) faults.push(`a request went to ${request.url()}`);
  };
  context.setDefaultTimeout(TIMEOUT_MS);
  context.on("request", checkOrigin);
  context.on("page", (page) => page.on("websocket", checkOrigin));
  context.on("weberror", (event) => faults.push(event.error().stack || event.error().message));
  await context.addInitScript(() => {
    addEventListener("securitypolicyviolation", (event) =>
      reportError(new Error(`${event.violatedDirective} blocked ${event.blockedURI}`)),
    );
  });
  return context;
}

/** Waits until the screen has its title and all its data. */
export const usable = (page) => page.locator('body:has(main h1):not(:has([aria-busy="true"]))').waitFor();

/** Opens a screen as the Back button does, without loading the page again. */
export async function visit(page, path) {
  await page.evaluate((path) => {
    history.pushState(null, "", `/ui/${path}`);
    dispatchEvent(new PopStateEvent("popstate"));
  }, path);
  await usable(page);
}

/** Polls until `probe` returns a true value without an error, and returns that value. */
export async function until(what, probe) {
  const deadline = performance.now() + TIMEOUT_MS;
  for (;;) {
    let cause;
    const value = await probe().catch((error) => void (cause = error));
    if (value) return value;
    if (performance.now() > deadline) throw new Error(`timed out waiting for ${what}`, { cause });
    await sleep(250);
  }
}

/** Returns the compressed bytes that a page has loaded for its first screen, and those of all files. */
export async function measureSizes(page) {
  const names = readdirSync(new URL("../dist/assets", import.meta.url));
  const sizes = await page.evaluate(async (names) => {
    const loadedBytes = () => {
      const files = performance.getEntries().filter((entry) => entry.encodedBodySize);
      return [...new Map(files.map((file) => [file.name, file.encodedBodySize])).values()].reduce((sum, size) => sum + size, 0);
    };
    await document.fonts.ready;
    const firstScreen = loadedBytes();
    for (const name of names) {
      const response = await fetch(`/ui/assets/${name}`);
      if (!response.ok) throw new Error(`the manager lacks ${name}, so it was built with another web/dist`);
      await response.arrayBuffer();
    }
    return { firstScreen, all: loadedBytes() };
  }, names);
  assert(sizes.firstScreen > 0 && sizes.all > sizes.firstScreen, "the browser has reported no sizes");
  return sizes;
}
