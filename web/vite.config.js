import { svelte } from "@sveltejs/vite-plugin-svelte";
import { readdirSync, readFileSync } from "node:fs";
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

export default defineConfig({
  base: "/ui/",
  plugins: [svelte(), licenses],
  build: {
    target: "es2022",
    // The content security policy allows no `data:` URL.
    assetsInlineLimit: 0,
    modulePreload: { polyfill: false },
    // Svelte moves the annotations of esbuild to places where Rollup cannot read them.
    rollupOptions: { onwarn: (warning, warn) => warning.code === "INVALID_ANNOTATION" || warn(warning) },
  },
});
