// The pages that the console makes from the description of a mount. `VAULT_ADDR` is a development server.

import assert from "node:assert/strict";
import { createHash, X509Certificate } from "node:crypto";
import {
  api,
  breadcrumb,
  check,
  click,
  confirm,
  copied,
  create,
  destroy,
  discard,
  enable,
  field,
  follow,
  heading,
  menu,
  open,
  read,
  runCases,
  submit,
  tab,
  text,
} from "./user.mjs";

await runCases({
  async "each type of mount has pages"(page) {
    const document = await api("GET", "sys/internal/specs/openapi?mount=sys/");
    await open(page, "");
    await follow(page, "Enable a secrets engine");
    await heading(page, "Enable a secrets engine");
    await check(page, "enable");
    for (const { type, class: kind } of document["x-holdfast-mountTypes"].filter(({ type }) => type !== "kv")) {
      await api("POST", `sys/${kind === "auth" ? "auth" : "mounts"}/each-${type}`, { type });
      await menu(page, "Tools");
      await menu(page, kind === "auth" ? "Auth methods" : "Secrets");
      await follow(page, `each-${type}/`);
      await page.locator(".tiles a").first().click();
      await page.locator("form, .empty").first().waitFor();
      assert.equal(await page.locator(".bad").count(), 0, type);
    }
  },

  async "a KV mount is enabled in both versions, and keeps fewer versions"(page) {
    await open(page, "");
    await enable(page, "Enable a secrets engine", "kv");
    await tab(page, "Mount settings");
    await submit(page.getByRole("region", { name: "Versions" }), "Save", { "Max versions": "3" });
    await text(page, "Saved.");
    assert.equal((await read("kv/config")).max_versions, 3);
    await menu(page, "Secrets");
    await follow(page, "Enable a secrets engine");
    await follow(page, "kv");
    await page.getByText("More options").click();
    await check(page, "enable-kv");
    await submit(page, "Enable", { Path: "team/old", Options: "version=1" });
    await heading(page, "team/old/");
    await text(page, "KV version 1");
    await tab(page, "Mount settings");
    await page.getByText("More options").click();
    await submit(page, "Save", { Options: "version=2" });
    await text(page, "The upgrade to version 2 changes the paths");
  },

  async "a long list of roles has pages and a filter"(page) {
    await api("POST", "sys/auth/many", { type: "approle" });
    await Promise.all(Array.from({ length: 60 }, (_, at) => api("POST", `auth/many/role/job-${100 + at}`, {})));
    await open(page, "logins/many/?tab=role");
    const shown = page.getByRole("link", { name: /^job-/ });
    await click(page, "Next page of Roles");
    await text(page, "job-159");
    assert.equal(await shown.count(), 10);
    await field(page, "Filter").fill("B-107");
    await text(page, "job-107");
    assert.equal(await shown.count(), 1);
  },

  async "transit encrypts and rotates, and is tuned and disabled"(page) {
    await api("POST", "sys/mounts/transit", { type: "transit" });
    await open(page, "secrets/transit/");
    await create(page, "Keys", { Name: "orders" });
    await follow(page, "Rotate");
    await confirm(page, "Rotate");
    await heading(page, "Result");
    await follow(page, "Encrypt");
    await submit(page, "Encrypt", { Plaintext: "Grüße <b>" });
    const Ciphertext = await copied(page, "Ciphertext");
    assert.match(Ciphertext, /^vault:v2:/);
    await check(page, "transit");
    await follow(page, "Decrypt");
    await submit(page, "Decrypt", { Ciphertext });
    assert.equal(await copied(page, "Plaintext"), "Grüße <b>");

    await api("POST", "transit/keys/orders/config", { deletion_allowed: true });
    await follow(page, "Change the settings");
    assert.ok(await field(page, "Deletion allowed").isChecked());
    await field(page, "Deletion allowed").uncheck();
    await confirm(page, "Save");
    await text(page, "Saved.");
    assert.equal((await read("transit/keys/orders")).deletion_allowed, false);

    await tab(page, "All endpoints");
    await field(page, "Filter").fill("random");
    await check(page, "endpoints");
    await follow(page, "transit/random");
    await submit(page, "Send", { Bytes: "3" });
    await heading(page, "Result");
    await tab(page, "Mount settings");
    await submit(page, "Save", { "Max lease TTL": "1000h" });
    await text(page, "Saved.");
    assert.equal((await read("sys/mounts/transit/tune")).max_lease_ttl, 3600000);
    await check(page, "settings");
    await click(page, "Disable");
    await check(page, "question");
    await page.keyboard.press("Escape");
    await read("transit/keys/orders");
    await destroy(page, "Disable", "transit");
    await heading(page, "Secrets");
    assert.ok(!(await read("sys/mounts"))["transit/"]);
  },

  async "a text and a CSR are signed"(page) {
    await api("POST", "sys/mounts/signer", { type: "transit" });
    await open(page, "secrets/signer/");
    await create(page, "Keys", { Name: "releases", Type: "ed25519" });
    await heading(page, "releases");
    await check(page, "transit-key");
    await follow(page, "Sign");
    await submit(page, "Sign", { Input: "release 1" });
    const Signature = await copied(page, "Signature");
    await follow(page, "Verify");
    await heading(page, "Verify");
    await submit(page, "Verify", { Input: "release 1", Signature });
    await page.locator("dt:text-is('Valid') + dd:text-is('yes')").waitFor();

    await api("POST", "sys/mounts/office", { type: "pki" });
    const subject = { common_name: "office.example.com", key_type: "ec" };
    await api("POST", "office/root/generate/internal", { ...subject, issuer_name: "first" });
    await api("POST", "office/roles/any", { allow_any_name: true, key_type: "ec", ttl: "1h" });
    const { csr } = (await api("POST", "office/intermediate/generate/exported", subject)).data;
    await menu(page, "Tools");
    await heading(page, "Tools");
    await menu(page, "Secrets");
    await follow(page, "office/");
    await follow(page, "Sign a CSR");
    await click(page, "any");
    await submit(page, "Sign a CSR", { CSR: csr });
    assert.ok(new X509Certificate(await copied(page, "Certificate")).checkHost(subject.common_name));
    await tab(page, "Issuers");
    await follow(page, "first");
    await heading(page, "first");
    await check(page, "issuer");
  },

  async "the tools hash a text and draw random bytes"(page) {
    await open(page, "tools/");
    await tab(page, "Hash");
    await text(page, "Data to hash.");
    await submit(page, "Hash", { Input: "abc" });
    assert.equal(await copied(page, "Sum"), createHash("sha256").update("abc").digest("hex"));
    await check(page, "hash");
    await tab(page, "Generate random bytes");
    await submit(page, "Generate random bytes");
    assert.equal(Buffer.from(await copied(page, "Random bytes"), "base64").length, 32);
  },

  async "a write that replaces a role keeps the newest values of the other fields"(page) {
    await api("POST", "sys/mounts/ca", { type: "pki" });
    const role = { allow_localhost: false, allow_any_name: true, key_type: "ec" };
    await api("POST", "ca/roles/tight", role);
    await open(page, `secrets/ca/?tab=endpoints&action=${encodeURIComponent("POST roles/{name}")}`);
    await submit(page, "Continue", { Name: "tight" });
    await field(page, "TTL").fill("30m");
    await api("POST", "ca/roles/tight", { ...role, allow_any_name: false });
    const before = await read("ca/roles/tight");
    await submit(page, "Save");
    await text(page, "Saved.");
    assert.deepEqual(await read("ca/roles/tight"), { ...before, ttl: 1800 });
  },

  async "an edit does not connect to a database that was stored without a check"(page) {
    await api("POST", "sys/mounts/sql", { type: "database" });
    // Nothing can connect to port 0.
    const connection = { plugin_name: "postgresql-database-plugin", connection_url: "postgresql://a:b@127.0.0.1:0/a" };
    await api("POST", "sql/config/down", { ...connection, verify_connection: false });
    await open(page, "secrets/sql/?tab=config&item=down&action=edit");
    await submit(page, "Save", { "Allowed roles": "app" });
    await text(page, "Saved.");
    assert.deepEqual((await read("sql/config/down")).allowed_roles, ["app"]);
    await submit(page, "Save", { "Connection URL": `${await field(page, "Connection URL").inputValue()}pp` });
    await text(page, "has xxxxx in place of its password");
    await click(page, "Cancel");
    await follow(page, "Back");
    await discard(page);
    assert.equal(await copied(page, "Connection URL"), "postgresql://a:xxxxx@127.0.0.1:0/a");
  },

  async "an error below a long form comes into view"(page) {
    await api("POST", "sys/mounts/long", { type: "pki" });
    await open(page, "secrets/long/?tab=roles&create=yes");
    await field(page, "Name").fill("web");
    await field(page, "TTL").fill("soon");
    await page.keyboard.press("Enter");
    const { y, height } = await page.locator(".message.bad").boundingBox();
    assert.ok(y + height <= page.viewportSize().height);
  },

  async "SSH issues a key, and TOTP shows a code"(page) {
    for (const type of ["ssh", "totp"]) await api("POST", `sys/mounts/${type}`, { type });
    await open(page, "secrets/ssh/");
    await follow(page, "Create the signing key");
    await submit(page, "Create the signing key", { "Key type": "ed25519" });
    const publicKey = await copied(page, "Public key");
    assert.match(publicKey, /^ssh-ed25519 /);
    await tab(page, "Overview");
    await follow(page, "Show the public key");
    await submit(page, "Show the public key");
    assert.equal(await copied(page, "Public key"), publicKey);
    // The fields of the write do not belong to the read.
    assert.equal(await field(page, "Key type").count(), 0);
    await tab(page, "Roles");
    await follow(page, "Create");
    await field(page, "Key type").selectOption("ca");
    await field(page, "Allow user certificates").check();
    await submit(page, "Create", { Role: "admin", "Allowed users": "ann", "Default user": "ann" });
    await follow(page, "Issue a key and certificate");
    await submit(page, "Issue a key and certificate");
    assert.match(await copied(page, "Signed key"), /-cert-v01@openssh.com /);
    await follow(page, "Sign a public key");
    await text(page, "only once");
    await click(page.getByRole("dialog"), "Discard");
    await submit(page, "Sign a public key", { "Public key": publicKey });
    assert.match(await copied(page, "Signed key"), /^ssh-ed25519-cert-v01@openssh.com /);

    await breadcrumb(page, "Secrets");
    await follow(page, "totp/");
    await tab(page, "Keys");
    await follow(page, "Create");
    await submit(page, "Create", {
      Name: "mail",
      URL: "otpauth://totp/Example:ann?secret=JBSWY3DPEHPK3PXPJBSWY3DPEHPK3PXP",
    });
    await follow(page, "Show the code");
    await submit(page, "Show the code");
    const code = await copied(page, "Code");
    assert.equal((await api("POST", "totp/code/mail", { code })).data.valid, true);
    await tab(page, "Keys");
    await follow(page, "Create");
    await field(page, "Generate").check();
    await submit(page, "Create", { Name: "door", Issuer: "Example", "Account name": "ann" });
    await click(page, "Show Barcode");
    await page.getByRole("img", { name: "Barcode" }).waitFor();
    await check(page, "totp");
  },

  async "an entity joins a group, and a new one does not replace it"(page) {
    await open(page, "identity/");
    await heading(page, "Objects");
    await check(page, "identity");
    await tab(page, "Entities");
    await follow(page, "Create");
    await submit(page, "Create", { Name: "<i>carl", Metadata: "team=shop" });
    await text(page, "team=shop");
    await heading(page, "<i>carl");
    await tab(page, "Entities");
    await follow(page, "Create");
    await submit(page, "Create", { Name: "<i>carl", Metadata: "team=other" });
    await text(page, "exists already");
    const entity = await read("identity/entity/name/<i>carl");
    assert.deepEqual(entity.metadata, { team: "shop" });
    await tab(page, "Groups");
    await discard(page);
    await follow(page, "Create");
    await click(page, "<i>carl");
    assert.equal(await field(page, "Members").inputValue(), "<i>carl");
    await submit(page, "Create", { Name: "shop" });
    await heading(page, "shop");
    assert.deepEqual((await read("identity/group/name/shop")).member_entity_ids, [entity.id]);
    await page.getByRole("definition").filter({ hasText: "<i>carl" }).waitFor();
    await check(page, "group");

    await api("POST", "sys/auth/people", { type: "userpass" });
    await tab(page, "Overview");
    await follow(page, "Add an alias to an entity");
    await field(page, "Auth method").fill("peo");
    for (const name of ["people/", "<i>carl"]) await click(page, name);
    await submit(page, "Add an alias to an entity", { Name: "c" });
    await heading(page, "Result");
    await tab(page, "Entities");
    await follow(page, "<i>carl");
    await text(page, "c at auth/people/");
    await page.locator("dt:text-is('Direct groups') + dd:text-is('shop')").waitFor();
    await check(page, "entity");
    await tab(page, "Groups");
    await follow(page, "shop");
    await confirm(page, "Delete");
    await text(page, "There are no groups yet.");
  },

  async "a token is made, wrapped, unwrapped, listed and revoked"(page) {
    await open(page, "tokens/");
    await follow(page, "Create a token");
    await submit(page, "Create a token");
    await text(page, "gets all policies of your own token");
    await click(page, "Cancel");
    await page.getByText("More options").click();
    await submit(page, "Create a token", {
      "Display name": "deploy",
      Policies: "default",
      "Response wrapping TTL": "5m",
    });
    const wrapped = await copied(page, "Token");
    await menu(page, "Tools");
    await tab(page, "Unwrap");
    await submit(page, "Look up", { "Wrapping token": wrapped });
    await text(page, "auth/token/create");
    await submit(page, "Unwrap");
    const token = await copied(page, "Client token");
    assert.equal((await api("GET", "auth/token/lookup-self", undefined, token)).data.display_name, "token-deploy");

    await tab(page, "Wrap");
    await submit(page, "Wrap", { Secret: "for one reader" });
    const once = await api("POST", "sys/wrapping/unwrap", { token: await copied(page, "Token") });
    assert.deepEqual(once.data, { secret: "for one reader" });
    await check(page, "wrap");

    await menu(page, "Tokens");
    const row = page.getByRole("row").filter({ hasText: "token-deploy" });
    await row.waitFor();
    await check(page, "tokens");
    await confirm(page, "Revoke", row);
    await text(page, "were revoked.");
    await assert.rejects(api("GET", "auth/token/lookup-self", undefined, token), /403/);
  },
});
