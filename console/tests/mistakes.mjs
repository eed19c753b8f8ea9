// What goes wrong around a user, and what a user does wrong, in headless Chromium: nothing is lost, and the page says what
// has happened. `VAULT_ADDR` is a development server of three nodes with the root token `VAULT_TOKEN` and the share
// `UNSEAL_KEY`.

import { deepEqual as same } from "node:assert/strict";
import { createHmac } from "node:crypto";
import { mkdtempSync } from "node:fs";
import { tmpdir } from "node:os";
import {
  api,
  breadcrumb,
  CONSOLE,
  check,
  click,
  confirm,
  copied,
  data,
  follow,
  heading,
  open,
  put,
  read,
  runCases,
  signIn,
  submit,
  text,
  tokenFor,
} from "./user.mjs";

const save = (page) => page.getByRole("button", { name: "Save", exact: true }).click();

async function fill(page, number, name, value) {
  await page.getByLabel(`Name of field ${number}`).fill(name);
  // The label of the value has the name, which two fields may share.
  await page
    .locator(".pair")
    .nth(number - 1)
    .locator("input, textarea")
    .nth(1)
    .fill(value);
}

await runCases({
  async "an existing policy is opened by a name with capitals"(page) {
    await api("PUT", "sys/policies/acl/reader", { policy: 'path "kept" { capabilities = ["read"] }' });
    await open(page, "policies/");
    await follow(page, "Create a policy");
    await submit(page, "Continue", { "Policy name": "Reader" });
    await page.getByLabel("Rules").waitFor();
    same(await page.getByLabel("Rules").inputValue(), 'path "kept" { capabilities = ["read"] }');
  },

  async "a login with a second factor"(page) {
    await api("POST", "sys/auth/people", { type: "userpass" });
    await api("POST", "auth/people/users/eve", { password: "a long one" });
    const accessor = (await api("GET", "sys/auth")).data["people/"].accessor;
    const entity = (await api("POST", "identity/entity", { name: "eve" })).data.id;
    await api("POST", "identity/entity-alias", { name: "eve", canonical_id: entity, mount_accessor: accessor });
    const method = (await api("POST", "identity/mfa/method/totp", { issuer: "Example", method_name: "phone" })).data;
    const wanted = { method_id: method.method_id, entity_id: entity };
    const { url } = (await api("POST", "identity/mfa/method/totp/admin-generate", wanted)).data;
    const rule = { mfa_method_ids: [method.method_id], auth_method_accessors: [accessor] };
    await api("POST", "identity/mfa/login-enforcement/people", rule);

    await page.goto(CONSOLE);
    await page.getByLabel("Username and password").check();
    await page.getByLabel("Username", { exact: true }).fill("eve");
    await page.getByLabel("Password", { exact: true }).fill("a long one");
    await page.getByLabel("Mount path").fill("people");
    await page.getByRole("button", { name: "Sign in" }).click();
    await page.getByLabel("Passcode for phone").fill(code(new URL(url).searchParams.get("secret")));
    await page.getByRole("button", { name: "Continue" }).click();
    await page.getByRole("heading", { name: "Secrets" }).waitFor();
    await page.getByRole("link", { name: "secret/" }).waitFor({ state: "detached" });
  },

  async "a secret is saved without access to its metadata"(page) {
    await put("plain", { password: "first" });
    const rules = 'path "secret/data/plain" { capabilities = ["read", "update"] }';
    await open(page, "secrets/secret/plain", await tokenFor("plain", rules));
    await click(page, "Edit");
    await page.getByLabel("Value of password").fill("second");
    await save(page);
    await page.getByText("Saved as a new version.").waitFor();
    same(await data("plain"), { password: "second" });
  },

  async "a schedule of snapshots is created and changed"(page) {
    await open(page, "snapshots/");
    await follow(page, "Add a schedule");
    await submit(page, "Add", {
      Name: "hourly",
      "Path prefix": mkdtempSync(`${tmpdir()}/snapshots-`),
      "Archive interval": "1m",
    });
    await heading(page, "Snapshots");
    await text(page, "this server keeps its snapshots in memory");
    await follow(page, "hourly");
    await submit(page, "Save", { Interval: "1h" });
    await text(page, "Saved.");
    await check(page, "schedule");
    const { interval, retain, archive_interval } = await read("sys/storage/raft/snapshot-auto/config/hourly");
    same([interval, retain, archive_interval], [3600, 28, 60]);
    await breadcrumb(page, "Snapshots");
    await confirm(page, "Delete");
    await text(page, "There is no schedule yet.");
  },

  async "a user without more than the policy default learns the reason of a denial"(page) {
    await put("team/db", { password: "first" });
    await put("team/vault", { password: "second" });
    await api("PUT", "sys/policies/acl/foreign", { policy: 'path "secret/data/foreign" { capabilities = ["read"] }' });
    const rules = `path "secret/wrong/*" { capabilities = ["read"] }
      path "secret/+/team/*" { capabilities = ["read", "list"] }
      path "secret/metadata/team/*" { capabilities = ["list"] }
      path "secret/data/team/vault" { capabilities = ["deny"] }`;
    await open(page, "secrets/secret/", await tokenFor("team", rules));
    // The user may not list the mount, but finds the folder of the policy.
    await follow(page, "team/");
    await follow(page, "vault");
    await click(page, "Why was this denied?");
    await text(page, "This rule forbids the path.");
    await page.goto(`${CONSOLE}#/secrets/secret/wrong/db`);
    await heading(page, "wrong/db");
    await click(page, "Why was this denied?");
    await text(page, 'this rule needs "data/"');
    same(await page.getByText("foreign").count(), 0);

    await click(page, "Sign out");
    await signIn(page, (await api("POST", "auth/token/create", { policies: ["default"] })).auth.client_token);
    await heading(page, "Secrets");
    await page.goto(`${CONSOLE}#/policies/foreign`);
    await click(page, "Why was this denied?");
    await text(page, "needs read on sys/policies/acl/foreign. Your policies (default) allow nothing there.");
    same(await page.getByText("secret/data/foreign").count(), 0);
  },

  async "names with percent signs"(page) {
    await put("percent/100%25", { it: "one" });
    await put("percent/x%20%2525%20y", { it: "two" });
    await open(page, "secrets/secret/percent/");
    for (const [name, value] of [
      ["100%", "one"],
      ["x %25 y", "two"],
    ]) {
      await page.getByRole("link", { name, exact: true }).click();
      await page.getByRole("heading", { level: 1, name: `percent/${name}`, exact: true }).waitFor();
      same(await copied(page, "it"), value);
      await breadcrumb(page, "percent");
    }
  },

  async "no field is lost, and no empty version is made"(page) {
    await open(page, "secrets/secret/fields");
    await save(page);
    await page.getByText("enter the name and the value of a field first").waitFor();
    await fill(page, 1, "user", "ann");
    await fill(page, 2, "user", "bob");
    await save(page);
    await page.getByText("two fields have the name user").waitFor();
    await page.getByLabel("Name of field 2").fill("");
    await save(page);
    await page.getByText("a value has no name").waitFor();
    await page.getByLabel("Name of field 2").fill("other");
    await save(page);
    await page.getByText("Saved as a new version.").waitFor();
    same(await data("fields"), { other: "bob", user: "ann" });
    same((await api("GET", "secret/metadata/fields")).data.current_version, 1);
  },

  async "the search looks at all tokens"(page) {
    const make = (display_name) => api("POST", "auth/token/create", { display_name, policies: ["default"] });
    const names = Array.from({ length: 120 }, (_, at) => `job-${at}-end`);
    for (let at = 0; at < names.length; at += 20) await Promise.all(names.slice(at, at + 20).map(make));
    await open(page, "tokens/");
    for (const name of ["job-3-end", "job-64-end", "job-118-end", "job-119-end"]) {
      await page.getByLabel("Search for").fill(name);
      await page.getByRole("cell", { name: `token-${name}` }).waitFor();
    }
  },

  async "a page says that it is loading, and that the server is gone"(page) {
    await put("slow/one", { a: "b" });
    const request = new Promise((held) => page.route("**/v1/secret/metadata/slow/**", held));
    await open(page, "secrets/secret/slow/");
    const held = await request;
    await page.getByText("Loading").waitFor();
    same(await page.getByText("This folder is empty.").count(), 0);
    await held.continue();
    await page.getByRole("link", { name: "one" }).waitFor();
    await page.route("**/v1/**", (route) => route.abort());
    await page.getByText("The server does not answer.").waitFor();
    await page.unroute("**/v1/**");
    await page.getByText("The server does not answer.").waitFor({ state: "detached" });
  },

  async "an edit survives the end of the token"(page) {
    await put("long", { text: "first" });
    const rules = 'path "secret/*" { capabilities = ["read", "update", "list"] }';
    const token = await tokenFor("long", rules);
    await open(page, "secrets/secret/long", token);
    await click(page, "Edit");
    await page.getByLabel("Value of text").fill("second");
    await api("POST", "auth/token/revoke", { token });
    await save(page);
    await page.getByRole("heading", { name: "Your token no longer works" }).waitFor();
    await signIn(page, await tokenFor("long", rules));
    await save(page);
    await page.getByText("Saved as a new version.").waitFor();
    same(await data("long"), { text: "second" });
  },

  async "the next user does not see the page of an ended token"(page) {
    await put("payroll", { text: "first" });
    const token = await tokenFor("payroll", 'path "secret/data/payroll" { capabilities = ["read"] }');
    await open(page, "secrets/secret/payroll", token);
    await click(page, "Show text");
    await api("POST", "auth/token/revoke", { token });
    await page.goto(`${CONSOLE}#/secrets/secret/payroll?tab=metadata`);
    await heading(page, "Your token no longer works");
    await signIn(page, await tokenFor("other", 'path "secret/data/other" { capabilities = ["read"] }'));
    await heading(page, "Secrets");
    same(await page.getByText("first").count(), 0);
  },

  async "a user who may not read is asked before a creation"(page) {
    await api("POST", "sys/auth/staff", { type: "userpass" });
    const rules = 'path "auth/staff/users/*" { capabilities = ["create", "update", "list"] }';
    await open(page, "logins/staff/?tab=users&create=yes", await tokenFor("helpdesk", rules));
    await submit(page, "Create", { Username: "ann", Password: "a long one" });
    await text(page, "If it exists, this request changes it.");
    await click(page.getByRole("dialog"), "Create");
    await heading(page, "ann");
    await api("POST", "auth/staff/login/ann", { password: "a long one" });
  },

  async "two people edit one policy"(page) {
    const rule = (path) => `path "${path}" { capabilities = ["read"] }`;
    await api("PUT", "sys/policies/acl/shared", { policy: rule("first") });
    await open(page, "policies/shared");
    await page.getByLabel("Rules").fill(rule("mine"));
    await api("PUT", "sys/policies/acl/shared", { policy: rule("theirs"), ttl: "1h", cas_required: true, cas: 1 });
    const { expiration } = await read("sys/policies/acl/shared");
    await save(page);
    await text(page, "somebody else has changed this policy");
    same(await copied(page, "their rules"), rule("theirs"));
    await save(page);
    await text(page, "The policy was saved.");
    const saved = await read("sys/policies/acl/shared");
    same(
      [saved.policy, Date.parse(saved.expiration), saved.cas_required],
      [rule("mine"), Date.parse(expiration), true],
    );
  },

  async "two people edit one secret"(page) {
    await put("shared", { user: "ann", password: "first" });
    for (const [choice, result] of [
      ["Discard my edit", { password: "first", user: "theirs" }],
      ["Overwrite their change", { password: "mine, corrected", user: "theirs" }],
    ]) {
      await open(page, "secrets/secret/shared");
      await click(page, "Edit");
      await page.getByLabel("Value of password").fill("mine");
      await put("shared", { user: "theirs", password: "first" });
      await save(page);
      await page.getByRole("heading", { name: "Somebody else has saved version" }).waitFor();
      await page.getByRole("cell", { name: "password" }).waitFor();
      await page.getByLabel("Value of password").fill("mine, corrected");
      await page.getByRole("button", { name: choice }).click();
      await page.getByRole("heading", { name: "Somebody else has saved version" }).waitFor({ state: "detached" });
      same(await data("shared"), result);
      await page.reload();
    }
  },

  async "two people edit one secret without versions"(page) {
    await api("POST", "sys/mounts/old", { type: "kv" });
    await open(page, "secrets/old/shared");
    await fill(page, 1, "password", "first");
    await save(page);
    await click(page, "Edit");
    await page.getByLabel("Value of password").fill("mine");
    await api("POST", "old/shared", { password: "theirs" });
    await save(page);
    await heading(page, "Somebody else has changed the secret meanwhile");
    await check(page, "conflict");
    same(await read("old/shared"), { password: "theirs" });
    await click(page, "Overwrite their change");
    await text(page, /^Saved\.$/);
    same(await read("old/shared"), { password: "mine" });
  },

  async "removing a shown field does not show the next one"(page) {
    await put("pair", { host: "db", password: "first" });
    await open(page, "secrets/secret/pair");
    for (const button of ["Edit", "Show host", "Remove host"]) await click(page, button);
    same(await page.getByLabel("Value of password").getAttribute("type"), "password");
  },

  async "a reader begins with the secrets, and sees only useful pages"(page) {
    await open(page, "snapshots/");
    await page.getByRole("button", { name: "Sign out" }).click();
    const rules = 'path "secret/metadata/*" { capabilities = ["list"] }';
    await signIn(page, await tokenFor("lister", rules));
    await page.getByRole("heading", { level: 1, name: "Secrets" }).waitFor();
    const menu = page.getByRole("navigation", { name: "Pages" }).getByRole("link");
    await menu.first().waitFor();
    same(await menu.allTextContents(), ["Secrets", "Tools"]);
    await page.goto(`${CONSOLE}#/policies/`);
    await page.getByText("permission denied").waitFor();
    same(await page.getByText("error occurred").count(), 0);
  },

  // This is the last case, because the other nodes stay sealed.
  async "after a seal, nodes without shares are shown as sealed"(page) {
    await open(page, "cluster/");
    const nodes = page.getByRole("table", { name: "Nodes" }).getByRole("row");
    await nodes.filter({ hasText: "healthy" }).first().waitFor();
    same(await nodes.filter({ hasText: "sealed" }).count(), 0);
    await api("PUT", "sys/seal");
    while (!(await api("GET", "sys/seal-status")).sealed);
    await api("PUT", "sys/unseal", { key: process.env.UNSEAL_KEY });
    const tolerance = page.locator("dt:has-text('Failure tolerance') + dd");
    await nodes.filter({ hasText: "sealed" }).nth(1).waitFor();
    await tolerance.getByText("0", { exact: true }).waitFor();
    await nodes.filter({ hasText: "leader" }).filter({ hasText: "healthy" }).waitFor();
    same(await nodes.filter({ hasText: "healthy" }).count(), 1);
  },
});

// Returns the present code of an authenticator app.
function code(secret) {
  const letters = "ABCDEFGHIJKLMNOPQRSTUVWXYZ234567";
  const bits = Array.from(secret.replaceAll("=", ""), (letter) => letters.indexOf(letter).toString(2).padStart(5, "0"));
  const bytes = bits.join("").match(/.{8}/g) ?? [];
  const counter = Buffer.alloc(8);
  counter.writeBigUInt64BE(BigInt(Math.floor(Date.now() / 30000)));
  const key = Buffer.from(bytes.map((byte) => Number.parseInt(byte, 2)));
  const digest = createHmac("sha1", key).update(counter).digest();
  const part = digest.readUInt32BE((digest.at(-1) ?? 0) & 15) & 0x7fffffff;
  return String(part % 1000000).padStart(6, "0");
}
