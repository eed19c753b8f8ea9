// Approvals with three people, the history of a policy, reports and offboarding. `VAULT_ADDR` is a development server.

import assert from "node:assert/strict";
import {
  api,
  check,
  click,
  confirm,
  copied,
  data,
  destroy,
  downloaded,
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

const control = (capabilities) => `control_group = { factor "leads" {
  controlled_capabilities = ${JSON.stringify(capabilities)} identity { group_names = ["leads"] approvals = 2 } } }`;
const RULES = `path "secret/data/prod/*" { capabilities = ["read", "update"] ${control(["update"])} }
path "secret/data/vault/*" { capabilities = ["read"] ${control(["read"])} }
path "identity/membership/oncall" { capabilities = ["update"] ${control(["update"])} }
path "sys/control-group/authorize" { capabilities = ["update"] }`;

await api("POST", "sys/auth/people", { type: "userpass" });
await api("PUT", "sys/policies/acl/staff", { policy: RULES });
const people = {};
for (const name of ["ann", "bob", "cyd", "dee"]) {
  await api("POST", `auth/people/users/${name}`, { password: "sesame", token_policies: ["staff"] });
  people[name] = (await api("POST", `auth/people/login/${name}`, { password: "sesame" })).auth;
  await api("POST", `identity/entity/id/${people[name].entity_id}`, { name });
}
await api("POST", "identity/group/name/leads", { member_entity_ids: [people.bob.entity_id, people.cyd.entity_id] });
await api("POST", "identity/group/name/oncall", {});

// Each lead acts in a tab of their own.
async function asLead(page, name, act) {
  const own = await page.context().newPage();
  await open(own, "approvals/", people[name].client_token);
  await act(own);
  await own.close();
}

async function approveTwice(page) {
  for (const name of ["bob", "cyd"])
    await asLead(page, name, async (own) => {
      await click(own, "Approve");
      await text(own, "Your approval was added.");
    });
}

async function ask(page) {
  await text(page, "This needs approval, and was not done.");
  await click(page, "Ask for approval");
  await text(page, "The request waits.");
}

await runCases({
  async "a read runs once, after two approvals"(page) {
    await put("vault/key", { password: "hunter2" });
    await open(page, "secrets/secret/vault/key", people.ann.client_token);
    await ask(page);
    await follow(page, "Approvals");
    await text(page, "leads: 0 of 2");
    await check(page, "approvals");
    await approveTwice(page);
    await click(page, "Run");
    await text(page, "The request has run.");
    assert.equal(await copied(page, "data.password"), "hunter2");
    await text(page, "None of your requests waits.");
  },

  async "an approver sees the masked values of a write, and denies it"(page) {
    await put("prod/db", { password: "old" });
    const body = { data: { password: "new" } };
    await api("POST", "secret/data/prod/db", body, people.ann.client_token);
    await asLead(page, "bob", async (own) => {
      assert.equal(await copied(own, "data.password"), "new");
      assert.equal(await own.getByText("new", { exact: true }).count(), 0);
      await confirm(own, "Deny");
      await text(own, "No request waits for you.");
    });
    assert.deepEqual(await data("prod/db"), { password: "old" });
  },

  async "a request for access becomes a membership"(page) {
    await open(page, "approvals/?tab=access", people.ann.client_token);
    await submit(page, "Grant access", { Group: "oncall", Reason: "Incident 7" });
    await ask(page);
    await approveTwice(page);
    await tab(page, "Requests");
    await click(page, "Run");
    await text(page, "The request has run.");
    await copied(page, "expire_time");
    const root = await page.context().newPage();
    await open(root, "approvals/?tab=access");
    await field(root, "Group").fill("oncall");
    await click(root, "Show the members");
    await text(root, "Incident 7");
    await check(root, "temporary-members");
    await confirm(root, "End");
    await text(root, "The group has no temporary member.");
    await root.close();
  },

  async "a deleted policy comes back from its history"(page) {
    const first = 'path "a" { capabilities = ["read"] }';
    for (const policy of [first, "# nothing"]) await api("PUT", "sys/policies/acl/lost", { policy });
    await api("DELETE", "sys/policies/acl/lost");
    await open(page, "policies/");
    await page.getByText("Deleted policies").first().click();
    await follow(page, "lost");
    await text(page, "3 (deleted)");
    await click(page, "Version 1");
    await click(page, "Put it into the editor");
    await check(page, "policy-history");
    await submit(page, "Save");
    await text(page, "Version 4");
    assert.equal((await read("sys/policies/acl/lost")).policy, first);
  },

  async "a report is a file in which names stay text"(page) {
    await api("POST", "identity/entity", { name: "=1+1", policies: ["staff"] });
    await open(page, "");
    await menu(page, "Reports");
    await submit(page, "Show the report", { Path: "secret/data/prod/*" });
    assert.match(`${await downloaded(page, "Download as CSV")}`, /"entity","'=1\+1","read","update","staff"/);
    await check(page, "report");
    await put("idle", { key: "value" });
    await tab(page, "Unused");
    await submit(page, "Show the report", { "Without a use for": "30d" });
    await text(page, "Uses are counted without a gap only since");
    await tab(page, "Expiring");
    await submit(page, "Show the report", { "Ending within": "40d" });
    await text(page, "people-ann");
  },

  async "offboarding ends a person's token, and names what to rotate"(page) {
    await open(page, "reports/?tab=offboarding");
    await submit(page, "Show the report", { Entity: "dee" });
    await heading(page, "Offboard dee");
    await text(page, "secret/data/prod/*");
    await destroy(page, "Offboard", "dee");
    await text(page, "dee is disabled.");
    await check(page, "offboarding");
    await assert.rejects(api("POST", "auth/token/lookup-accessor", { accessor: people.dee.accessor }));
    assert.equal((await read("identity/entity/name/dee")).disabled, true);
  },
});
