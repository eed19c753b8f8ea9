// The console saves what the user has entered, or says that it has not. `VAULT_ADDR` is a development server.

import assert from "node:assert/strict";
import {
  api,
  check,
  click,
  data,
  discard,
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

async function paste(page, content) {
  await page.evaluate((content) => navigator.clipboard.writeText(content), content);
  await page.keyboard.press("Control+V");
}

await runCases({
  async "each way out of an unsaved policy asks first"(page) {
    const rules = 'path "secret/data/draft" { capabilities = ["read"] }';
    await open(page, "policies/");
    await follow(page, "Create a policy");
    await submit(page, "Continue", { "Policy name": "draft" });
    await field(page, "Rules").fill(rules);
    for (const leave of [() => page.goBack(), () => menu(page, "Tools"), () => click(page, "Sign out")]) {
      await leave();
      await click(page, "Keep editing");
      await page.waitForURL(/policies\/draft$/);
      assert.equal(await field(page, "Rules").inputValue(), rules);
    }
    const asked = page.waitForEvent("dialog").then((dialog) => dialog.dismiss());
    await Promise.all([asked, page.evaluate(() => location.reload())]);
    await submit(page, "Save");
    await text(page, "The policy was saved.");
    await menu(page, "Tools");
    await field(page, "Secret").fill("not wrapped yet");
    await menu(page, "Policies");
    await page.getByRole("dialog").waitFor();
    await check(page, "unsaved");
    await discard(page);
    await heading(page, "Policies");
  },

  async "an edit of a secret survives its tabs, and is discarded only on request"(page) {
    await put("draft", { password: "old" });
    await open(page, "secrets/secret/draft");
    await click(page, "Edit");
    await field(page, "Value of password").fill("new");
    await tab(page, "Metadata");
    await field(page, "Max versions").fill("3");
    await tab(page, "Data");
    await discard(page);
    for (const leave of [() => click(page, "Cancel"), () => menu(page, "Secrets")]) {
      await leave();
      await click(page, "Keep editing");
    }
    assert.equal(await field(page, "Value of password").inputValue(), "new");
    await click(page, "Sign out");
    await discard(page);
    await signIn(page);
    await heading(page, "Secrets");
    assert.deepEqual(await data("draft"), { password: "old" });
  },

  async "a hidden value with line breaks takes input"(page) {
    await put("lines", { pasted: "old\n", typed: "old\n", extended: "a\r\nb\r\n", untouched: "a\r\nb\n" });
    await open(page, "secrets/secret/lines");
    await click(page, "Edit");
    await field(page, "Value of pasted").waitFor();
    await check(page, "line-breaks");
    await field(page, "Value of pasted").press("Control+A");
    await paste(page, "new");
    await field(page, "Value of typed").press("Control+A");
    await page.keyboard.type("new");
    await field(page, "Value of extended").press("End");
    await paste(page, "c\nd");
    await page.keyboard.type("e");
    await submit(page, "Save");
    await text(page, "Saved as a new version.");
    assert.deepEqual(await data("lines"), {
      pasted: "new",
      typed: "new",
      extended: "a\r\nb\r\nc\nde",
      untouched: "a\r\nb\n",
    });
  },

  async "a password field keeps pasted lines"(page) {
    await api("POST", "sys/auth/lines", { type: "userpass" });
    await open(page, "logins/lines/?tab=users&create=yes");
    await field(page, "Password").focus();
    await paste(page, "first\nsecond");
    await submit(page, "Create", { Username: "ann" });
    await heading(page, "ann");
    await api("POST", "auth/lines/login/ann", { password: "first\nsecond" });
  },

  async "a repeated key is refused"(page) {
    await put("twice", { password: "old" });
    await open(page, "secrets/secret/twice");
    for (const button of ["Edit", "Edit as JSON"]) await click(page, button);
    await submit(page, "Save", { JSON: '{"password": "new", "more": {}, "password": "old"}' });
    await text(page, 'has the key "password" twice');
    const nested = { a: { b: '"a": {' }, b: [{ a: "a" }, { a: "a" }] };
    await submit(page, "Save", { JSON: JSON.stringify(nested) });
    await text(page, "Saved as a new version.");
    assert.deepEqual(await data("twice"), nested);
    await tab(page, "Metadata");
    await submit(page, "Save", { "Custom metadata": "owner=new\nowner=old" });
    await text(page, "two lines have the name owner");
  },

  async "a form is locked during a save, and a later change does not look saved"(page) {
    await put("slow", { password: "old" });
    await open(page, "secrets/secret/slow");
    await click(page, "Edit");
    const request = new Promise((held) => page.route("**/v1/secret/data/slow", held, { times: 1 }));
    await submit(page, "Save", { "Value of password": "new" });
    const held = await request;
    assert.ok(await field(page, "Value of password").isDisabled());
    await held.continue();
    await text(page, "Saved as a new version.");
    await click(page, "Edit");
    await page.getByText("Saved as a new version.").waitFor({ state: "detached" });
    await tab(page, "Metadata");
    await field(page, "Max versions").fill("3");
    await page.keyboard.press("Enter");
    await text(page, /^Saved\.$/);
    await page.keyboard.type("0");
    await page.getByText(/^Saved\.$/).waitFor({ state: "detached" });
  },

  async "a change that the server ignores is reported"(page) {
    await api("POST", "sys/mounts/kept", { type: "transit" });
    await open(page, "secrets/kept/?tab=settings");
    await field(page, "Description").waitFor();
    const empty = (route) => route.continue(route.request().method() === "POST" ? { postData: "{}" } : {});
    // The form reads before it writes.
    await page.route("**/v1/sys/mounts/kept/tune", empty, { times: 2 });
    await submit(page, "Save", { Description: "new" });
    await text(page, "kept the previous value of: Description");
    assert.equal(await page.getByText("Saved.").count(), 0);
    await submit(page, "Save", { Description: "new" });
    await text(page, "Saved.");
    assert.equal((await read("sys/mounts/kept/tune")).description, "new");
  },

  async "breaks around a pasted line do not become spaces"(page) {
    await put("copied", { password: "" });
    await open(page, "secrets/secret/copied");
    await click(page, "Edit");
    await field(page, "Value of password").focus();
    await paste(page, "\r\nnew one\r\n");
    await submit(page, "Save");
    await text(page, "Saved as a new version.");
    assert.deepEqual(await data("copied"), { password: "new one" });
  },

  async "an edit survives the end of the token and the browser's Back"(page) {
    await put("ended/db", { password: "old" });
    const newToken = () => tokenFor("ended", 'path "secret/*" { capabilities = ["read", "list", "update"] }');
    const token = await newToken();
    await open(page, "secrets/secret/ended/", token);
    await follow(page, "db");
    await click(page, "Edit");
    await api("POST", "auth/token/revoke", { token });
    await submit(page, "Save", { "Value of password": "new" });
    await page.getByRole("form", { name: "Sign in" }).waitFor();
    await page.goBack();
    await click(page, "Keep editing");
    await signIn(page, await newToken());
    await submit(page, "Save");
    await text(page, "Saved as a new version.");
    assert.deepEqual(await data("ended/db"), { password: "new" });
  },
});
