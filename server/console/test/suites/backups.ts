// Backups, restores and the control of jobs.

import assert from "node:assert/strict";
import { join } from "node:path";
import { SqlClient } from "../harness/client";
import { inspect } from "../harness/inspect";
import { scratch } from "../harness/nodes";
import type { Scene } from "../harness/stage";

export async function backups({ stage, nodes, tab, sql }: Scene): Promise<void> {
  const field = (label: string) => tab.dialog.getByLabel(label, { exact: true });
  const folder = join(scratch, "ann's backups");
  const checksum = "SELECT count(*), sum(total) FROM orders";

  await stage.test("a backup is taken and restored", async () => {
    const before = await sql.run(checksum);
    await tab.open("jobs");
    await tab.button("Back up now").click();
    await field("Location").fill(folder);
    await field("Passphrase").fill("short");
    await tab.button("Back up", tab.dialog).click();
    await tab.sees("at least 8 characters", tab.dialog);
    await field("Passphrase").fill("it's a \\ secret");
    await tab.confirm("Back up");
    await tab.sees("succeeded", tab.row("backup of the cluster"));
    await sql.run("DELETE FROM orders WHERE order_id > 500");

    await tab.button("Restore").click();
    assert.equal(await field("Location").inputValue(), folder);
    await field("New name").fill("Shop before");
    await field("Passphrase").fill("it's a \\ secret");
    await inspect(tab, "loaded-restore");
    await tab.confirm("Restore");
    await tab.sees("succeeded", tab.row("restore of"));
    const restored = await SqlClient.connect(nodes[2].ports.sql, "Shop before");
    assert.deepEqual(await restored.run(checksum), before);
    restored.close();

    await tab.button("Restore").click();
    await field("Contents").selectOption("A table");
    await field("Table").fill("orders");
    await field("New name").fill("orders_before");
    await field("Passphrase").fill("it's a \\ secret");
    await tab.confirm("Restore");
    await tab.sees("succeeded", tab.row(/restore of .*orders/));
    assert.deepEqual(await sql.run(`${checksum}_before`), before);

    await tab.open("data");
    await tab.page.getByLabel("Database").selectOption("Shop before");
    await tab.sees("Tables of Shop before");
  });

  await stage.test("a schedule is set, paused, resumed and ended", async () => {
    const schedules = tab.region("Schedules");
    const state = () => sql.run("SELECT state FROM pontoon_internal.jobs WHERE kind = 'backup schedule'");
    await tab.open("jobs");
    await tab.button("Schedule backups").click();
    await field("Contents").selectOption("The database postgres");
    await field("Location").fill(join(scratch, "scheduled"));
    await tab.confirm("Schedule");
    await tab.sees("running", schedules);
    await inspect(tab, "loaded-jobs");
    await tab.button("Pause", schedules).click();
    await tab.sees("paused", schedules);
    assert.deepEqual(await state(), ["paused"]);
    await tab.button("Resume", schedules).click();
    await tab.sees("running", schedules);
    await tab.button("End", schedules).click();
    await tab.confirm("End the schedule");
    await tab.sees("cancelled", tab.row("scheduled backups"));
    assert.deepEqual(await state(), ["cancelled"]);
  });

  await stage.test("a running job shows its progress, and is cancelled", async () => {
    await sql.run(`BACKUP TO '${join(scratch, "slow")}' WITH (detached, rate = '200B')`);
    await tab.open("jobs");
    await tab.sees(/^\d+ %/, tab.row("/slow"));
    await tab.button("Cancel", tab.row("/slow")).click();
    await tab.confirm("Cancel the job");
    await tab.sees("cancelled", tab.row("/slow"));
  });
}
