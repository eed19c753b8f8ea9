// A user finds a destroyed secret in earlier data, and recovers it. `VAULT_ADDR` is a development server.

import { deepEqual as same } from "node:assert/strict";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { setTimeout as pause } from "node:timers/promises";
import {
  api,
  check,
  confirm,
  copied,
  data,
  destroy,
  downloaded,
  field,
  follow,
  heading,
  menu,
  open,
  put,
  read,
  runCases,
  submit,
  tab,
  text,
} from "./user.mjs";

const SCHEDULES = "sys/storage/raft/snapshot-auto";

async function recoverAndUnload(page, name) {
  await heading(page, "Fields in the snapshot");
  same(await copied(page, "password"), "old");
  await check(page, `history-${name}`);
  await confirm(page, "Recover");
  await text(page, "The secret was recovered.");
  same(await data(name), { password: "old" });
  await confirm(page, "Unload");
  await heading(page, "Load earlier data");
}

await runCases({
  async "a destroyed secret comes back from a file"(page) {
    await put("shop", { password: "old" });
    await open(page, "snapshots/");
    const buffer = await downloaded(page, "Download a snapshot");
    await api("DELETE", "secret/metadata/shop");
    await field(page, "File to load").setInputFiles({ name: "a.snap", mimeType: "application/gzip", buffer });
    await submit(page, "Load this file");
    await heading(page, "Loaded snapshot");
    await menu(page, "Secrets");
    await follow(page, "secret/");
    await tab(page, "History");
    await follow(page, "shop");
    await recoverAndUnload(page, "shop");
  },

  async "a scheduled snapshot serves a namespace, a rollback and its undo"(page) {
    await api("POST", "sys/namespaces/team", {});
    await api("POST", "team/sys/mounts/kv", { type: "kv" });
    await api("POST", "team/kv/app", { password: "old" });
    const folder = mkdtempSync(`${tmpdir()}/snapshots-`);
    process.on("exit", () => rmSync(folder, { recursive: true, force: true, maxRetries: 3 }));
    await api("POST", `${SCHEDULES}/config/daily`, {
      interval: "24h",
      storage_type: "local",
      path_prefix: folder,
      local_max_space: 0,
    });
    for (let attempt = 0; !(await read(`${SCHEDULES}/status/daily`)).last_snapshot_end && attempt < 600; attempt += 1)
      await pause(100);
    await api("POST", "team/kv/app", { password: "new" });
    await open(page, "secrets/kv/app?namespace=team");
    await tab(page, "History");
    await submit(page, "Load this time", { "Time (UTC)": "latest" });
    await heading(page, "Fields in the snapshot");
    same(await copied(page, "password"), "old");

    await page.goto("about:blank");
    await open(page, "snapshots/");
    for (const password of ["old", "new"]) {
      await heading(page, "Roll the cluster back (preview)");
      await check(page, `rollback-${password}`);
      await destroy(page, "Roll back", "rollback");
      await heading(page, "Load earlier data");
      same(await read("team/kv/app"), { password });
      if (password === "old") await page.getByRole("button", { name: "Load the replaced data" }).click();
    }
  },

  async "a secret is shown as it was at a time"(page) {
    await put("bank", { password: "old" });
    const folder = mkdtempSync(`${tmpdir()}/archive-`);
    process.on("exit", () => rmSync(folder, { recursive: true, force: true, maxRetries: 3 }));
    const schedule = { interval: "1h", storage_type: "local", path_prefix: folder, local_max_space: 0 };
    await api("POST", `${SCHEDULES}/config/hourly`, { ...schedule, archive_interval: "1s" });
    let moment;
    for (let attempt = 0; !moment && attempt < 600; attempt += 1) {
      await pause(100);
      moment = (await read(`${SCHEDULES}/status/hourly`)).archive_periods?.[0]?.to;
    }
    await put("bank", { password: "wrong" });
    await open(page, "secrets/secret/bank");
    await tab(page, "History");
    await submit(page, "Load this time", { "Time (UTC)": moment });
    await recoverAndUnload(page, "bank");
  },
});
