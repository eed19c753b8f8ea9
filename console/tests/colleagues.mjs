// No save overwrites a change that the user has not seen, and no page claims what did not happen. `VAULT_ADDR` is a
// development server.

import assert from "node:assert/strict";
import {
  api,
  CONSOLE,
  check,
  click,
  confirm,
  copied,
  data,
  field,
  heading,
  menu,
  open,
  put,
  read,
  runCases,
  signIn,
  submit,
  tab,
  text,
  tokenFor,
} from "./user.mjs";

const same = assert.deepEqual;
const rule = (path) => `path "${path}" { capabilities = ["read"] }`;

await runCases({
  async "a policy from the command line is changed or deleted meanwhile"(page) {
    const path = "sys/policies/acl/plain";
    await api("PUT", path, { policy: rule("first") });
    await open(page, "policies/plain");
    await field(page, "Rules").fill(rule("mine"));
    await api("PUT", path, { policy: rule("theirs") });
    await submit(page, "Save");
    await text(page, "somebody else has changed this policy");
    same((await read(path)).policy, rule("theirs"));
    await api("DELETE", path);
    await submit(page, "Save");
    await text(page, "somebody else has deleted this policy");
    await assert.rejects(read(path), /404/);
  },

  async "a removed member stays removed"(page) {
    const ids = [];
    for (const name of ["u1", "u2", "u3"]) ids.push((await api("POST", "identity/entity", { name })).data.id);
    const { id } = (await api("POST", "identity/group", { name: "staff", member_entity_ids: ids.slice(0, 2) })).data;
    await open(page, "identity/");
    await tab(page, "Groups");
    for (const name of ["staff", "Edit"]) await page.getByRole("link", { name, exact: true }).click();
    await click(page, "u3");
    const { last_update_time } = await read(`identity/group/id/${id}`);
    await api("POST", `identity/group/id/${id}`, { member_entity_ids: [ids[0]] });
    await assert.rejects(api("POST", `identity/group/id/${id}`, { if_last_update_time: last_update_time }), /400/);
    await submit(page, "Save");
    await text(page, "now has their change and yours");
    await submit(page, "Save");
    await text(page, /^Saved\.$/);
    same((await read(`identity/group/id/${id}`)).member_entity_ids.sort(), [ids[0], ids[2]].sort());
  },

  async "both pairs of metadata stay"(page) {
    await put("tagged", { a: "b" });
    await open(page, "secrets/secret/tagged?tab=metadata");
    await field(page, "Custom metadata").fill("mine: 1");
    await api("POST", "secret/metadata/tagged", { custom_metadata: { theirs: "2" } });
    await submit(page, "Save");
    await text(page, "write each line as name=value");
    await submit(page, "Save", { "Custom metadata": "mine=1" });
    await text(page, "Not saved");
    await submit(page, "Save");
    await text(page, /^Saved\.$/);
    same((await read("secret/metadata/tagged")).custom_metadata, { mine: "1", theirs: "2" });
  },

  async "an edited secret is deleted, destroyed or created again"(page) {
    await page.setViewportSize({ width: 1366, height: 657 });
    await put("gone", { a: "first" });
    await open(page, "secrets/secret/gone");
    await click(page, "Edit");
    await field(page, "Value of a").fill("mine");
    const destroy = () => api("DELETE", "secret/metadata/gone");
    for (const [change, what] of [
      [() => api("DELETE", "secret/data/gone"), "deleted version 1"],
      [destroy, "destroyed the secret"],
      [() => put("gone", { a: "theirs" }), "destroyed the secret and created it again"],
    ]) {
      await change();
      await click(page, "Save");
      await page.getByRole("alert").getByText(`Somebody else has ${what} meanwhile`).waitFor();
    }
    same(await data("gone"), { a: "theirs" });
  },

  async "versions are compared and restored truthfully"(page) {
    for (const port of ["5432", 5432, "last"]) await put("ports", { port });
    await api("POST", "secret/delete/ports", { versions: [1] });
    await open(page, "secrets/secret/ports?tab=versions");
    await field(page, "From version").selectOption("1");
    await field(page, "To version").selectOption("2");
    await text(page, "Version 1 is deleted or destroyed");
    await click(page, "Undelete");
    await field(page, "Show values").check();
    await page.getByRole("cell", { name: '"5432"', exact: true }).waitFor();
    await confirm(page, "Delete", page.getByRole("row", { name: "Version 1" }));
    await text(page, "Version 1 was deleted.");
    await api("POST", "secret/destroy/ports", { versions: [1] });
    await click(page, "Undelete");
    await text(page, "Version 1 was not restored");
    await page.getByRole("link", { name: "Version 2" }).click();
    await confirm(page, "Restore this version");
    await text(page, "Saved as a new version.");
    same(await data("ports"), { port: 5432 });
  },

  async "chosen fields are promoted, but not over an unseen change"(page) {
    await put("dev", { url: "new", debug: "on" });
    await put("prod", { url: "old", own: "kept" });
    await open(page, "secrets/secret/dev?tab=compare");
    for (const answer of ["Not promoted", "Saved as version 3"]) {
      await submit(page, "Compare", { "Other secret": "secret/prod" });
      await field(page, "Promote url").check();
      await check(page, "promote");
      if (answer === "Not promoted") await put("prod", { url: "old", own: "changed" });
      await confirm(page, "Promote");
      await text(page, answer);
    }
    same(await data("prod"), { url: "new", own: "changed" });
  },

  async "all leases of a folder end, and none of its neighbour"(page) {
    await api("POST", "sys/mounts/ssh", { type: "ssh" });
    for (const role of ["u", "u2"]) {
      await api("POST", `ssh/roles/${role}`, { key_type: "otp", default_user: "a", cidr_list: "10.0.0.0/8" });
      await api("POST", `ssh/creds/${role}`, { ip: "10.0.0.1" });
    }
    await open(page, "leases/ssh/creds/u/");
    await confirm(page, "Revoke all");
    await text(page, "The leases were revoked.");
    same((await read("sys/leases/lookup/ssh/creds/?list=true")).keys, ["u2/"]);
  },

  async "all tokens of a person end"(page) {
    await api("POST", "sys/auth/userpass", { type: "userpass" });
    await api("POST", "auth/userpass/users/ann", { password: "a long one" });
    const { auth } = await api("POST", "auth/userpass/login/ann", { password: "a long one" });
    await open(page, "tokens/");
    await text(page, "your token");
    await field(page, "Filter").selectOption("entity_id");
    await field(page, "Search for").fill(auth.entity_id);
    await confirm(page, "Revoke all");
    await text(page, "Revoked tokens: 1.");
    await assert.rejects(api("GET", "auth/token/lookup-self", undefined, auth.client_token), /403/);
  },

  async "the next token does not see a cubbyhole"(page) {
    const token = await tokenFor("twin", rule("a"));
    await api("POST", "cubbyhole/mine", { note: "private" }, token);
    await open(page, "secrets/cubbyhole/mine", token);
    await click(page, "Edit");
    await api("POST", "auth/token/revoke", { token });
    await click(page, "Save");
    await heading(page, "Your token no longer works");
    await signIn(page, await tokenFor("twin", rule("a")));
    await heading(page, "Secrets");
    same(await field(page, "Value of note").count(), 0);
  },

  async "a result that is shown once stays until it is copied or given up"(page) {
    await open(page, "tools/");
    await submit(page, "Wrap", { Secret: "one" });
    await heading(page, "Result");
    for (const leave of [() => tab(page, "Unwrap"), () => submit(page, "Wrap", { Secret: "two" })]) {
      await leave();
      await click(page, "Keep it");
    }
    const token = await copied(page, "Token");
    await submit(page, "Wrap", { "Wrapping TTL": "soon" });
    await page.locator(".message.bad").waitFor();
    same(await page.getByRole("heading", { name: "Result" }).count(), 0);
    await field(page, "Secret").fill("");
    await menu(page, "Secrets");
    await heading(page, "Secrets");
    same((await api("POST", "sys/wrapping/unwrap", { token })).data, { secret: "one" });
  },

  async "what does not exist offers nothing"(page) {
    await api("POST", "sys/mounts/pki", { type: "pki" });
    await open(page, "secrets/pki/");
    await tab(page, "Roles");
    await page.goto(`${page.url()}&item=typo`);
    await text(page, "typo does not exist.");
    await page.goto(`${CONSOLE}#/secrets/?namespace=typo`);
    await text(page, "This namespace does not exist.");
  },

  async "a search finds a full path, and the folder that the user may list"(page) {
    await put("shop/web", { a: "b" });
    await open(
      page,
      "secrets/secret/",
      await tokenFor("shop", 'path "secret/metadata/shop/*" { capabilities = ["list"] }'),
    );
    for (const [typed, name] of [
      ["secret/shop/web", "shop/web"],
      ["shop", "shop/"],
    ]) {
      await field(page, "Search names and metadata").fill(typed);
      await page.getByRole("link", { name, exact: true }).waitFor();
    }
  },
});
