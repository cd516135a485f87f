// Runs real nodes on loopback, with free ports and a temporary directory. The end of this process ends them.

import { type ChildProcess, execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { closeSync, existsSync, mkdtempSync, openSync, readFileSync, rmSync } from "node:fs";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { promisify } from "node:util";
import { eventually } from "./runner";

const BINARY = process.env.PONTOON_BIN ?? "pontoon";
const START_MS = 90_000;
/** Below the ports that the system gives to outgoing connections, so that a stopped node finds its own again. */
const [PORT_MIN, PORT_MAX] = [12_000, 26_000];

export const scratch = mkdtempSync(join(tmpdir(), "pontoon-console-"));
const children = new Set<ChildProcess>();

process.on("exit", () => {
  for (const child of children) child.kill("SIGKILL");
  rmSync(scratch, { recursive: true, force: true, maxRetries: 5 });
});
for (const signal of ["SIGINT", "SIGTERM", "SIGHUP"]) process.on(signal, () => process.exit(1));

function isFree(port: number): Promise<boolean> {
  return new Promise((resolve) => {
    const server = createServer().on("error", () => resolve(false));
    server.listen(port, "127.0.0.1", () => server.close(() => resolve(true)));
  });
}

let nextPort = PORT_MIN + Math.floor(Math.random() * (PORT_MAX - PORT_MIN - 1_000));

async function freePort(): Promise<number> {
  while (!(await isFree((nextPort += 1))));
  return nextPort;
}

async function command(...words: string[]): Promise<string> {
  return (await promisify(execFile)(BINARY, words, { timeout: START_MS })).stdout.trim();
}

export class TestNode {
  private child?: ChildProcess;
  readonly origin: string;
  private readonly folder: string;

  private constructor(
    name: string,
    readonly ports: { sql: number; rpc: number; admin: number },
  ) {
    this.origin = `http://127.0.0.1:${ports.admin}`;
    this.folder = join(scratch, name);
  }

  static async create(name: string): Promise<TestNode> {
    if (!existsSync(BINARY)) throw new Error(`there is no ${BINARY}: build it, or set PONTOON_BIN`);
    return new TestNode(name, { sql: await freePort(), rpc: await freePort(), admin: await freePort() });
  }

  /** Runs `pontoon WORDS` on the node's ports and directory. */
  launch(...words: string[]): void {
    const addresses = Object.entries(this.ports).flatMap(([name, port]) => [`--listen-${name}`, `127.0.0.1:${port}`]);
    const log = openSync(`${this.folder}.log`, "a");
    const child = spawn(BINARY, [...words, "--data-dir", this.folder, ...addresses], { stdio: ["ignore", log, log] });
    closeSync(log);
    child.on("exit", () => children.delete(child));
    children.add((this.child = child));
  }

  start(...flags: string[]): void {
    this.launch("start", ...flags);
  }

  output(): string {
    return readFileSync(`${this.folder}.log`, "utf8");
  }

  async ready(): Promise<void> {
    const isServing = async () => (await fetch(`${this.origin}/health?scope=write`)).ok;
    await eventually("the node serves", isServing, START_MS).catch((error) => {
      throw new Error(`${error}\n${this.output()}`);
    });
  }

  signal(name: NodeJS.Signals): void {
    this.child?.kill(name);
  }

  async kill(): Promise<void> {
    if (!this.child || !children.has(this.child)) return;
    this.child.kill("SIGKILL");
    await once(this.child, "exit");
  }

  /** Runs a command of the command line against this node. */
  command(...words: string[]): Promise<string> {
    return command(...words, "--data-dir", this.folder);
  }

  async link(...flags: string[]): Promise<string> {
    return (await this.command("console", ...flags)).split("\n")[0]?.split(" ").at(-1) ?? "";
  }
}

export type ThreeNodes = [TestNode, TestNode, TestNode];

export async function startCluster(): Promise<ThreeNodes> {
  const nodes: ThreeNodes = [await TestNode.create("n1"), await TestNode.create("n2"), await TestNode.create("n3")];
  const [first, ...others] = nodes;
  first.start();
  await first.ready();
  for (const node of others) {
    node.start("--join", `127.0.0.1:${first.ports.rpc}`, "--join-token", await first.command("node", "token"));
    await node.ready();
  }
  return nodes;
}
