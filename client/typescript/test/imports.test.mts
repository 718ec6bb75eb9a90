// Keeps the modules layered. Type imports count, because a reader has to follow them too.

import assert from "node:assert/strict";
import { readdirSync, readFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { test } from "node:test";
import ts from "typescript";
import { packageDir } from "./helpers.mjs";

const src = join(packageDir, "src");

function importsOf(file: string): string[] {
  const { importedFiles } = ts.preProcessFile(readFileSync(join(src, file), "utf8"));
  const local = importedFiles.map(({ fileName }) => fileName).filter((name) => name.startsWith(".") && name.endsWith(".js"));
  return local.map((name) => join(dirname(file), name.replace(/\.js$/, ".ts")));
}

test("the sources have no import cycle", () => {
  const acyclic = new Set<string>();
  const visit = (file: string, importers: string[]): void => {
    if (acyclic.has(file)) return;
    assert.ok(!importers.includes(file), `import cycle: ${[...importers.slice(importers.indexOf(file)), file].join(" -> ")}`);
    for (const imported of importsOf(file)) visit(imported, [...importers, file]);
    acyclic.add(file);
  };
  for (const file of readdirSync(src, { recursive: true, encoding: "utf8" })) if (file.endsWith(".ts")) visit(file, []);
  assert.ok(importsOf("worker/hold.ts").includes("worker/lease.ts"), "the test overlooks type imports");
});
