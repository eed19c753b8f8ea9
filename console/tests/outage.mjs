// No page shows old data as present while nodes fail. `VAULT_ADDR` is a standby of three nodes. `NODES` has the process ids
// of the leader, the other standby and that node, which this script kills.

import assert from "node:assert/strict";
import { menu, open, runCases, text } from "./user.mjs";

const [leader, other, own] = process.env.NODES.split(" ").map(Number);

await runCases({
  async "the leader dies, then the quorum, then the page's node"(page) {
    const nodes = page.getByRole("table", { name: "Nodes" }).getByRole("row");
    const green = page.getByRole("main").locator(".badge.good");
    await open(page, "cluster/");
    await green.nth(2).waitFor();
    const pages = await page.getByRole("navigation", { name: "Pages" }).getByRole("link").allTextContents();

    process.kill(leader, "SIGKILL");
    const dead = nodes.filter({ hasText: "not healthy" });
    await dead.waitFor();
    assert.match(await dead.innerText(), /distance is unknown| \d entries behind/);

    process.kill(other, "SIGKILL");
    await page
      .locator(".message.bad")
      .getByText(/quorum/)
      .first()
      .waitFor();
    await green.first().waitFor({ state: "detached" });

    process.kill(own, "SIGKILL");
    for (const name of pages) {
      await menu(page, name);
      await text(page, "What you see is not current");
      assert.equal(await green.count(), 0, name);
    }
  },
});
