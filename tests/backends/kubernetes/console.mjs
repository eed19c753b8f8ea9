import assert from "node:assert/strict";
import { create, enable, follow, open, read } from "../../../console/tests/user.mjs";

export default {
  async "a Kubernetes role gets its namespaces"(page) {
    await open(page, "");
    await enable(page, "Enable a secrets engine", "kubernetes");
    await create(page, "Roles", { Name: "app", "Allowed kubernetes namespaces": "web", "Service account name": "app" });
    await follow(page, "Get a token");
    assert.deepEqual((await read("kubernetes/roles/app")).allowed_kubernetes_namespaces, ["web"]);
  },
};
