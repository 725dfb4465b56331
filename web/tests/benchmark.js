// Measures the web UI on a small and a large cluster. benchmarks/src/suite/web.rs starts both, and reads the rows that this prints.

import assert from "node:assert/strict";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { request } from "node:http";
import { text } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";
import { ALL_BYTES_MAX, FIRST_SCREEN_BYTES_MAX, SECTIONS, launch, measureSizes, newProfile, until, usable, visit } from "./browser.js";

/** Hollow nodes have no logs and no terminal. */
const SCREENS = [...SECTIONS, "stacks/shop", "services/shop_web", "services/shop_batch", "nodes/hollow-0", "tasks/ID"];
/** The screens that an update changes most. No two tabs show the same one. */
const TABS = ["", "map", "map?unsettled=1", "stacks", "services", "nodes", ...SCREENS.slice(SECTIONS.length, -1)];
/** Each node reports its usage once in this time. */
const IDLE_MS = 10_000;
const UPDATE_SECONDS = 15;
const SLOWDOWN_MAX = 3;
const TAB_BYTES_PER_SECOND_MAX = 20_000;
const TABS_CORES_MAX = 0.05;
/** The heap includes compiled code, which grows for a while. So the first half of the updates warms the tabs up. */
const UPDATES = 8;
const HEAP_GROWTH_MAX = 1.1;

const { small, large, rounds } = JSON.parse(process.argv[2]);
const median = (values) => [...values].sort((one, other) => one - other)[values.length >> 1];
const largest = (items, figure) => items.reduce((one, other) => (figure(other) > figure(one) ? other : one));
const kb = (bytes) => `${(bytes / 1000).toFixed(1)} KB`;
const percent = (cores) => `${(cores * 100).toFixed(1)} %`;
const report = (row) => console.log(JSON.stringify(row));

const faults = [];
const browser = await launch();
try {
  for (const cluster of [small, large]) {
    await deploy(cluster);
    await logIn(cluster);
  }
  const { firstScreen, all } = await measureSizes(small.page);
  for (const [label, bytes, max] of [
    ["first screen", firstScreen, FIRST_SCREEN_BYTES_MAX],
    ["all files", all, ALL_BYTES_MAX],
  ]) {
    report({ label: `${label}, compressed`, ours: kb(bytes), target: `≤ ${kb(max)}`, reached: bytes <= max });
  }
  for (const screen of SCREENS) await compareScreen(screen);
  for (const { page } of [small, large]) await page.close();
  await measureTabs();
  assert.deepEqual(faults, []);
} finally {
  await browser.close();
}

async function api({ socket }, path, body) {
  const options = {
    socketPath: socket,
    path: encodeURI(path),
    method: body ? "POST" : "GET",
    headers: { "Content-Type": "application/json" },
  };
  const [response] = await once(request(options).end(JSON.stringify(body)), "response");
  const result = await text(response);
  assert(response.statusCode < 300, `${path}: ${result}`);
  return result && JSON.parse(result);
}

async function update(cluster, path, edit) {
  const { Spec, Version } = await api(cluster, path);
  edit(Spec);
  await api(cluster, `${path}/update?version=${Version.Index}`, Spec);
}

/** Starts 30 tasks per node: one of `shop_web`, 20 of `shop_batch`, and the rest in small services with a secret and a config each. */
async function deploy(cluster) {
  const { nodes } = cluster;
  const create = (kind, Name, spec) =>
    api(cluster, `/${kind}/create`, { Name, Labels: { "com.docker.stack.namespace": Name.split("_")[0] }, ...spec });
  const createService = (name, Replicas) =>
    create("services", name, {
      TaskTemplate: { ContainerSpec: { Image: "hollow" } },
      Mode: { Replicated: { Replicas } },
      UpdateConfig: { Parallelism: Math.ceil(Replicas / UPDATE_SECONDS), Delay: 1e9, Monitor: 1e8 },
    });
  await update(cluster, "/swarm", (spec) => (spec.API = { Enabled: true, Port: cluster.port }));
  await createService("shop_web", nodes);
  await createService("shop_batch", 20 * nodes);
  for (let index = 0; index < nodes; index++) {
    const name = `team${Math.floor(index / 10)}_app${index}`;
    await createService(name, 9);
    for (const kind of ["secrets", "configs"]) await create(kind, name, { Data: btoa("data") });
  }
  await until("all tasks", async () => (await api(cluster, "/swarm/summaries/overview")).Tasks.Running === 30 * nodes);
  await until("the usage of a service", async () => (await api(cluster, "/swarm/summaries/service?service=shop_web")).Usage);
  cluster.taskId = (await api(cluster, "/swarm/summaries/slots?service=shop_batch")).Rows[0].ID;
}

async function logIn(cluster) {
  const [link] = (await api(cluster, "/swarm/login-links", {})).URLs;
  cluster.profile = await newProfile(browser, new URL(link).origin, faults);
  cluster.page = await cluster.profile.newPage();
  await cluster.page.addInitScript(installStopwatch);
  await cluster.page.goto(link);
  await usable(cluster.page);
}

/** Runs in the page. `usableAfter` yields the milliseconds from the last navigation until its screen is usable and laid out. */
function installStopwatch() {
  const start = (startedAt) => {
    window.usableAfter = new Promise((resolve, reject) => {
      const observer = new MutationObserver(() => {
        if (!document.querySelector("main h1") || document.querySelector('[aria-busy="true"]')) return;
        observer.disconnect();
        const failure = document.body.innerText.match(/Log in to|could not be loaded|has failed|Waiting for the cluster/);
        if (failure) reject(new Error(`${location.pathname} shows "${failure}"`));
        resolve(performance.now() - startedAt);
      });
      observer.observe(document, { subtree: true, childList: true, attributes: true });
    });
  };
  start(0);
  addEventListener("popstate", () => start(performance.now()));
}

/** Times a screen when its URL is loaded, and when an open page switches to it. */
async function timeScreen(cluster, screen) {
  const { page } = cluster;
  const path = screen.replace("ID", cluster.taskId);
  const time = async (open) => {
    // After a write the manager cannot reuse an earlier response.
    await update(cluster, "/services/team0_app0", (spec) => (spec.Labels.time = `${Date.now()}`));
    await open();
    await usable(page);
    const milliseconds = await page.evaluate(() => window.usableAfter);
    await visit(page, "blank");
    return milliseconds;
  };
  return { load: await time(() => page.goto(path)), click: await time(() => visit(page, path)) };
}

async function compareScreen(screen) {
  const runs = [];
  while (runs.length < rounds) runs.push({ small: await timeScreen(small, screen), large: await timeScreen(large, screen) });
  const figures = ["load", "click"].map((kind) => {
    const [few, many] = ["small", "large"].map((size) => median(runs.map((run) => run[size][kind])));
    return { text: `${kind} ${many.toFixed()} against ${few.toFixed()} ms`, ratio: many / few };
  });
  report({
    label: `/ui/${screen}, ${large.nodes} against ${small.nodes} nodes`,
    ours: figures.map(({ text }) => text).join(", "),
    ratio: figures.map(({ ratio }) => ratio.toFixed(2)).join(", "),
    target: `≤ ${SLOWDOWN_MAX}`,
    reached: figures.every(({ ratio }) => ratio <= SLOWDOWN_MAX),
  });
}

/** The tabs stay open for all updates, so that a leak adds up. The runs without tabs come before and after them. */
async function measureTabs() {
  const without = [await measureManager([]), await measureManager([])];
  const tabs = [];
  for (const path of TABS) tabs.push(await openTab(path));
  const withTabs = [];
  while (withTabs.length < UPDATES) withTabs.push(await measureManager(tabs));
  await large.profile.close();
  without.push(await measureManager([]));

  const busiest = largest(tabs, ({ rates }) => median(rates));
  report({
    label: `the busiest tab receives, while ${large.nodes} tasks update in ${median(withTabs.map((run) => run.updating.seconds)).toFixed()} s`,
    ours: `${kb(median(busiest.rates))}/s on /ui/${busiest.path}`,
    target: `≤ ${kb(TAB_BYTES_PER_SECOND_MAX)}/s`,
    reached: median(busiest.rates) <= TAB_BYTES_PER_SECOND_MAX,
  });
  const growth = ({ heaps }) => heaps.at(-1) / heaps[UPDATES / 2 - 1];
  const grown = largest(tabs, growth);
  report({
    label: "the heap that grows most, after each update",
    ours: `${grown.heaps.map(kb).join(", ")} on /ui/${grown.path}`,
    ratio: growth(grown).toFixed(2),
    target: `≤ ${HEAP_GROWTH_MAX}`,
    reached: growth(grown) <= HEAP_GROWTH_MAX,
  });
  for (const phase of ["idle", "updating"]) {
    const [open, closed] = [withTabs, without].map((runs) => median(runs.map((run) => run[phase].cores)));
    report({
      label: `${tabs.length} tabs cost the manager, ${phase}`,
      ours: `${percent(open - closed)} of a core: ${percent(open)} against ${percent(closed)} without tabs`,
      target: `≤ ${percent(TABS_CORES_MAX)}`,
      reached: open - closed <= TABS_CORES_MAX,
    });
  }
}

async function openTab(path) {
  const page = await large.profile.newPage();
  const tab = { path, devtools: await large.profile.newCDPSession(page), bytes: 0, rates: [], heaps: [] };
  page.on("websocket", (socket) => socket.on("framereceived", ({ payload }) => (tab.bytes += Buffer.byteLength(payload))));
  await page.goto(path);
  await usable(page);
  return tab;
}

/** Measures an idle period and one update, and adds the traffic and the heap to each tab. */
async function measureManager(tabs) {
  const idle = await measureCpu(() => sleep(IDLE_MS));
  for (const tab of tabs) tab.bytes = 0;
  const updating = await measureCpu(rollUpdate);
  for (const tab of tabs) tab.rates.push(tab.bytes / updating.seconds);
  for (const { path, bytes, devtools, heaps } of tabs) {
    assert(bytes > 0, `/ui/${path} is not live`);
    await devtools.send("HeapProfiler.collectGarbage");
    heaps.push((await devtools.send("Runtime.getHeapUsage")).usedSize);
  }
  return { idle, updating };
}

async function rollUpdate() {
  const path = "/services/shop_web";
  const completedAt = async () => (await api(large, path)).UpdateStatus?.CompletedAt;
  const previous = await completedAt();
  await update(large, path, ({ TaskTemplate }) => (TaskTemplate.ForceUpdate = (TaskTemplate.ForceUpdate ?? 0) + 1));
  await until("the end of the update", async () => ![undefined, previous].includes(await completedAt()));
}

async function measureCpu(step) {
  const cpuSeconds = () => {
    // Fields 14 and 15 are the user and the system time in hundredths of a second.
    const [user, system] = readFileSync(`/proc/${large.pid}/stat`, "utf8").split(" ").slice(13).map(Number);
    return (user + system) / 100;
  };
  const before = cpuSeconds();
  const startedAt = performance.now();
  await step();
  const seconds = (performance.now() - startedAt) / 1000;
  return { seconds, cores: (cpuSeconds() - before) / seconds };
}
