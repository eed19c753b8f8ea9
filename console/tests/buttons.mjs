// Follows all links, and presses each button that it finds, as root and as a limited user. Each form of settings also meets a
// second editor. `VAULT_ADDR` is a development server. With `SAMPLE=N/M`, it takes the N-th of each M pages.

import assert from "node:assert/strict";
import { api, CONSOLE, put, runCases, signIn, tokenFor, VAULT_TOKEN } from "./user.mjs";

// These end the session or the server's service. Other scripts press them.
const ENDS_THE_WALK = /^(Seal the cluster|Step down|Revoke (my|this) token|Restore|Review )/;
const SETTINGS = "form[aria-label=Save]:visible";
const [TURN, TURNS] = (process.env.SAMPLE ?? "0/1").split("/").map(Number);

async function fill(prefix) {
  for (const type of ["kv", "pki", "transit", "totp", "ssh"])
    await api("POST", `sys/mounts/${prefix}${type}`, { type });
  for (const type of ["userpass", "approle"]) await api("POST", `sys/auth/${prefix}${type}`, { type });
  for (const value of ["one", "two"]) await put(`${prefix}shop/web`, { password: value });
  const entity = await api("POST", "identity/entity", { name: `${prefix}ann`, metadata: { team: "shop" } });
  for (const [path, body] of [
    ["kv/old", { a: "b" }],
    ["pki/root/generate/internal", { common_name: "Root", key_type: "ec", ttl: "700h" }],
    ["pki/roles/web", { allow_any_name: true, key_type: "ec", ttl: "1h" }],
    ["pki/issue/web", { common_name: "web.test" }],
    ["transit/keys/orders", {}],
    ["totp/keys/ann", { generate: true, issuer: "shop", account_name: "ann" }],
    ["ssh/roles/otp", { key_type: "otp", default_user: "ann", cidr_list: "10.0.0.0/8" }],
    ["ssh/creds/otp", { ip: "10.0.0.1" }],
  ])
    await api("POST", prefix + path, body);
  await api("POST", `auth/${prefix}userpass/users/ann`, { password: "a long one" });
  await api("POST", `auth/${prefix}userpass/login/ann`, { password: "a long one" });
  await api("POST", `auth/${prefix}approle/role/web`, {});
  await api("POST", "identity/group", { name: `${prefix}shop`, member_entity_ids: [entity.data.id] });
  await api("POST", `sys/namespaces/${prefix}team`, {});
  await api("PUT", `sys/policies/acl/${prefix}shop`, { policy: 'path "a" { capabilities = ["read"] }' });
}

// A signed-in tab that records its requests.
async function enter(page, token) {
  const [pending, answers] = [new Set(), []];
  page.on("request", (request) => pending.add(request));
  page.on("requestfailed", (request) => pending.delete(request));
  page.on("response", (response) => {
    const request = response.request();
    answers.push({
      method: request.method(),
      path: new URL(request.url()).pathname.slice(4),
      status: response.status(),
    });
    pending.delete(request);
  });
  await page.goto(`${CONSOLE}#/tools/`);
  await signIn(page, token);
  await page.getByRole("heading", { name: "Tools", level: 1 }).waitFor();
  // Preact runs its effects after the next frame.
  const frames = () =>
    page.evaluate(
      () => new Promise((done) => requestAnimationFrame(() => setTimeout(() => requestAnimationFrame(done)))),
    );
  const settle = async () => {
    for (
      let [seen, deadline] = [-1, Date.now() + Number(process.env.PATIENCE ?? 90_000)];
      seen !== answers.length || pending.size;
      await frames()
    ) {
      assert(Date.now() < deadline, `${page.url()} does not come to rest: ${[...pending].map((it) => it.url())}`);
      seen = answers.length;
    }
  };
  const agree = async () => {
    const dialog = page.getByRole("dialog");
    for (await settle(); await dialog.count(); await settle()) {
      for (const input of await dialog.locator("input").all())
        await input.fill(await dialog.locator("code").textContent());
      await dialog.locator("button[type=submit]").click();
    }
  };
  const visit = async (hash) => {
    // A tab in the background gets one frame a second.
    await page.bringToFront();
    for (const place of ["#/account/", hash]) {
      await page.evaluate((to) => location.assign(to), place);
      await agree();
    }
  };
  const press = async (button) => {
    await page.bringToFront();
    const first = answers.length;
    await button.click();
    await agree();
    return answers.slice(first);
  };
  return { page, main: page.getByRole("main"), visit, press };
}

// Returns the pages in the order of their discovery: those of one kind only once, and none of the forms of "All endpoints".
async function findPages({ page, visit }) {
  const pages = new Map([["", "#/secrets/"]]);
  for (const hash of pages.values()) {
    await visit(hash);
    for (const link of await page
      .locator("a[href^='#/']")
      .evaluateAll((all) => all.map((it) => it.getAttribute("href")))) {
      const kind = link.replace(/(item|version)=[^&]*/, "$1").replace(/^(#\/(leases\/.*\/|policies\/))[^/?]+$/, "$1*");
      if (!/tab=endpoints&action|namespace=/.test(link) && !pages.has(kind)) pages.set(kind, link);
    }
  }
  return [...pages.values()];
}

const label = (button) => button.evaluate((it) => it.getAttribute("aria-label") ?? it.textContent);

async function checkPress(tab, button, place) {
  const isForm = (await button.getAttribute("type")) === "submit";
  for (const input of isForm
    ? await tab.main.locator("input[required]:not([type=file]), textarea[required]").all()
    : [])
    if ((await input.isVisible()) && !(await input.inputValue())) await input.fill("sample");
  const successes = () => tab.main.locator(".message.good").count();
  const [before, answers] = [await successes(), await tab.press(button)];
  const writes = answers.filter(
    ({ method, path }) => method !== "GET" && !/capabilities-self|lookup|explain/.test(path),
  );
  const faults = [];
  for (const { method, path, status } of writes) {
    const fault = (what) => faults.push(`${place}: ${method} ${path} ${what}`);
    // Only the made-up input of a form may be wrong, and a path that it names may be forbidden.
    if (status >= 500 || (status >= 400 && !isForm)) fault(`got ${status}`);
    if (status >= 400 && (await successes()) > before) fault("failed, but the page reports a success");
    if (status < 300 && method === "DELETE" && (await api("GET", path).catch(() => ({}))).data)
      fault("deleted nothing");
  }
  return { faults, writes: writes.filter(({ status }) => status < 300).length };
}

// Both people change the same field of a form. Returns what the later one reads, if a field takes their input.
async function meetSecondEditor(tab, other, hash, number) {
  const form = ({ main }) => main.locator(SETTINGS).nth(number);
  const inputs = (it) => form(it).locator("input[type=text]:visible, textarea:visible");
  const save = (it) => it.press(form(it).getByRole("button", { name: "Save", exact: true }));
  await tab.visit(hash);
  for (let at = 0; at < (await inputs(tab).count()); at += 1) {
    await other.visit(hash);
    await inputs(other).nth(at).fill("2h");
    await save(other);
    if (!(await form(other).getByText("Saved.", { exact: true }).count())) continue;
    await inputs(tab).nth(at).fill("3h");
    await save(tab);
    return tab.main.locator(".message").allTextContents();
  }
  return undefined;
}

async function walk(page, token) {
  const [tab, other] = [await enter(page, token), await enter(await page.context().newPage(), VAULT_TOKEN)];
  const all = await findPages(tab);
  const pages = all.filter((_, at) => at % TURNS === TURN % TURNS);
  const [faults, counts] = [[], { pages: all.length, presses: 0, writes: 0, forms: 0 }];
  for (const hash of pages) {
    await tab.visit(hash);
    for (let number = await tab.main.locator(SETTINGS).count(); number > 0; number -= 1) {
      const messages = await meetSecondEditor(tab, other, hash, number - 1);
      counts.forms += messages ? 1 : 0;
      if (messages && !messages.join().includes("Not saved")) faults.push(`${hash}: a second editor reads ${messages}`);
    }
  }
  await other.page.close();
  // Objects are deleted last, and before the mounts that have them.
  for (const [selector, order] of [
    ["button:not(.danger):visible", pages],
    ["button.danger:visible", pages.toReversed()],
  ]) {
    for (const hash of order) {
      await tab.visit(hash);
      const buttons = tab.main.locator(selector);
      for (const name of new Set(await Promise.all((await buttons.all()).map(label)))) {
        const named = buttons.and(tab.main.getByRole("button", { name, exact: true }));
        // The last row is neither the walker's token nor a built-in mount.
        const button = named.last();
        if (
          ENDS_THE_WALK.test(name) ||
          (/^#\/(account|tokens|leases\/auth\/(token\/.*)?$)/.test(hash) && name.startsWith("Revoke"))
        )
          continue;
        if (!(await named.count())) await tab.visit(hash);
        if (!(await named.count()) || (await button.getAttribute("aria-disabled")) === "true") continue;
        const result = await checkPress(tab, button, `${name} at ${hash}`);
        faults.push(...result.faults);
        [counts.presses, counts.writes] = [counts.presses + 1, counts.writes + result.writes];
        if (result.writes || !page.url().endsWith(hash)) await tab.visit(hash);
      }
    }
  }
  console.log(counts);
  assert.deepEqual(faults, []);
  return counts;
}

await runCases({
  async "as a limited user"(page) {
    await fill("own-");
    const rule = (path, ...rights) => `path "${path}" { capabilities = ${JSON.stringify(rights)} }`;
    const rules = [
      rule("secret/data/own-shop/*", "read", "update", "delete"),
      rule("secret/metadata/*", "read", "list"),
      rule("own-kv/*", "read", "list"),
      rule("own-pki/*", "read", "list"),
      rule("own-pki/issue/*", "update"),
      rule("own-transit/*", "read", "list", "update"),
      rule("auth/own-userpass/users/*", "read", "list", "delete"),
      rule("identity/*", "read", "list"),
      rule("sys/policies/acl/*", "read", "list"),
    ];
    const { pages } = await walk(page, await tokenFor("limited", rules.join("\n")));
    assert(pages > 30, `only ${pages} pages`);
    for (const type of ["kv", "pki", "transit", "totp", "ssh"]) await api("DELETE", `sys/mounts/own-${type}`);
    for (const type of ["userpass", "approle"]) await api("DELETE", `sys/auth/own-${type}`);
  },

  async "as root"(page) {
    await fill("");
    const { pages, writes } = await walk(page, VAULT_TOKEN);
    assert(pages > 100 && writes > 0, `only ${pages} pages and ${writes} writes`);
  },
});
