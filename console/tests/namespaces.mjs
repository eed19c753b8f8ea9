// The switch between namespaces. Needs a new development server.

import assert from "node:assert/strict";
import {
  api,
  breadcrumb,
  CONSOLE,
  check,
  click,
  confirm,
  copied,
  destroy,
  discard,
  field,
  follow,
  heading,
  menu,
  open,
  runCases,
  signIn,
  submit,
  text,
  tokenFor,
} from "./user.mjs";

const ALL = 'path "*" { capabilities = ["create", "read", "update", "delete", "list", "sudo"] }';

for (const name of ["shop", "bank"]) {
  await api("POST", `sys/namespaces/${name}`, {});
  await api("POST", `${name}/sys/namespaces/test`, {});
  await api("POST", `${name}/sys/mounts/kv`, { type: "kv" });
  await api("POST", `${name}/kv/of-${name}`, { a: "b" });
  await api("PUT", `${name}/sys/policies/acl/admin`, { policy: ALL });
}
await api("POST", "shop/sys/auth/userpass", { type: "userpass" });
await api("POST", "shop/auth/userpass/users/ann", { password: "secret", token_policies: "admin" });

const switcher = (page, path) => page.getByRole("link", { name: `Namespace ${path}`, exact: true });
const countLinks = (page, name) => page.getByRole("link", { name, exact: true }).count();
const moveTo = (page, place) => page.evaluate((hash) => location.assign(hash), `#/${place}`);

await runCases({
  async "an operator creates a namespace, enters it and deletes it"(page) {
    await open(page, "secrets/");
    await switcher(page, "root").click();
    await submit(page, "Create", { Name: "zürich" });
    await text(page, "The namespace was created.");
    await check(page, "namespaces");
    await follow(page, "zürich/");
    await switcher(page, "zürich/").waitFor();
    await text(page, "cubbyhole/");
    for (const name of ["secret/", "sys/"]) assert.equal(await countLinks(page, name), 0, name);
    await menu(page, "Policies");
    assert.equal(await countLinks(page, "Cluster"), 0);
    await switcher(page, "zürich/").click();
    await breadcrumb(page, "root");
    await destroy(page, "Delete", "zürich", page.getByRole("row", { name: /zürich/ }));
    await text(page, "The namespace was deleted.");
  },

  async "an operator locks a namespace and unlocks it with the key"(page) {
    await api("POST", "sys/namespaces/suspect", {});
    await open(page, "namespaces/");
    const row = page.getByRole("row", { name: /suspect/ });
    await confirm(page, "Lock", row);
    await row.getByText("locked", { exact: true }).waitFor();
    await assert.rejects(api("GET", "suspect/sys/mounts"), /locked/);
    const key = await copied(page, "suspect");
    await click(row, "Unlock suspect/");
    await submit(page, "Unlock", { "Unlock key": "wrong" });
    await text(page, /incorrect unlock key/i);
    await check(page, "locked-namespace");
    await submit(page, "Unlock", { "Unlock key": key });
    await text(page, "The namespace was unlocked.");
    assert.equal(await row.getByText("locked", { exact: true }).count(), 0);
    await api("GET", "suspect/sys/mounts");
  },

  async "bookmarks of Vault's console open the same object"(page) {
    await api("POST", "secret/data/team/a b", { data: { marked: "1" } });
    await page.goto(`${CONSOLE}vault/secrets/secret/kv/team%2Fa%20b/details?version=1`);
    await signIn(page);
    await text(page, "marked");
    for (const [bookmark, place] of [
      ["", ""],
      ["auth?with=userpass", "#/"],
      ["dashboard?namespace=shop", "#/?namespace=shop"],
      ["secrets/secret/kv/list/team/", "#/secrets/secret/team/"],
      ["secrets-engines/secret/kv/list", "#/secrets/secret/"],
      ["secrets/kv/show/a/b?namespace=shop", "#/secrets/kv/a/b?namespace=shop"],
      ["secrets/pki/pki/overview", "#/secrets/pki/"],
      ["policy/acl/default/edit", "#/policies/default"],
      ["access", "#/logins/"],
      ["access/userpass/item/user", "#/logins/userpass/"],
      ["access/leases/list/auth", "#/leases/"],
      ["storage/raft", "#/cluster/"],
    ]) {
      const response = await fetch(`${CONSOLE}vault/${bookmark}`, { redirect: "manual" });
      assert.equal(response.headers.get("location"), `/ui/${place}`, bookmark);
    }
  },

  async "the same page shows only the data of its namespace"(page) {
    await open(page, "secrets/kv/?namespace=shop");
    await text(page, "of-shop");
    await moveTo(page, "secrets/kv/?namespace=bank");
    await text(page, "of-bank");
    assert.equal(await page.getByText("of-shop").count(), 0);
  },

  async "a member of a team signs in there"(page) {
    await page.goto(CONSOLE);
    await field(page, "Username and password").check();
    await submit(page, "Sign in", { Namespace: "shop", Username: "ann", Password: "secret" });
    await follow(page, "kv/");
    await text(page, "of-shop");
    await switcher(page, "shop/").click();
    await heading(page, "Namespaces in shop/");
    assert.equal(await countLinks(page, "root"), 0);
    await follow(page, "test/");
    await switcher(page, "shop/test/").waitFor();
  },

  async "the provider of a team signs its user in to an application"(page) {
    const redirect_uri = new URL("/v1/sys/health", CONSOLE).href;
    await api("POST", "shop/identity/oidc/client/app", { redirect_uris: redirect_uri, assignments: "allow_all" });
    const { client_id } = (await api("GET", "shop/identity/oidc/client/app")).data;
    const query = new URLSearchParams({ client_id, redirect_uri, response_type: "code", scope: "openid", state: "s" });
    await page.goto(`${CONSOLE}vault/shop/identity/oidc/provider/default/authorize?${query}`);
    await submit(page, "Log in", { Name: "ann", Password: "secret" });
    await page.waitForURL((url) => url.searchParams.has("code"));
  },

  async "a token from above is offered what its rules allow below"(page) {
    const rules = 'path "shop/sys/namespaces/*" { capabilities = ["list", "delete"] }';
    await open(page, "namespaces/?namespace=shop", await tokenFor("above", rules));
    await page.getByRole("button", { name: "Delete" }).waitFor();
    assert.equal(await page.getByRole("button", { name: "Create" }).count(), 0);
  },

  async "a member from above is offered what a group of the team allows"(page) {
    await api("POST", "sys/auth/staff", { type: "userpass" });
    await api("POST", "auth/staff/users/bob", { password: "secret" });
    const { auth } = await api("POST", "auth/staff/login/bob", { password: "secret" });
    await api("POST", "shop/identity/group", { policies: "admin", member_entity_ids: auth.entity_id });
    await open(page, "namespaces/", auth.client_token);
    await follow(page, "shop/");
    await switcher(page, "shop/").click();
    await submit(page, "Create", { Name: "of-bob" });
    await text(page, "The namespace was created.");
  },

  async "unsaved input holds the switch"(page) {
    await open(page, "policies/admin?namespace=shop");
    await page.locator("textarea").first().fill("# changed");
    await moveTo(page, "policies/admin?namespace=bank");
    await discard(page);
    await switcher(page, "bank/").waitFor();
    assert.equal(await page.locator("textarea").first().inputValue(), ALL);
  },

  async "a running action ends in its own namespace"(page) {
    await open(page, "namespaces/?namespace=shop");
    await text(page, "test/");
    await page.route("**/v1/sys/namespaces/slow", async (route) => {
      await moveTo(page, "namespaces/?namespace=bank");
      await route.continue();
    });
    // The action's second request lists the namespaces again.
    const second = page.waitForRequest(/sys\/namespaces\/\?list/);
    await submit(page, "Create", { Name: "slow" });
    assert.equal((await second).headers()["x-vault-namespace"], "shop/");
    await heading(page, "Namespaces in bank/");
  },
});
