// What all tests share: requests to the server, steps of a user, the check of a page, and the loop over cases.
// `VAULT_ADDR` is the server, `VAULT_TOKEN` its root token, `CONSOLE` the console's address. If `SHOTS` names a folder,
// it gets screenshots.

import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { launch } from "./browser.mjs";

// The timeout is long, because the machine may run builds and other tests at the same time.
const { VAULT_ADDR, PATIENCE = "90000", SHOTS } = process.env;
export const { CONSOLE = `${VAULT_ADDR}/ui/`, VAULT_TOKEN = "root" } = process.env;
const AXE = readFileSync(createRequire(import.meta.url).resolve("axe-core/axe.min.js"), "utf8");
const faults = [];

export async function api(method, path, body, token = VAULT_TOKEN) {
  const response = await fetch(`${VAULT_ADDR}/v1/${path}`, {
    method,
    headers: { "X-Vault-Token": token, "X-Holdfast-Approval": "ask" },
    body: body && JSON.stringify(body),
  });
  if (!response.ok) throw new Error(`${method} ${path}: ${response.status} ${await response.text()}`);
  const text = await response.text();
  return text ? JSON.parse(text) : {};
}
export const read = async (path) => (await api("GET", path)).data;
export const data = async (path) => (await read(`secret/data/${path}`)).data;
export const put = (path, fields) => api("POST", `secret/data/${path}`, { data: fields });

// Returns a new token with these rules.
export async function tokenFor(name, rules) {
  await api("PUT", `sys/policies/acl/${name}`, { policy: rules });
  return (await api("POST", "auth/token/create", { policies: [name] })).auth.client_token;
}

const exact = true;
export const field = (page, name) => page.getByLabel(name, { exact });
export const click = (page, name) => page.getByRole("button", { name, exact }).click();
export const follow = (page, name) => page.getByRole("main").getByRole("link", { name, exact }).last().click();
export const heading = (page, name) => page.getByRole("heading", { name, exact }).waitFor();
export const text = (page, wanted) => page.getByText(wanted).first().waitFor();
const navigate = (region) => (page, name) =>
  page.getByRole("navigation", { name: region }).getByRole("link", { name, exact }).click();
export const menu = navigate("Pages");
export const tab = navigate("Sections");
export const breadcrumb = navigate("Path");

// Clicks a risky button, and agrees to its question.
export async function confirm(page, name, within = page) {
  await click(within, name);
  await click(page.getByRole("dialog"), name);
}

// Clicks a button that destroys data, and types the name that its question asks for.
export async function destroy(page, button, name, within = page) {
  await click(within, button);
  await field(page, `Type ${name} to confirm`).fill(name);
  await click(page.getByRole("dialog"), button);
}

// Agrees to lose unsaved input.
export const discard = (page) => click(page.getByRole("dialog"), "Discard");

// Returns the value beside a name in a list of facts.
export const fact = (page, name) => page.locator(`dt:text-is('${name}') + dd`);

// Fills inputs by their labels, and sends their form.
export async function submit(page, button, values = {}) {
  for (const [name, value] of Object.entries(values)) {
    const input = field(page.locator("form"), name);
    await ((await input.evaluate(({ tagName }) => tagName === "SELECT"))
      ? input.selectOption(value)
      : input.fill(value));
  }
  await page.locator("form").getByRole("button", { name: button, exact }).click();
}

// Enables a mount at the path of its type.
export async function enable(page, button, type) {
  await follow(page, button);
  await follow(page, type);
  await submit(page, "Enable");
  await heading(page, `${type}/`);
}

// Creates an item in a list of the open mount.
export async function create(page, list, values) {
  await tab(page, list);
  await follow(page, "Create");
  await submit(page, "Create", values);
}

// Returns a value by its copy button.
export async function copied(page, name) {
  await click(page, `Copy ${name}`);
  await page.getByRole("button", { name: `Copied ${name}`, exact }).waitFor();
  return page.evaluate(() => navigator.clipboard.readText());
}

export async function downloaded(page, button) {
  const [download] = await Promise.all([page.waitForEvent("download"), click(page, button)]);
  return readFileSync(await download.path());
}

export async function signIn(page, token = VAULT_TOKEN) {
  const form = page.getByRole("form", { name: "Sign in" });
  await field(form, "Token").fill(token);
  await click(form, "Sign in");
}

// Opens a page of the console by its address.
export async function open(page, place, token) {
  await page.goto(`${CONSOLE}#/${place}`);
  await signIn(page, token);
}

// Checks the page with axe-core, narrow and dark, then wide and light. It must not scroll sideways.
// After a click, first wait for a part of the new page: the old one may still be there, and vanish during the check.
export async function check(page, name) {
  await page.getByText("Loading…").first().waitFor({ state: "hidden" });
  if (!(await page.evaluate(() => "axe" in globalThis))) await page.evaluate(AXE);
  for (const [width, colorScheme] of [
    [390, "dark"],
    [1280, "light"],
  ]) {
    await page.setViewportSize({ width, height: 800 });
    await page.emulateMedia({ colorScheme });
    if (SHOTS) await page.evaluate(() => scrollTo(0, 0));
    if (SHOTS) await page.screenshot({ path: `${SHOTS}/${name}-${width}.png`, fullPage: true });
    const found = await page.evaluate(async () => {
      const { violations } = await globalThis.axe.run({ resultTypes: ["violations"], preload: false });
      const { scrollWidth, clientWidth } = document.documentElement;
      return [
        ...violations.map(({ id, nodes }) => `${id}: ${nodes[0].html}`),
        ...(scrollWidth > clientWidth ? ["the page is too wide"] : []),
      ];
    });
    faults.push(...found.map((fault) => `${name} at ${width} pixels: ${fault}`));
  }
}

// Runs the cases, or those that have one of the program's arguments in their names, and ends the program.
export async function runCases(cases) {
  const words = process.argv.slice(2);
  const browser = await launch();
  const context = await browser.newContext({
    permissions: ["clipboard-read", "clipboard-write"],
    // The browser has no option for the CA of a test.
    ignoreHTTPSErrors: true,
  });
  context.setDefaultTimeout(Number(PATIENCE));
  let failed = 0;
  for (const [name, run] of Object.entries(cases)) {
    if (words.length && !words.some((word) => name.includes(word))) continue;
    // The console keeps nothing beyond a tab, so each case begins like a new user.
    const page = await context.newPage();
    page.on("pageerror", (error) => faults.push(error.message));
    page.on("console", (line) => line.text().includes("Content Security Policy") && faults.push(line.text()));
    await run(page).catch(async (error) => {
      faults.push(error.stack, await page.locator("body").innerText().catch(String));
    });
    await page.close();
    if (faults.length) {
      failed += 1;
      console.error(`FAILED: ${name}\n  ${faults.splice(0).join("\n  ")}`);
    } else console.log(`ok: ${name}`);
  }
  await browser.close();
  process.exit(failed ? 1 : 0);
}
