import assert from "node:assert/strict";
import { create, enable, follow, open, read } from "../../../console/tests/user.mjs";

export default {
  async "a Consul role gets its policies"(page) {
    await open(page, "");
    await enable(page, "Enable a secrets engine", "consul");
    await create(page, "Roles", { Name: "app", "Consul policies": "web" });
    await follow(page, "Get a token");
    assert.deepEqual((await read("consul/roles/app")).consul_policies, ["web"]);
  },
};
