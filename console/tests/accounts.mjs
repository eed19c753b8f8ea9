// The forms for LDAP and MongoDB, and the cases in the folders of tests/backends. `VAULT_ADDR` is a development server, and
// `LDAP_URL` the directory of tests/it/logins/openldap.rs. tests/accounts checks the other services themselves.

import assert from "node:assert/strict";
import { existsSync, readdirSync } from "node:fs";
import { check, copied, create, enable, field, follow, open, read, runCases, submit, tab, text } from "./user.mjs";

const DN = "dn: cn={{.Username}},ou=people,dc=shop";

async function enableEngine(page, type) {
  await open(page, "");
  await enable(page, "Enable a secrets engine", type);
}

const BACKENDS = new URL("../../tests/backends/", import.meta.url);
const files = readdirSync(BACKENDS).map((name) => new URL(`${name}/console.mjs`, BACKENDS));
const modules = await Promise.all(files.filter((file) => existsSync(file)).map((file) => import(file)));

await runCases({
  ...Object.assign({}, ...modules.map((module) => module.default)),

  async "an LDAP account is created, and a shared one is lent"(page) {
    await enableEngine(page, "ldap");
    await follow(page, "Directory");
    await submit(page, "Save", {
      URL: process.env.LDAP_URL,
      "Bind DN": "cn=admin,dc=shop",
      "Bind pass": "sesame",
      "User DN": "ou=people,dc=shop",
    });
    await text(page, "Saved.");
    await create(page, "Dynamic roles", {
      Name: "app",
      "Creation LDIF": `${DN}\nobjectClass: person\ncn: {{.Username}}\nsn: app\nuserPassword: {{.Password}}`,
      "Deletion LDIF": `${DN}\nchangetype: delete`,
    });
    await follow(page, "Get credentials");
    await submit(page, "Get credentials");
    assert.equal(await page.getByText(await copied(page, "Password")).count(), 0);
    await check(page, "ldap-credentials");

    await create(page, "Shared accounts", { Name: "pool", "Service account names": "Bob" });
    await follow(page, "Check out");
    await submit(page, "Check out");
    assert.ok(await copied(page, "Password"));
    assert.equal((await read("ldap/library/pool/status")).Bob.available, false);
  },

  async "a connection can be one to MongoDB"(page) {
    await enableEngine(page, "database");
    await tab(page, "Connections");
    await follow(page, "Create");
    await page.getByText("More options").click();
    await field(page, "Verify connection").uncheck();
    await submit(page, "Create", {
      Name: "shop",
      "Plugin name": "mongodb-database-plugin",
      "Connection URL": "mongodb://127.0.0.1:1/admin",
    });
    await follow(page, "Rotate the root password");
    assert.equal((await read("database/config/shop")).plugin_name, "mongodb-database-plugin");
  },
});
