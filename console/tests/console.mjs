// The pages for KV secrets, the session and the cluster. `VAULT_ADDR` is a development server of three nodes, and
// `UNSEAL_KEY` its unseal share.

import assert from "node:assert/strict";
import { startIssuer } from "./issuer.mjs";
import {
  api,
  breadcrumb,
  CONSOLE,
  check,
  click,
  confirm,
  copied,
  data,
  destroy,
  discard,
  downloaded,
  field,
  follow,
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

const storedBytes = (page) => page.evaluate(() => localStorage.length + sessionStorage.length + document.cookie.length);

await runCases({
  async "a secret is shown, edited, moved and deleted"(page) {
    await put("shop/database", { host: "db.example.com", password: "first", username: "shop" });
    await open(page, "");
    await heading(page, "Secrets");
    await check(page, "secrets");
    await follow(page, "secret/");
    await follow(page, "shop/");
    await follow(page, "database");
    assert.equal(await copied(page, "password"), "first");
    await click(page, "Show password");
    await click(page, "Show host");
    await text(page, "db.example.com");
    assert.equal(await page.getByText("first").count(), 0);
    await check(page, "secret");

    await click(page, "Edit");
    await field(page, "Value of password").fill("second");
    await check(page, "secret-edit");
    await click(page, "Edit as JSON");
    const json = await field(page, "JSON").inputValue();
    await submit(page, "Save", { JSON: json.replace("{", '{"id": 12345678901234567890,') });
    await heading(page, "Version 2");
    await click(page, "Show as JSON");
    assert.match(await copied(page, "the JSON"), /"id": 12345678901234567890,\s+"password": "second"/);

    await tab(page, "Versions");
    await page.getByRole("cell", { name: "changed" }).waitFor();
    await confirm(page, "Delete", page.getByRole("row").filter({ hasText: "Version 1" }));
    await text(page, "Version 1 was deleted.");
    await check(page, "versions");
    await click(page, "Undelete");
    await text(page, "Version 1 was restored.");
    await tab(page, "Metadata");
    await submit(page, "Save", { "Custom metadata": "owner=team checkout" });
    await text(page, /^Saved\.$/);
    await check(page, "metadata");

    await tab(page, "Move or copy");
    await field(page, "Destination").fill("secret/archive/");
    await check(page, "move");
    await confirm(page, "Move");
    await heading(page, "archive/database");
    assert.equal((await data("archive/database")).password, "second");
    await breadcrumb(page, "secret");
    await field(page, "Search names and metadata").fill("checkout");
    await text(page, "owner: team checkout");
    await follow(page, "archive/database");
    await tab(page, "Destroy");
    await destroy(page, "Destroy the secret", "archive/database");
    await text(page, "This folder is empty.");
  },

  async "a tree of many names has pages, and a search reaches its end"(page) {
    await api("POST", "sys/mounts/many", { type: "kv" });
    const names = Array.from({ length: 120 }, (_, at) => `service-${String(at).padStart(3, "0")}`);
    await Promise.all(names.map((name) => api("POST", `many/eu/${name}`, { a: "b" })));
    await open(page, "secrets/many/eu/");
    // The copy takes more than one request.
    await tab(page, "Move or copy");
    await field(page, "Keep the original").check();
    await submit(page, "Copy", { Destination: "many/us" });
    await heading(page, "many/us/");
    await breadcrumb(page, "many");
    await click(page, "Expand us/");
    const shown = page.getByRole("link", { name: /service-/ });
    for (const start of [0, 50, 100]) {
      if (start) await click(page, "Next page of many/us/");
      await text(page, names[start]);
      assert.deepEqual(await shown.allTextContents(), names.slice(start, start + 50));
    }
    await check(page, "tree");
    await field(page, "Search names and metadata").fill("-119");
    await text(page, "us/service-119");
    assert.deepEqual(await shown.allTextContents(), ["eu/service-119", "us/service-119"]);

    // A policy that allows only short answers does not change the pages.
    await click(page, "Sign out");
    await signIn(page, await tokenFor("small", 'path "many/*" {\n capabilities = ["list"]\n pagination_limit = 5\n}'));
    await follow(page, "many/");
    await follow(page, "eu/");
    await click(page, "Next page of many/eu/");
    await text(page, names[50]);
    assert.deepEqual(await shown.allTextContents(), names.slice(50, 100));
  },

  async "the token survives a reload only on request, and only in its tab"(page) {
    const token = (await api("POST", "auth/token/create", { display_name: "ann", policies: ["default"], ttl: "3h" }))
      .auth.client_token;
    await page.goto(CONSOLE);
    await heading(page, "Sign in");
    await check(page, "sign-in");
    await page.keyboard.type(token);
    await page.keyboard.press("Enter");
    await heading(page, "Secrets");
    assert.equal(await storedBytes(page), 0);
    await page.reload();
    await field(page, "Keep me signed in (this tab only)").check();
    await signIn(page, token);
    await heading(page, "Secrets");
    await page.reload();
    await page.setViewportSize({ width: 390, height: 800 });
    await click(page, "Menu");
    await page.getByRole("link", { name: /token-ann Token expires in [23] h/ }).click();
    await click(page, "Renew");
    await text(page, "The token was renewed.");
    await check(page, "account");
    const other = await page.context().newPage();
    await other.goto(CONSOLE);
    await heading(other, "Sign in");
    await other.close();
    await confirm(page, "Revoke and sign out");
    await heading(page, "Sign in");
    assert.equal(await storedBytes(page), 0);
    await assert.rejects(api("GET", "auth/token/lookup-self", undefined, token), /403/);
  },

  async "a faulty policy is refused, and a denial is explained"(page) {
    await open(page, "policies/faulty");
    await submit(page, "Save", { Rules: 'path "secret/*" { capabilities = ["raed"] }' });
    await page.locator(".message.bad").filter({ hasText: "raed" }).waitFor();
    await menu(page, "Policies");
    await discard(page);
    await heading(page, "Policies");
    await check(page, "policies");
    await click(page, "Sign out");
    await signIn(
      page,
      await tokenFor(
        "asker",
        'path "sys/policies/explain" { capabilities = ["update"] }\npath "sys/policies/acl/+" { capabilities = ["read"] }',
      ),
    );
    await heading(page, "Secrets");
    await page.goto(`${CONSOLE}#/policies/`);
    await click(page, "Why was this denied?");
    await text(page, 'path "sys/policies/acl/+" [read]');
  },

  async "logins with OpenID Connect"(page) {
    await api("POST", "sys/auth/userpass", { type: "userpass" });
    await api("POST", "auth/userpass/users/ann", { password: "a long one" });
    await page.goto(CONSOLE);
    const issuer = await startIssuer("bob");
    await api("POST", "sys/auth/oidc", { type: "oidc" });
    const configure = (oidc_response_mode) =>
      api("POST", "auth/oidc/config", {
        oidc_discovery_url: issuer.url,
        oidc_client_id: issuer.client.id,
        oidc_client_secret: issuer.client.secret,
        oidc_response_mode,
        default_role: "people",
      });
    await configure("query");
    await api("POST", "auth/oidc/role/people", {
      user_claim: "sub",
      allowed_redirect_uris: `${new URL(CONSOLE).origin}/ui/vault/auth/oidc/oidc/callback`,
      token_policies: "app",
    });
    await page.getByLabel("Identity provider (OIDC)").check();
    await check(page, "sign-in-oidc");
    const atIssuer = async (kind, name) => {
      const opened = page.context().waitForEvent("page");
      await page.getByRole("button", { name: "Sign in" }).click();
      await (await opened).getByRole(kind, { name }).click();
    };
    await atIssuer("link", "Refuse");
    await page.getByText("This person did not agree.").waitFor();
    await atIssuer("link", "Log in as bob");
    await page.getByRole("button", { name: "Sign out" }).click();
    await configure("form_post");
    await page.getByLabel("Identity provider (OIDC)").check();
    await atIssuer("button", "Refuse");
    await page.getByText("This person did not agree.").waitFor();
    await atIssuer("button", "Log in as bob");
    await page.getByRole("button", { name: "Sign out" }).waitFor();

    // The login page for other programs (OpenID Connect).
    const back = `${issuer.url}/back`;
    await api("POST", "identity/oidc/client/app", { redirect_uris: back, assignments: "allow_all" });
    const { client_id } = await read("identity/oidc/client/app");
    const wish = new URLSearchParams({
      client_id,
      redirect_uri: back,
      response_type: "code",
      scope: "openid",
      state: "s",
    });
    const place = `${new URL(CONSOLE).origin}/ui/vault/identity/oidc/provider/default/authorize`;
    for (const more of ["&redirect_uri=https://elsewhere.test/", ""]) {
      await page.goto(`${place}?${wish}${more}`);
      await page.getByLabel("Name").fill("ann");
      await page.getByLabel("Password").fill("a long one");
      await page.getByRole("button", { name: "Log in" }).click();
      if (more) await page.getByText("the redirect_uri is not one of the client's").waitFor();
      if (more) await check(page, "log-in-elsewhere");
    }
    await page.waitForURL(({ href, searchParams }) => href.startsWith(back) && searchParams.get("code"));
    assert.equal(new URL(page.url()).searchParams.get("state"), "s");
    issuer.close();
  },

  // This is the last case, because the other nodes stay sealed.
  async "the cluster gets a new leader, is sealed and unsealed"(page) {
    await open(page, "", await tokenFor("admin", 'path "*" { capabilities = ["read", "list", "update", "sudo"] }'));
    await menu(page, "Leases");
    await follow(page, "auth/");
    await follow(page, "token/");
    await page.getByRole("link", { name: "create/" }).waitFor();
    await check(page, "leases");
    await click(page, "Sign out");
    await signIn(page);
    await menu(page, "Snapshots");
    await put("restored", { text: "before" });
    const buffer = await downloaded(page, "Download a snapshot");
    await put("restored", { text: "after" });
    await field(page, "Snapshot file").setInputFiles({ name: "a.snap", mimeType: "application/octet-stream", buffer });
    await destroy(page, "Restore", "restore");
    await text(page, "The snapshot was restored.");
    assert.deepEqual(await data("restored"), { text: "before" });
    await check(page, "snapshots");
    await menu(page, "Replication");
    await text(page, "DR replication is disabled.");
    await check(page, "sites");
    await menu(page, "Cluster");
    await text(page, /Requests at this node: \d/);
    await check(page, "cluster");
    const role = page.getByRole("cell", { name: "leader", exact: true });
    const leader = page.getByRole("table", { name: "Nodes" }).getByRole("row").filter({ has: role });
    const before = await leader.getByRole("cell").first().textContent();
    await confirm(page, "Step down");
    // The page shows a new leader without a reload.
    await leader.filter({ hasNotText: before }).waitFor();
    await confirm(page, "Seal the cluster");
    await heading(page, "This node is sealed");
    await check(page, "unseal");
    await submit(page, "Unseal", { "Unseal key": process.env.UNSEAL_KEY });
    await page.getByRole("table", { name: "Nodes" }).waitFor();
  },
});
