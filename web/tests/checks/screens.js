import assert from "node:assert/strict";
import { visit } from "../browser.js";
import { createService, runningTasks, swarm } from "../cluster.js";
import { byRole, press, see, seeTitle } from "../page.js";

export default async function ({ logIn, checkAccessibility }) {
  await swarm("secret create shop-key -", { input: "key" });
  await swarm("config create shop-settings -", { input: "colour=blue" });
  await swarm("registry login --username robot --password-stdin localhost:1", { input: "password" });
  await swarm("network create --driver overlay shop-net");
  await swarm("user create olga --role operator --stack shop --token");
  await swarm("alert add night https://hooks.example.com/token --after 1h");
  await swarm("alert silence --for 1h");
  const objects = "--secret shop-key --config shop-settings --network shop-net --mount source=shop-data,target=/data";
  const server = "swarm-test/busybox sh -c 'echo started; exec httpd -f -p 8080'";
  await createService("shop_web", `${objects} --route shop.example.com:8080 ${server}`);
  const [task] = await runningTasks("shop_web", 1);
  const page = await logIn();

  await searchByKeyboard(page, "/", "shop_w", "shop_web");
  await searchByKeyboard(page, "Control+k", task.ID.slice(0, 10), task.Name);
  await press(page, "Search");
  await checkAccessibility(page);
  await page.keyboard.press("Escape");

  // Each screen with a text that only its data contains.
  const screens = {
    "": "shop_web",
    map: task.Name,
    alerts: "hooks.example.com",
    stacks: "shop",
    "stacks/shop": "shop_web",
    "stacks/shop/logs": "started",
    services: "shop_web",
    "services/shop_web": task.Name,
    "services/shop_web/configuration": "shop-data",
    "services/missing": "Not found",
    [`tasks/${task.ID}`]: task.ID,
    [`tasks/${task.ID}/logs`]: "started",
    routes: "shop.example.com",
    nodes: "Leader",
    [`nodes/${task.Node}`]: task.Name,
    networks: "shop-net",
    secrets: "shop-key",
    configs: "shop-settings",
    "configs/shop-settings": "colour=blue",
    registries: "robot",
    users: "olga",
    sso: "No providers",
    audit: "shop_web",
    volumes: "shop-data",
    backups: "shop-data",
  };
  const offered = await byRole(page, "navigation", "Main")
    .getByRole("link")
    .evaluateAll((links) => links.map((link) => link.pathname));
  assert.deepEqual(
    offered.filter((path) => !(path.replace("/ui/", "") in screens)),
    [],
    "a screen is missing from this check",
  );
  for (const [path, text] of Object.entries(screens)) {
    await visit(page, path);
    await see(page.getByRole("main"), text);
    await checkAccessibility(page);
  }
  await swarm("alert rm night");
}

async function searchByKeyboard(page, shortcut, text, title) {
  await page.keyboard.press(shortcut);
  await page.keyboard.type(`${text}\n`);
  await seeTitle(page, title);
  await page.locator("dialog").waitFor({ state: "detached" });
}
