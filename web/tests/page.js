// The steps that the checks share. They find elements by role and text, as a user does.

import assert from "node:assert/strict";
import axe from "axe-core";
import { DESKTOP } from "./browser.js";

const PHONE = { width: 375, height: 720 };

export const byRole = (scope, role, name) => scope.getByRole(role, { name, exact: true });
export const press = (scope, name) => byRole(scope, "button", name).click();
export const follow = (scope, name) => byRole(scope, "link", name).click();
export const see = (scope, text) => scope.getByText(text).first().waitFor();
export const seeTitle = (page, name) => page.getByRole("heading", { level: 1, name, exact: true }).waitFor();
export const problem = (page, hasText) => byRole(page, "region", "Problems").getByRole("listitem").filter({ hasText });

export async function expectAbsent(scope, role, names) {
  for (const name of names) assert.equal(await byRole(scope, role, name).count(), 0, `the ${role} ${name} is offered`);
}

/** Presses the button of an action, fills its fields in by label, and returns the dialog. */
export async function openDialog(page, button, fields = {}) {
  await byRole(page, "button", button).first().click();
  const dialog = page.getByRole("dialog");
  await dialog.waitFor();
  for (const [label, value] of Object.entries(fields)) await dialog.getByLabel(label).fill(value);
  return dialog;
}

export async function confirm(dialog, verb) {
  await press(dialog, verb);
  await dialog.waitFor({ state: "detached" });
}

/** Runs axe on the current screen in both themes and both sizes, and returns the violations. */
export async function findViolations(page) {
  const violations = [];
  if (!(await page.evaluate(() => "axe" in window))) await page.evaluate(axe.source);
  for (const viewport of [PHONE, DESKTOP]) {
    await page.setViewportSize(viewport);
    for (const colorScheme of ["dark", "light"]) {
      await page.emulateMedia({ colorScheme });
      await page.locator(`html[data-theme=${colorScheme}]`).waitFor();
      // The themes differ only in their colours.
      const found = await page.evaluate(runAxe, colorScheme === "dark" ? { runOnly: ["color-contrast", "link-in-text-block"] } : {});
      violations.push(...found.map((text) => `${new URL(page.url()).pathname}, ${colorScheme}, ${viewport.width} px: ${text}`));
    }
  }
  return violations;
}

/** Runs in the page. */
async function runAxe(options) {
  // Charts and the terminal take their new size in the next frame.
  await new Promise((resolve) => requestAnimationFrame(() => requestAnimationFrame(resolve)));
  const { violations } = await window.axe.run({ ...options, preload: false, elementRef: true, resultTypes: ["violations"] });
  const found = violations.flatMap(({ id, nodes }) => {
    // The page is live, and axe misjudges an element that disappears during its run.
    const node = nodes.find(({ element }) => element.isConnected);
    return node ? [`${id}: ${node.html} ${node.failureSummary}`] : [];
  });
  return document.documentElement.scrollWidth > innerWidth ? [...found, "the page scrolls sideways"] : found;
}
