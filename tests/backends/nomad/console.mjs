import assert from "node:assert/strict";
import { create, enable, follow, open, read } from "../../../console/tests/user.mjs";

export default {
  async "a Nomad role gets its policies"(page) {
    await open(page, "");
    await enable(page, "Enable a secrets engine", "nomad");
    await create(page, "Roles", { Name: "app", Policies: "web" });
    await follow(page, "Get a token");
    assert.deepEqual((await read("nomad/role/app")).policies, ["web"]);
  },
};
