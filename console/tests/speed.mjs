// Times pages of the console, or of OpenBao's with `OPENBAO=1`, for `ci/compare --speed`. It needs the records of that
// benchmark, and prints the seconds of each page as JSON.

import { launch } from "./browser.mjs";

const { VAULT_ADDR, VAULT_TOKEN, OPENBAO, REPEATS } = process.env;

// The benchmark names its records with twelve hexadecimal digits.
const NAME = "[0-9a-f]{12}";

// For each page: our address, OpenBao's, and a text that shows that its data has arrived.
const PAGES = {
  mounts: ["secrets/", "secrets", NAME],
  "a folder": ["secrets/others/a/", "secrets/others/list/a/", NAME],
  "a secret": ["secrets/others/shown", "secrets/others/show/shown", "the_key"],
  "auth methods": ["logins/", "access", "staff"],
  policies: ["policies/", "policies/acl", NAME],
  entities: ["identity/?tab=entity/name", "access/identity/entities", NAME],
};
const WITHOUT_DATA = ["tools/", "tools/wrap", "[Ww]rap"];

// Opens a page as a link does, and returns the seconds until it shows the text.
function open(page, [own, openbao, text]) {
  const address = OPENBAO ? `/ui/vault/${openbao}` : `#/${own}`;
  return page.evaluate(
    ([address, text]) =>
      new Promise((resolve, reject) => {
        const began = performance.now();
        const observer = new MutationObserver(() => {
          if (!new RegExp(text).test(document.querySelector("main, .page-container")?.textContent)) return;
          observer.disconnect();
          resolve((performance.now() - began) / 1000);
        });
        observer.observe(document.body, { subtree: true, childList: true, characterData: true });
        setTimeout(() => reject(new Error(`${address} does not show ${text}: ${document.body.textContent}`)), 20000);
        if (address.startsWith("#")) {
          location.hash = address;
        } else {
          history.pushState({ path: address }, "", address);
          dispatchEvent(new PopStateEvent("popstate", { state: history.state }));
        }
      }),
    [address, text],
  );
}

const browser = await launch();
const times = {};
for (let round = 0; round < Number(REPEATS); round++) {
  // Each round is a first visit, without cached files.
  const page = await (await browser.newContext({ serviceWorkers: "block" })).newPage();
  const note = (name, seconds) => {
    times[name] = [...(times[name] ?? []), seconds];
  };
  const began = performance.now();
  await page.goto(`${VAULT_ADDR}/ui/`);
  const field = page.locator("input[type=password]");
  await field.waitFor();
  note("the first visit", (performance.now() - began) / 1000);
  await field.fill(VAULT_TOKEN);
  await field.press("Enter");
  await page.getByText(new RegExp(NAME)).first().waitFor();
  for (const [name, target] of Object.entries(PAGES)) {
    await open(page, WITHOUT_DATA);
    note(name, await open(page, target));
  }
  await page.context().close();
}
await browser.close();
console.log(JSON.stringify(times));
