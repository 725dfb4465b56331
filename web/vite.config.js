import { svelte } from "@sveltejs/vite-plugin-svelte";
import { readdirSync, readFileSync } from "node:fs";
import { Agent } from "node:https";
import { defineConfig } from "vite";

/** The licenses of the bundled packages require their notices in every copy. */
const licenses = {
  name: "licenses",
  generateBundle() {
    const bundled = [...this.getModuleIds()].flatMap((id) => id.match(/node_modules\/((@[^/]+\/)?[^/]+)/)?.[1] ?? []);
    // The font is no module.
    const names = new Set([...bundled, ...Object.keys(JSON.parse(readFileSync("package.json")).dependencies)]);
    const notices = [...names].sort().map((name) => {
      const file = readdirSync(`node_modules/${name}`).find((file) => /^license/i.test(file));
      return `# ${name}\n\n${readFileSync(`node_modules/${name}/${file}`)}`;
    });
    this.emitFile({ type: "asset", fileName: "licenses.txt", source: notices.join("\n") });
  },
};

const DEMO = `https://swarm.localhost:${process.env.SWARM_DEMO_PORT ?? 8443}`;

/** The manager accepts only its own origin. The request of any other page keeps its origin, so the manager still rejects it. */
function replaceOwnOrigin(forwarded, { headers }) {
  if (headers.origin === `http://${headers.host}`) forwarded.setHeader("origin", DEMO);
}

/** `make web-dev` passes everything outside of the UI to `make demo`, which signs its own certificate. */
const demoProxy = {
  target: DEMO,
  changeOrigin: true,
  secure: false,
  ws: true,
  // The resolver of the system may not know the names under `localhost`.
  agent: new Agent({ autoSelectFamily: false, lookup: (_name, _options, done) => done(null, "127.0.0.1", 4) }),
  configure: (proxy) => proxy.on("proxyReq", replaceOwnOrigin).on("proxyReqWs", replaceOwnOrigin),
};

export default defineConfig({
  base: "/ui/",
  plugins: [svelte(), licenses],
  server: { proxy: { "^/(?!ui/|$)": demoProxy } },
  test: { include: ["src/**/*.test.ts"], unstubGlobals: true },
  build: {
    target: "es2022",
    // The content security policy allows no `data:` URL.
    assetsInlineLimit: 0,
    modulePreload: { polyfill: false },
  },
});
