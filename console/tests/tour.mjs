// A new user sets a server up with the browser alone. `DATABASE_PORT` is the port of a PostgreSQL server on loopback,
// whose user root has the password `first`.

import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { X509Certificate } from "node:crypto";
import {
  breadcrumb,
  check,
  click,
  confirm,
  copied,
  downloaded,
  enable,
  field,
  follow,
  heading,
  menu,
  open,
  read,
  runCases,
  signIn,
  submit,
  tab,
  text,
} from "./user.mjs";

const DATABASE = `127.0.0.1:${process.env.DATABASE_PORT}/postgres`;

function canLogIn(user, password) {
  const env = { ...process.env, PGPASSWORD: password };
  return spawnSync("psql", ["-X", "-w", "-c", "SELECT 1", `postgresql://${user}@${DATABASE}`], { env }).status === 0;
}

await runCases({
  async "a policy, a login, a search, and the reason of a denial"(page) {
    await open(page, "");
    for (const name of ["shop/database", "billing/database"]) {
      await menu(page, "Secrets");
      await follow(page, "secret/");
      await follow(page, "Create a secret");
      await submit(page, "Continue", { "Secret path": name });
      await submit(page, "Save", { "Name of field 1": "password", "Value of password": `of ${name}` });
      await text(page, "Saved as a new version.");
    }

    await menu(page, "Policies");
    await follow(page, "Create a policy");
    await submit(page, "Continue", { "Policy name": "shop" });
    const rules = (path) =>
      `path "${path}" {\n  capabilities = ["read"]\n}\n\npath "secret/metadata/*" {\n  capabilities = ["list"]\n}\n`;
    await submit(page, "Explain", {
      Rules: rules("secret/shop/*"),
      "Request path": "secret/data/shop/database",
    });
    await text(page, 'the rule needs "data/"');
    await check(page, "policy");
    await submit(page, "Explain", { Rules: rules("secret/data/shop/*") });
    await text(page, /^Allowed$/);
    await submit(page, "Save");
    await text(page, "The policy was saved.");

    await menu(page, "Auth methods");
    await heading(page, "Auth methods");
    await check(page, "logins");
    await enable(page, "Enable an auth method", "userpass");
    await tab(page, "Users");
    await text(page, "There are no users yet.");
    await check(page, "users");
    await follow(page, "Create");
    await click(page, "shop");
    await check(page, "user-new");
    await submit(page, "Create", { Username: "ann", Password: "a long one" });
    await heading(page, "ann");
    await click(page, "Sign out");

    await field(page, "Username and password").check();
    await submit(page, "Sign in", { Username: "ann", Password: "a long one" });
    await follow(page, "secret/");
    await field(page, "Search names and metadata").fill("DATA");
    await follow(page, "shop/database");
    assert.equal(await copied(page, "password"), "of shop/database");
    await breadcrumb(page, "secret");
    await follow(page, "billing/");
    await follow(page, "database");
    await click(page, "Why was this denied?");
    await text(page, "Your policies (default, shop) allow nothing there.");
    await text(page, 'path "secret/data/shop/*" [read]');
    await check(page, "denied");
    const [, rule, reason] = (await copied(page, "the message")).split("\n");
    assert.equal(rule, 'path "secret/data/billing/database" { capabilities = ["read"] }');
    const address = reason.split(" ").at(-1);

    const other = await page.context().newPage();
    await other.goto(address);
    await signIn(other);
    await text(other, "No rule matches the path.");
    await submit(other, "Show who", { Path: "secret/data/shop/database" });
    await other.getByRole("table", { name: "Holders" }).getByRole("cell", { name: "ann" }).waitFor();
    await check(other, "explain");
    await other.close();
  },

  async "a database role and its credentials"(page) {
    await open(page, "");
    await enable(page, "Enable a secrets engine", "database");
    await tab(page, "Connections");
    await follow(page, "Create");
    await click(page, "postgresql-database-plugin");
    await check(page, "connection-new");
    const url = `postgresql://{{username}}:{{password}}@${DATABASE}?sslmode=disable`;
    await submit(page, "Create", {
      Name: "main",
      "Connection URL": url,
      Username: "root",
      Password: "first",
    });
    await heading(page, "main");
    await page.locator("dt:text-is('Allowed roles') + dd:text-is('none')").waitFor();
    // An edit keeps the password, which the form does not know.
    await follow(page, "Edit");
    assert.equal(await field(page, "Connection URL").inputValue(), url);
    await submit(page, "Save", { "Allowed roles": "app, report" });
    await text(page, "Saved.");

    await tab(page, "Roles");
    await follow(page, "Create");
    await click(page, "Use the example for Creation statements");
    await click(page, "main");
    await submit(page, "Create", { Name: "app", "Default TTL": "1h" });
    await follow(page, "Get credentials");
    await submit(page, "Get credentials");
    const account = [await copied(page, "Username"), await copied(page, "Password")];
    assert.ok(canLogIn(...account));
    await check(page, "credentials");
    await follow(page, "The lease");
    await click(page, "Renew");
    await text(page, "The lease was renewed.");
    await check(page, "lease");
    await confirm(page, "Revoke");
    await text(page, "The lease was revoked.");
    assert.ok(!canLogIn(...account));

    await menu(page, "Secrets");
    await follow(page, "database/");
    await follow(page, "Rotate the root password");
    await field(page, "Name").fill("main");
    await confirm(page, "Rotate the root password");
    await text(page, "Done.");
    assert.ok(!canLogIn("root", "first"));
  },

  async "a certificate is issued and revoked"(page) {
    await open(page, "");
    await enable(page, "Enable a secrets engine", "pki");
    await check(page, "pki");
    await follow(page, "Create a root CA");
    await submit(page, "Create a root CA", { "Common name": "Example CA" });
    const root = new X509Certificate(await copied(page, "Certificate"));
    // With the server's usual limits, the CA would end before a certificate with the default lifetime.
    assert.ok(Date.parse(root.validTo) - Date.now() > 9 * 365 * 86400_000);
    await tab(page, "Roles");
    await follow(page, "Create");
    await field(page, "Allow subdomains").check();
    await check(page, "pki-role-new");
    await page.getByText("More options").click();
    assert.ok(await field(page, "Enforce hostnames").isChecked());
    assert.equal(await field(page, "Not before duration").getAttribute("placeholder"), "30s (default)");
    await submit(page, "Create", { Name: "web", "Allowed domains": "example.com", "Max TTL": "24h" });
    await heading(page, "web");
    await check(page, "pki-role");

    // A write replaces a role, so the form must send the fields that the user has not touched.
    const before = await read("pki/roles/web");
    await follow(page, "Edit");
    await submit(page, "Save", { "Max TTL": "48h" });
    await text(page, "Saved.");
    assert.deepEqual(await read("pki/roles/web"), { ...before, max_ttl: 48 * 3600 });

    await follow(page, "Back");
    await follow(page, "Issue a certificate");
    await submit(page, "Issue a certificate", { "Common name": "www.example.com" });
    const leaf = new X509Certificate(await downloaded(page, "Download Certificate"));
    assert.ok(leaf.verify(root.publicKey) && leaf.checkHost("www.example.com"));
    assert.equal(await page.getByText(/PRIVATE KEY/).count(), 0);
    assert.match(await copied(page, "Private key"), /PRIVATE KEY/);
    await check(page, "certificate");
    const serial = await copied(page, "Serial number");
    await tab(page, "Certificates");
    await field(page, "Filter").fill("www.");
    await page.getByRole("cell", { name: "Example CA" }).waitFor({ state: "detached" });
    await page.getByRole("cell", { name: "www.example.com" }).waitFor();
    await check(page, "certificates");
    await follow(page, serial);
    await follow(page, "Revoke a certificate");
    await confirm(page, "Revoke a certificate");
    await heading(page, "Result");
    assert.ok((await read(`pki/cert/${serial}`)).revocation_time > 0);
  },
});
