// A user finds a destroyed secret in earlier data, and recovers it, or restores all data and undoes that.
// `VAULT_ADDR` is a development server.

import { deepEqual as same } from "node:assert/strict";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { setTimeout as pause } from "node:timers/promises";
import {
  api,
  check,
  click,
  confirm,
  copied,
  data,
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

async function agree(page, button) {
  await field(page, `Type ${button.toLowerCase()} to confirm`).fill(button.toLowerCase());
  await click(page.getByRole("dialog"), button);
}

// Begins to archive the log, and returns a time that has all writes so far.
async function archiveLog() {
  const folder = mkdtempSync(`${tmpdir()}/archive-`);
  process.on("exit", () => rmSync(folder, { recursive: true, force: true, maxRetries: 3 }));
  const schedule = { interval: "1h", storage_type: "local", path_prefix: folder, local_max_space: 0 };
  await api("DELETE", `${SCHEDULES}/config/hourly`);
  await api("POST", `${SCHEDULES}/config/hourly`, { ...schedule, archive_interval: "1s" });
  for (let attempt = 0; attempt < 600; attempt += 1) {
    await pause(100);
    const { archive_url: url, archive_periods: periods } = await read(`${SCHEDULES}/status/hourly`);
    if (url?.includes(folder) && periods?.[0]) return periods[0].to;
  }
  throw new Error("the log archive has no period");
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

  async "a scheduled snapshot serves a namespace, and a restore"(page) {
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
    await heading(page, "Restore the loaded snapshot (preview)");
    await check(page, "restore-loaded");
    await click(page, "Review the restore");
    await agree(page, "Restore");
    await text(page, "The data was restored.");
    await heading(page, "Load earlier data");
    same(await read("team/kv/app"), { password: "old" });
  },

  async "a secret is shown as it was at a time"(page) {
    await put("bank", { password: "old" });
    const moment = await archiveLog();
    await put("bank", { password: "wrong" });
    await open(page, "secrets/secret/bank");
    await tab(page, "History");
    await submit(page, "Load this time", { "Time (UTC)": moment });
    await recoverAndUnload(page, "bank");
  },

  async "a restore to a time is reviewed, undone, and undone again"(page) {
    await put("till", { password: "old" });
    const moment = await archiveLog();
    await put("till", { password: "new" });
    await open(page, "snapshots/");
    await submit(page, "Review this time", { "Restore to (UTC)": moment });
    const dialog = page.getByRole("dialog");
    await dialog.getByText(/Replace all data.*Changing:.*secret\/till.*replaces everything/s).waitFor();
    await check(page, "restore-review");
    const unloaded = page.waitForResponse((response) => response.request().method() === "DELETE");
    await click(dialog, "Cancel");
    same((await unloaded).ok(), true);
    same(await data("till"), { password: "new" });

    await click(page, "Review this time");
    await agree(page, "Restore");
    await text(page, "The data was restored.");
    same(await data("till"), { password: "old" });
    for (const password of ["new", "old"]) {
      await page.getByRole("button", { name: "Review the undo" }).first().click();
      await agree(page, "Undo");
      await text(page, "The restore was undone.");
      same(await data("till"), { password });
      await check(page, `restore-undone-${password}`);
      // The next round must not find this message.
      await menu(page, "Secrets");
      await menu(page, "Snapshots");
    }
  },
});
