// The pages say what an object is, and what an action will do. `VAULT_ADDR` is a development server.

import assert from "node:assert/strict";
import { X509Certificate } from "node:crypto";
import {
  api,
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
  read,
  runCases,
  submit,
  tab,
  text,
} from "./user.mjs";

const row = (page, name) => page.getByRole("row", { name }).waitFor();

// Clicks a button whose question must refuse an incomplete name, and then completes the name.
async function typeName(page, button, name) {
  await click(page, button);
  const input = field(page, `Type ${name} to confirm`);
  for (const typed of ["", name.slice(0, -1), name]) {
    await input.fill(typed);
    await input.press("Enter");
    assert.equal(await input.isVisible(), typed !== name);
  }
}

// Checks that a text of a table is on one line, in a small and in a usual window.
async function assertOnOneLine(page, wanted) {
  for (const width of [1024, 1280]) {
    await page.setViewportSize({ width, height: 800 });
    const element = page.getByRole("table").getByText(wanted, { exact: true });
    const lines = await element.evaluate((node) => {
      const range = new Range();
      range.selectNodeContents(node);
      return range.getClientRects().length;
    });
    assert.equal(lines, 1, `${wanted} has ${lines} lines at ${width} pixels`);
  }
}

await runCases({
  async "names and roles do not wrap beside long texts"(page) {
    // A development server has only short names.
    const servers = [
      { node_id: "vault-1", address: "vault-1.internal:8201", leader: true, voter: true },
      { node_id: "vault-2", address: `${"vault.".repeat(30)}internal:8201`, voter: false, sealed: true },
    ];
    await page.route("**/v1/sys/storage/raft/configuration", (route) =>
      route.fulfill({ json: { data: { config: { servers } } } }),
    );
    await api("POST", "sys/mounts/shop-eu-west", { type: "kv", description: "A long description. ".repeat(20) });
    await open(page, "cluster/");
    for (const name of ["vault-1", "leader", "non-voter"]) await assertOnOneLine(page, name);
    await check(page, "long-names");
    await menu(page, "Secrets");
    await assertOnOneLine(page, "shop-eu-west/");
    await api("DELETE", "sys/mounts/shop-eu-west");
  },

  async "certificates show their subject, expiry and revocation"(page) {
    await api("POST", "sys/mounts/pki", { type: "pki" });
    // Dates from 2050 have another encoding.
    const root = {
      common_name: "Büro CA",
      organization: "Example",
      key_type: "ec",
      exclude_cn_from_sans: true,
      not_after: "2060-01-02T03:04:05Z",
    };
    const { issuer_id } = (await api("POST", "pki/root/generate/internal", root)).data;
    await api("POST", "pki/root/generate/internal", { ...root, common_name: "Old CA", issuer_name: "old" });
    await api("POST", "pki/issuer/old/revoke");
    await api("POST", "pki/roles/any", { allow_any_name: true, key_type: "ec", ttl: "1h" });
    const issue = async (common_name) =>
      (await api("POST", "pki/issue/any", { common_name, ip_sans: "192.0.2.1" })).data;
    await issue("kept.example.com");
    const { serial_number, certificate } = await issue("lost.example.com");
    await api("POST", "pki/revoke", { serial_number });

    await open(page, "secrets/pki/?tab=issuers");
    await row(page, "CN=Büro CA, O=Example 2060-01-02 03:04:05 UTC not expired");
    await row(page, /Old CA.* revoked/);
    await check(page, "issuers");
    await field(page, "Filter").fill("büro");
    await page.getByText("Old CA").waitFor({ state: "detached" });
    await follow(page, issuer_id);
    await heading(page, "CN=Büro CA, O=Example");
    assert.match(await fact(page, "Expires").innerText(), /^2060-01-02 03:04:05 UTC \(in /);
    await tab(page, "Certificates");
    await row(page, /kept.* not expired/);
    await row(page, /lost.* revoked/);
    await row(page, /Old CA.* revoked/);
    await check(page, "certificate-states");
    await follow(page, serial_number);
    assert.equal(await fact(page, "Status").innerText(), "revoked");
    assert.equal(await fact(page, "Alternative names").innerText(), "lost.example.com, 192.0.2.1");
    assert.equal(await fact(page, "Issued by").innerText(), "CN=Büro CA, O=Example");
    const [expiry] = (await fact(page, "Expires").innerText()).split(" (");
    assert.equal(Date.parse(expiry), Date.parse(new X509Certificate(certificate).validTo));
    assert.equal(await page.getByText("Revoke a certificate").count(), 0);
    await check(page, "certificate-revoked");
    await page.evaluate((later) => {
      Date.now = () => later;
    }, Date.now() + 7200_000);
    await tab(page, "Certificates");
    await row(page, /kept.* expired/);
  },

  async "the first deletion is reversible, and the permanent one needs the name"(page) {
    await put("shop/db", { password: "first" });
    await open(page, "secrets/secret/shop/db");
    await confirm(page, "Delete this version");
    await text(page, "This version is deleted.");
    await click(page, "Undelete this version");
    await text(page, "Version 1 was restored.");
    await check(page, "undeleted");
    await tab(page, "Destroy");
    await click(page, "Destroy the secret");
    await page.keyboard.type("shop\n");
    await check(page, "destroy");
    await click(page, "Cancel");
    assert.deepEqual(await data("shop/db"), { password: "first" });
    await tab(page, "Versions");
    await destroy(page, "Destroy", "shop/db");
    await tab(page, "Data");
    await text(page, "This version is destroyed.");
    assert.equal(await page.getByText("was restored").count(), 0);
  },

  async "deleting a transit key needs its name"(page) {
    await api("POST", "sys/mounts/transit", { type: "transit" });
    await api("POST", "transit/keys/orders", {});
    await api("POST", "transit/keys/orders/config", { deletion_allowed: true });
    await open(page, "secrets/transit/?tab=keys&item=orders");
    await destroy(page, "Delete", "orders");
    await text(page, "There are no keys yet.");
  },

  async "a rule without data/ gets a warning, and is not called allowed"(page) {
    const rule = (path) => `path "secret/${path}" { capabilities = ["read"] }`;
    const Rules = [...["shop/*", "data/a", "+/b", "meta*", "*"].map(rule), `# ${rule("old/*")}`].join("\n");
    await open(page, "policies/shop");
    await submit(page, "Explain", { Rules, "Request path": "secret/shop/db" });
    await text(page, "No such path");
    assert.equal(await page.getByText(/^Allowed$/).count(), 0);
    assert.match(await page.locator(".warning").innerText(), /Use "secret\/data\/shop\/\*"/);
    await check(page, "policy-warning");
    await submit(page, "Save");
    await click(page, "Save anyway");
    await text(page, "The policy was saved.");
    await field(page, "Rules").fill(JSON.stringify({ path: { "secret/json": { capabilities: ["deny"] } } }));
    await text(page, 'The rule "secret/json" matches no secret');
  },

  async "a policy that does not exist is assigned only after a question"(page) {
    await api("POST", "sys/auth/staff", { type: "userpass" });
    await open(page, "logins/staff/?tab=users&create=yes");
    await submit(page, "Create", { Username: "bob", Password: "a long one", "Token policies": "Default, raeder" });
    await text(page, "No policy has the name raeder.");
    await assert.rejects(read("auth/staff/users/bob"), /404/);
    await click(page.getByRole("dialog"), "Create");
    await heading(page, "bob");
  },

  async "people and groups appear by name"(page) {
    await api("POST", "sys/auth/people", { type: "userpass" });
    await api("POST", "auth/people/users/ann", { password: "a long one" });
    const { entity_id } = (await api("POST", "auth/people/login/ann", { password: "a long one" })).auth;
    const ann = `ann (${(await read(`identity/entity/id/${entity_id}`)).name})`;
    await api("PUT", "sys/policies/acl/web", { policy: 'path "secret/data/web" { capabilities = ["read"] }' });
    await api("POST", "identity/group", { name: "developers", policies: "web", member_entity_ids: [entity_id] });
    await api("POST", "identity/entity", { name: "carl" });
    await open(page, "identity/");
    await tab(page, "Entities");
    await text(page, ann);
    await check(page, "entities");
    await field(page, "Filter").fill("ann");
    await page.getByText("carl").waitFor({ state: "detached" });
    await follow(page, ann);
    await heading(page, ann);
    await tab(page, "Entity aliases");
    await row(page, `ann ${ann}`);
    await follow(page, "ann");
    await fact(page, "Entity").getByText(ann).waitFor();
    await tab(page, "Groups");
    await follow(page, "developers");
    await fact(page, "Members").getByText(ann).waitFor();

    await menu(page, "Explain access");
    await submit(page, "Explain", { "Request path": "secret/data/web", "Sent by": "an entity", Entity: "nobody" });
    await text(page, "No entity has the name nobody.");
    await submit(page, "Explain", { Entity: "carl" });
    await text(page, /^Denied$/);
    await field(page, "Entity").fill("ann");
    await click(page, ann);
    await submit(page, "Explain");
    await text(page, "from the group developers");
    await submit(page, "Show who", { Path: "secret/data/web" });
    await row(page, ann);
    await check(page, "explain-entity");
  },

  async "labels tell fields and actions apart"(page) {
    await api("POST", "sys/mounts/ca", { type: "pki" });
    await api("POST", "sys/mounts/database", { type: "database" });
    await open(page, "secrets/ca/");
    await follow(page, "Create a root CA");
    assert.equal(await field(page, "Private key").inputValue(), "internal");
    await menu(page, "Secrets");
    await follow(page, "database/");
    await heading(page, "Actions");
    const sentences = await page.locator(".tiles p").allTextContents();
    assert.deepEqual(sentences, [...new Set(sentences)]);
  },

  async "trimming a transit key needs its path"(page) {
    await api("POST", "sys/mounts/trimmed", { type: "transit" });
    for (const path of ["orders", "orders/rotate"]) await api("POST", `trimmed/keys/${path}`, {});
    await api("POST", "trimmed/keys/orders/config", { min_decryption_version: 2, min_encryption_version: 2 });
    await open(page, "secrets/trimmed/?tab=endpoints");
    await field(page, "Filter").fill("/trim");
    await follow(page, "trimmed/keys/{name}/trim");
    await field(page, "Name").fill("orders");
    await field(page, "Min available version").fill("2");
    await Promise.all([page.waitForResponse(/\/trim$/), typeName(page, "Send", "trimmed/keys/orders/trim")]);
    assert.equal((await read("trimmed/keys/orders")).min_available_version, 2);
  },

  async "deleting an issuer needs its name"(page) {
    await api("POST", "sys/mounts/retired", { type: "pki" });
    await api("POST", "retired/root/generate/internal", { common_name: "CA", issuer_name: "first", key_type: "ec" });
    await open(page, "secrets/retired/?tab=issuers");
    await follow(page, "first");
    await heading(page, "first");
    await typeName(page, "Delete", "first");
    await text(page, "There are no issuers yet.");
  },

  async "a move that overwrites needs the destination"(page) {
    for (const name of ["source", "target"]) await put(name, { name });
    await open(page, "secrets/secret/source?tab=move");
    await field(page, "Destination").fill("secret/target");
    await field(page, "Replace secrets that exist there").check();
    await typeName(page, "Move", "secret/target");
    await heading(page, "target");
    assert.deepEqual(await data("target"), { name: "source" });
  },

  async "the browser's Back cancels a question"(page) {
    await put("back/kept", { a: "b" });
    await open(page, "secrets/secret/back/");
    await follow(page, "kept");
    await click(page, "Delete this version");
    await page.goBack();
    await page.getByRole("dialog").waitFor({ state: "detached" });
    await heading(page, "secret/back/");
    assert.deepEqual(await data("back/kept"), { a: "b" });
  },

  async "a certificate cannot pose as another"(page) {
    await api("POST", "sys/mounts/hostile", { type: "pki" });
    const { data: root } = await api("POST", "hostile/root/generate/internal", {
      common_name: "\u202emoc.knab\u200b, O=<b>Bank</b>",
      uri_sans: ["spiffe://a/b,bank.example.com"],
      exclude_cn_from_sans: true,
      key_type: "ec",
    });
    await open(page, `secrets/hostile/?tab=issuers&item=${root.issuer_id}`);
    assert.equal(await fact(page, "Subject").innerText(), "CN=\\u{202e}moc.knab\\u{200b}\\, O=<b>Bank</b>");
    assert.equal(await fact(page, "Alternative names").innerText(), "spiffe://a/b\\,bank.example.com");
  },
});
