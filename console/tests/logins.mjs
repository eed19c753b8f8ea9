// A user sets up each type of auth method. `VAULT_ADDR` is a development server. All addresses in the settings are
// those of a stand-in for GitHub on loopback, which the other methods never ask.

import assert from "node:assert/strict";
import { generateKeyPairSync } from "node:crypto";
import { once } from "node:events";
import { createServer } from "node:http";
import { startIssuer } from "./issuer.mjs";
import {
  api,
  check,
  click,
  confirm,
  copied,
  create,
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

const GITHUB = {
  "/orgs/shop": { id: 7 },
  "/user": { login: "ann" },
  "/user/orgs": [{ id: 7, login: "shop" }],
  "/user/teams": [{ name: "Web", slug: "web", organization: { id: 7 } }],
};
const github = createServer((request, response) => response.end(JSON.stringify(GITHUB[request.url.split("?")[0]])));
await once(github.listen(0, "127.0.0.1"), "listening");
const ADDRESS = `127.0.0.1:${github.address().port}`;

await api("PUT", "sys/policies/acl/web", { policy: 'path "secret/data/web" { capabilities = ["read"] }' });
await api("POST", "sys/mounts/pki", { type: "pki" });
const { certificate } = (await api("POST", "pki/root/generate/internal", { common_name: "CA", key_type: "ec" })).data;
const publicKey = generateKeyPairSync("ec", { namedCurve: "P-256" }).publicKey.export({ type: "spki", format: "pem" });

// For each type: the title and the inputs of its settings, the inputs of a role, and a part of the stored role.
const TYPES = {
  aws: {
    settings: ["Connection", { "IAM server ID header value": "vault.example.com" }],
    role: { Role: "app", "Bound IAM principal ARN": "arn:aws:iam::123456789012:role/app" },
    stored: ["role/app", { bound_iam_principal_arn: ["arn:aws:iam::123456789012:role/app"] }],
  },
  azure: {
    settings: ["Settings", { "Tenant ID": "shop", Resource: "api://holdfast" }],
    role: { Name: "app", "Bound group IDs": "staff, ops" },
    stored: ["role/app", { bound_group_ids: ["staff", "ops"] }],
  },
  cert: {
    role: { Name: "app", Certificate: certificate, "Allowed common names": "app.example.com" },
    stored: ["certs/app", { allowed_common_names: ["app.example.com"] }],
  },
  gcp: {
    settings: ["Settings", { "IAM alias": "unique_id" }],
    role: { Name: "app", Type: "iam", "Bound service accounts": "app@example.com" },
    stored: ["role/app", { bound_service_accounts: ["app@example.com"], allow_gce_inference: true }],
  },
  jwt: {
    settings: ["Issuer", { "JWT validation pubkeys": publicKey }],
    role: { Name: "app", "Role type": "jwt", "User claim": "sub", "Bound audiences": "holdfast" },
    stored: ["role/app", { bound_audiences: ["holdfast"] }],
  },
  kubernetes: {
    settings: ["Cluster", { "Kubernetes host": `https://${ADDRESS}`, "Kubernetes CA cert": certificate }],
    role: { Name: "app", "Bound service account names": "app", "Bound service account namespaces": "shop" },
    stored: ["role/app", { bound_service_account_namespaces: ["shop"] }],
  },
};

async function saveSettings(page, title, values) {
  await follow(page, title);
  await page.getByText("More options").click();
  await submit(page, "Save", values);
  await text(page, "Saved.");
}

await runCases({
  async "methods with roles"(page) {
    await open(page, "logins/");
    for (const [type, { settings, role, stored }] of Object.entries(TYPES)) {
      await menu(page, "Auth methods");
      await enable(page, "Enable an auth method", type);
      if (settings) await saveSettings(page, ...settings);
      await create(page, "Roles", { ...role, "Token policies": "web" });
      await heading(page, "app");
      // An edit changes only its own field.
      const before = await read(`auth/${type}/${stored[0]}`);
      assert.deepEqual(before, { ...before, ...stored[1], token_policies: ["web"] }, type);
      await follow(page, "Edit");
      await submit(page, "Save", { "Token TTL": "20m" });
      await text(page, "Saved.");
      assert.deepEqual(await read(`auth/${type}/${stored[0]}`), { ...before, token_ttl: 1200 }, type);
    }
    await check(page, "role-edit");
  },

  async "saving asks before it removes a stored secret"(page) {
    await api("POST", "sys/auth/pods", { type: "kubernetes" });
    const config = { kubernetes_host: `https://${ADDRESS}`, kubernetes_ca_cert: certificate };
    await api("POST", "auth/pods/config", { ...config, token_reviewer_jwt: "e30.e30.c2ln" });
    await open(page, "logins/pods/");
    await follow(page, "Cluster");
    await submit(page, "Save");
    await text(page, 'removes the stored value of "Token reviewer JWT"');
    await click(page, "Cancel");
    assert.ok((await read("auth/pods/config")).token_reviewer_jwt_set);
  },

  async "saving asks before it removes the client secret of OIDC"(page) {
    const { url, client, close } = await startIssuer("bob");
    await open(page, "logins/");
    await enable(page, "Enable an auth method", "oidc");
    const config = { "OIDC discovery URL": url, "OIDC client ID": client.id, "OIDC client secret": client.secret };
    await saveSettings(page, "Issuer", config);
    await submit(page, "Save", { "Default role": "people" });
    await text(page, 'removes the stored value of "OIDC client secret"');
    close();
  },

  async "a program logs in with the ids of an AppRole"(page) {
    await open(page, "logins/");
    await enable(page, "Enable an auth method", "approle");
    await create(page, "Roles", { "Role name": "app", "Token policies": "web" });
    await follow(page, "Show the role ID");
    await submit(page, "Show the role ID");
    const role_id = await copied(page, "Role ID");
    await follow(page, "Generate a secret ID");
    await submit(page, "Generate a secret ID");
    const ids = { role_id, secret_id: await copied(page, "Secret ID") };
    const accessor = await copied(page, "Secret ID accessor");
    assert.deepEqual((await api("POST", "auth/approle/login", ids)).auth.policies, ["default", "web"]);
    await follow(page, "Destroy a secret ID");
    await field(page, "Secret ID accessor").fill(accessor);
    await confirm(page, "Destroy a secret ID");
    await text(page, "Done.");
    await assert.rejects(api("POST", "auth/approle/login", ids), /400/);
  },

  async "the settings of LDAP show their defaults"(page) {
    await open(page, "logins/");
    await enable(page, "Enable an auth method", "ldap");
    await follow(page, "Directory");
    await field(page.locator("form"), "URL").waitFor();
    await check(page, "ldap");
    await submit(page, "Save", { URL: `ldap://${ADDRESS}`, "User DN": "dc=example,dc=com" });
    await text(page, "Saved.");
    assert.equal(await field(page, "User attr").inputValue(), "cn");
    for (const [entered, stored] of [
      ["uid", "uid"],
      ["", "cn"],
    ]) {
      await submit(page, "Save", { "User attr": entered });
      await text(page, "Saved.");
      assert.equal((await read("auth/ldap/config")).userattr, stored);
    }
    await create(page, "Groups", { Name: "staff", Policies: "web" });
    await heading(page, "staff");
    assert.deepEqual((await read("auth/ldap/groups/staff")).policies, ["web"]);

    await api("POST", "sys/auth/ldap/tune", { user_lockout_config: { lockout_threshold: 2 } });
    await tab(page, "Mount settings");
    await page.getByText("More options").click();
    assert.equal(JSON.parse(await field(page, "User lockout config").inputValue()).lockout_threshold, 2);
  },

  async "a member of a team signs in with GitHub"(page) {
    await open(page, "logins/");
    await enable(page, "Enable an auth method", "github");
    await check(page, "github");
    await saveSettings(page, "Organization", { Organization: "shop", "Base URL": `http://${ADDRESS}/` });
    await create(page, "Teams", { Key: "web", Policies: "web" });
    await heading(page, "web");
    await click(page, "Sign out");
    await field(page, "GitHub").check();
    await submit(page, "Sign in", { "GitHub token": "of-ann" });
    await page.getByRole("link", { name: /^github-ann/ }).click();
    await page.getByRole("row", { name: "secret/data/web read" }).waitFor();
  },
});
