import assert from "node:assert/strict";
import { create, enable, follow, open, read } from "../../../console/tests/user.mjs";

export default {
  async "a RabbitMQ role gets its virtual hosts"(page) {
    const vhosts = { "/": { configure: "", write: "^orders$", read: ".*" } };
    await open(page, "");
    await enable(page, "Enable a secrets engine", "rabbitmq");
    await create(page, "Roles", { Name: "app", Vhosts: JSON.stringify(vhosts) });
    await follow(page, "Get credentials");
    assert.deepEqual((await read("rabbitmq/roles/app")).vhosts, vhosts);
  },
};
