// The console offers what a token may do, and nothing else. `VAULT_ADDR` is a development server.

import assert from "node:assert/strict";
import {
  api,
  CONSOLE,
  check,
  click,
  confirm,
  data,
  destroy,
  fact,
  field,
  follow,
  heading,
  menu,
  open,
  put,
  runCases,
  submit,
  tab,
  text,
  tokenFor,
} from "./user.mjs";

const policy = (rules) =>
  Object.entries(rules)
    .map(([path, names]) => `path "${path}" { capabilities = ${JSON.stringify(names.split(" "))} }`)
    .join("\n");

const setPolicy = (name, rules) => api("PUT", `sys/policies/acl/${name}`, { policy: policy(rules) });

// Compares all links and buttons of the page, except the path above its title. The page must show no error.
async function offers(page, names) {
  await page.getByText("Loading…").first().waitFor({ state: "hidden" });
  const shown = await page.locator("main :is(a, button):not(.trail a):visible").allTextContents();
  assert.deepEqual(shown.filter(Boolean), names);
  assert.equal(await page.locator(".message.bad").count(), 0);
}

await runCases({
  async "a reader of two folders browses and searches, and is offered no change"(page) {
    for (const name of ["team/db", "shared/db", "other/db"]) await put(name, { password: "first" });
    const rules = {
      "secret/data/team/*": "read",
      "sys/mounts/other/tune": "update",
      "secret/metadata/team/*": "read list",
      "secret/+/shared/*": "read list",
    };
    await open(page, "", await tokenFor("reader", policy(rules)));
    await heading(page, "Secrets");
    await offers(page, ["cubbyhole/", "secret/"]);
    await follow(page, "secret/");
    await heading(page, "secret/");
    await offers(page, ["Secrets", "open a secret by its name", "shared/", "team/"]);
    await check(page, "reader-mount");
    await field(page, "Search names and metadata").fill("db");
    await text(page, "team/db");
    await offers(page, ["Secrets", "shared/db", "team/db"]);
    await follow(page, "team/db");
    await heading(page, "Version 1");
    const tabs = ["Data", "Versions", "Metadata", "Compare"];
    await offers(page, [...tabs, "Show as JSON", "Show", "Copy"]);
    await tab(page, "Versions");
    await text(page, "readable");
    await offers(page, [...tabs, "Version 1"]);
    await tab(page, "Metadata");
    await text(page, "permission to change these settings");
    await check(page, "reader-metadata");
    await page.goto(`${CONSOLE}#/secrets/secret/team/none`);
    await text(page, "This secret does not exist.");

    // A new permission needs no new sign-in.
    await setPolicy("reader", { ...rules, "secret/data/team/db": "read delete" });
    await page.goBack();
    await tab(page, "Data");
    await confirm(page, "Delete this version");
    await text(page, "This version is deleted.");
    await offers(page, ["Data", "Versions", "Metadata"]);
  },

  async "the console and the server choose the same rule"(page) {
    const rules = {
      "secret/*": "read update",
      "secret/data/a/*": "read",
      "secret/data/a/+": "read update",
      "secret/data/a/b": "read",
      "secret/data/+/+/c": "read",
      "secret/data/+/b/c": "read update",
      "secret/data/x*": "read",
      "secret/data/+/y*": "read",
      "secret/data/+/yz*": "read update",
    };
    const token = await tokenFor("priorities", policy(rules));
    await open(page, "", token);
    for (const name of ["top", "a/b", "a/c", "a/b/c", "b/b/c", "b/a/c", "xy", "Xy", "b/ya", "b/yza"]) {
      await put(name, { a: "b" });
      await page.goto(`${CONSOLE}#/secrets/secret/${name}`);
      await heading(page, name);
      await heading(page, "Version 1");
      const { capabilities } = await api("POST", "sys/capabilities-self", { path: `secret/data/${name}` }, token);
      assert.equal(await page.getByRole("button", { name: "Edit" }).isVisible(), capabilities.includes("update"), name);
    }
  },

  async "an engine offers only the permitted actions and roles"(page) {
    for (const type of ["pki", "database"]) await api("POST", `sys/mounts/${type}`, { type });
    for (const name of ["web", "mail"]) await api("POST", `pki/roles/${name}`, { allow_any_name: true });
    const rules = { "database/creds/app": "read", "pki/issue/web": "update", "pki/roles/*": "read list" };
    await open(page, "secrets/database/", await tokenFor("client", policy(rules)));
    await heading(page, "Actions");
    await offers(page, ["Overview", "All endpoints", "Get credentials"]);
    await follow(page, "Get credentials");
    await click(page, "app");
    assert.equal(await field(page, "Name").inputValue(), "app");
    await check(page, "permitted-role");
    await menu(page, "Secrets");
    await follow(page, "pki/");
    await heading(page, "Actions");
    const tabs = ["Overview", "Roles", "All endpoints"];
    await offers(page, [...tabs, "Roles", "Issue a certificate"]);
    await tab(page, "Roles");
    await text(page, "mail");
    await offers(page, [...tabs, "mail", "web"]);
    await follow(page, "mail");
    await fact(page, "Allow any name").waitFor({ state: "attached" });
    await offers(page, tabs);
  },

  async "an auditor is offered no change"(page) {
    await open(page, "", await tokenFor("auditor", policy({ "*": "read list sudo" })));
    for (const [name, offered] of [
      ["Cluster", []],
      ["Snapshots", ["Download a snapshot"]],
      ["Auth methods", []],
    ]) {
      await menu(page, name);
      await heading(page, name);
      await offers(page, offered);
    }
    await menu(page, "Policies");
    await follow(page, "default");
    await text(page, "permission to change this policy");
    await page.getByRole("button", { name: "Version 1" }).waitFor();
    await offers(page, ["Copy", "Version 1"]);
    await check(page, "reader-policy");
  },

  async "a token that may not read its rules is offered everything"(page) {
    await put("blind", { a: "b" });
    const rules = { "secret/data/blind": "read update", "sys/internal/ui/resultant-acl": "deny" };
    await open(page, "secrets/secret/blind", await tokenFor("blind", policy(rules)));
    for (const button of ["Edit", "Save"]) await click(page, button);
    await heading(page, "Version 2");
  },

  async "a folder is listed if the server allows the list"(page) {
    const rules = {
      "secret/metadata/lists/+": "list",
      "secret/metadata/lists/bare/*": "read",
      "secret/metadata/lists/denied/*": "deny",
      "secret/metadata/lists/exact": "read",
      "secret/metadata/+": "read",
    };
    const limited = 'path "secret/metadata/limited/*" { capabilities = ["list"]\npagination_limit = 5000 }';
    const token = await tokenFor("lister", `${policy(rules)}\n${limited}`);
    await open(page, "", token);
    const folders = { "lists/bare/": true, "lists/denied/": false, "lists/exact/": false, "limited/": true };
    for (const [folder, isListed] of Object.entries(folders)) {
      await put(`${folder}entry`, { a: "b" });
      const listing = api("GET", `secret/metadata/${folder}?list=true&limit=10`, undefined, token);
      await (isListed ? listing : assert.rejects(listing, /403/));
      await page.goto(`${CONSOLE}#/secrets/secret/${folder}`);
      await heading(page, `secret/${folder}`);
      await offers(page, ["Secrets", isListed ? "entry" : "open a secret by its name"]);
    }
  },

  async "the permission to patch allows an edit"(page) {
    await put("patched", { kept: null, removed: "a", nested: { a: 1, b: 2 }, text: "a" });
    await open(page, "secrets/secret/patched", await tokenFor("patcher", policy({ "secret/data/*": "read patch" })));
    for (const button of ["Edit", "Edit as JSON"]) await click(page, button);
    await submit(page, "Save", { JSON: '{"text": null}' });
    await text(page, "a patch cannot set text to null");
    await put("patched", { ...(await data("patched")), theirs: "a" });
    const wanted = { kept: null, nested: { a: 3 }, text: {}, added: [null] };
    await submit(page, "Save", { JSON: JSON.stringify(wanted) });
    await click(page, "Overwrite their change");
    await heading(page, "Version 3");
    assert.deepEqual(await data("patched"), wanted);
  },

  async "a group's templated rules create and destroy without a read"(page) {
    const own = "{{identity.entity.name}}/*";
    await setPolicy("own", { [`secret/data/${own}`]: "create", [`secret/metadata/${own}`]: "list delete" });
    await api("POST", "sys/auth/members", { type: "userpass" });
    await api("POST", "auth/members/users/ann", { password: "a long one" });
    const { auth } = await api("POST", "auth/members/login/ann", { password: "a long one" });
    await api("POST", `identity/entity/id/${auth.entity_id}`, { name: "ann" });
    await api("POST", "identity/group", { name: "members", policies: "own", member_entity_ids: [auth.entity_id] });
    await open(page, "secrets/secret/", auth.client_token);
    await follow(page, "ann/");
    await heading(page, "secret/ann/");
    await follow(page, "Create a secret");
    await submit(page, "Continue", { "Secret path": "note" });
    await click(page, "Write without reading");
    await submit(page, "Save", { "Name of field 1": "a", "Value of a": "b" });
    await click(page, "Replace");
    await text(page, "Saved as a new version.");
    assert.deepEqual(await data("ann/note"), { a: "b" });
    await tab(page, "Destroy");
    await destroy(page, "Destroy the secret", "ann/note");
    await text(page, "This folder is empty.");
  },

  async "Leases offers only the permitted buttons"(page) {
    await api("POST", "auth/token/roles/leased", {});
    await api("POST", "auth/token/create/leased", { policies: ["default"], ttl: "1h" });
    const folder = "auth/token/create/leased/";
    const [lease] = (await api("GET", `sys/leases/lookup/${folder}?list=true`)).data.keys;
    const rules = {
      "sys/leases/lookup/*": "list sudo",
      "sys/leases/revoke-prefix/*": "update",
      "sys/leases/renew": "deny",
    };
    await open(page, `leases/${folder}`, await tokenFor("leases", policy(rules)));
    await text(page, lease);
    await offers(page, [lease, "Continue"]);
    await follow(page, lease);
    await fact(page, "Issued").waitFor();
    await offers(page, []);
    await setPolicy("leases", {
      "sys/leases/lookup/*": "list sudo",
      "sys/leases/revoke-prefix/*": "update sudo",
      [`sys/leases/revoke/${folder}*`]: "update",
    });
    await page.goBack();
    await text(page, "Revoke all");
    await follow(page, lease);
    await fact(page, "Issued").waitFor();
    await offers(page, ["Revoke"]);
    await confirm(page, "Revoke");
    await text(page, "The lease was revoked.");
    await assert.rejects(api("POST", "sys/leases/lookup", { lease_id: folder + lease }), /invalid lease/);
  },

  async "Tokens offers only the permitted buttons"(page) {
    const rules = { "auth/token/accessors": "list sudo", "auth/token/lookup-accessor": "update" };
    await open(page, "tokens/", await tokenFor("tokens", policy(rules)));
    await text(page, "Name and accessor");
    await offers(page, ["Tokens", "All endpoints"]);
    await setPolicy("tokens", { ...rules, "auth/token/create": "update", "auth/token/revoke-accessor": "update" });
    await menu(page, "Tools");
    await heading(page, "Tools");
    await menu(page, "Tokens");
    for (const name of ["Create a token", /^Revoke$/]) await text(page, name);
  },

  async "Tools offers only the permitted tools"(page) {
    await open(page, "tools/", await tokenFor("tools", policy({ "sys/wrapping/wrap": "deny" })));
    await text(page, "permission to wrap secrets");
    await text(page, "Hash");
    await offers(page, ["Wrap", "Unwrap", "Hash", "See your permissions"]);
  },
});
