// Bundles the console into the folder of its argument. The output depends only on the sources and the lock file.

import { copyFileSync, mkdirSync, readFileSync, readdirSync, writeFileSync } from "node:fs";
import { join, resolve } from "node:path";
import { fileURLToPath } from "node:url";
import { build } from "esbuild";

const home = fileURLToPath(new URL(".", import.meta.url));
const target = resolve(process.argv[2] ?? join(home, "dist"));

/** The name, version and licence text of an installed package. */
function licence(name) {
  const folder = join(home, "node_modules", name);
  const { version } = JSON.parse(readFileSync(join(folder, "package.json"), "utf8"));
  const file = readdirSync(folder).find((entry) => /^licen[cs]e/i.test(entry));
  if (!file) throw new Error(`${name} has no licence file`);
  return `${name} ${version}\n\n${readFileSync(join(folder, file), "utf8").replaceAll("\r", "").trim()}\n`;
}

const { metafile, outputFiles } = await build({
  absWorkingDir: home,
  entryPoints: ["src/main.tsx", "src/styles/main.css"].map((path) => ({ in: path, out: "console" })),
  outdir: target,
  bundle: true,
  minify: true,
  lineLimit: 500,
  target: ["chrome116", "firefox124", "safari17.4"],
  legalComments: "none",
  metafile: true,
  write: false,
});

const packages = Object.keys(metafile.inputs).flatMap(
  (path) => path.match(/(?<=node_modules\/)(@[^/]+\/)?[^/]+/g) ?? [],
);
const licences = [...new Set(packages)].sort().map(licence);

mkdirSync(target, { recursive: true });
for (const { path, contents } of outputFiles) writeFileSync(path, contents);
for (const file of ["index.html", "icon.svg"]) copyFileSync(join(home, "static", file), join(target, file));
const sections = ["The console of Pontoon contains these packages.\n", ...licences];
writeFileSync(join(target, "licenses.txt"), sections.join(`\n${"-".repeat(80)}\n`));
