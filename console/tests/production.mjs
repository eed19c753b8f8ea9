// A node as in production. `VAULT_ADDR` has TLS, and a seal that needs no shares; it is not initialized. The test starts the
// process `NODE` again when it has ended. `LDAP_URL` is the directory of tests/it/logins/openldap.rs, and `SCHEDULE` has the
// fields for a bucket.

import assert from "node:assert/strict";
import {
  api,
  CONSOLE,
  click,
  downloaded,
  enable,
  field,
  follow,
  heading,
  menu,
  runCases,
  signIn,
  submit,
  text,
} from "./user.mjs";

const { LDAP_URL, NODE, SCHEDULE } = process.env;

async function initialize(page) {
  await page.goto(CONSOLE);
  await text(page, "A key management service unseals this cluster.");
  await submit(page, "Initialize");
  const { root_token } = JSON.parse(await downloaded(page, "Download as a file"));
  await field(page, "I have saved the shares and the root token").check();
  await submit(page, "Continue");
  await signIn(page, root_token);
  await heading(page, "Secrets");
  return root_token;
}

async function scheduleSnapshots(page) {
  const bucket = JSON.parse(SCHEDULE);
  await menu(page, "Snapshots");
  await follow(page, "Add a schedule");
  await page.getByText("More options").click();
  await submit(page, "Add", {
    Name: "bucket",
    "Storage type": "aws-s3",
    "AWS S3 bucket": bucket.aws_s3_bucket,
    "AWS S3 region": bucket.aws_s3_region,
    "AWS S3 endpoint": bucket.aws_s3_endpoint,
    "AWS access key ID": bucket.aws_access_key_id,
    "AWS secret access key": bucket.aws_secret_access_key,
  });
  await page.getByRole("table", { name: "Schedules" }).locator(".badge.good").first().waitFor();
}

await runCases({
  async "an operator sets the node up, a restart needs no key, and a person signs in by LDAP"(page) {
    const root = await initialize(page);
    await scheduleSnapshots(page);
    await menu(page, "Auth methods");
    await enable(page, "Enable an auth method", "ldap");
    await follow(page, "Directory");
    await submit(page, "Save", { URL: LDAP_URL, "User DN": "ou=people,dc=shop", "User attr": "uid" });
    await text(page, "Saved.");

    await menu(page, "Cluster");
    await page.getByRole("table", { name: "Nodes" }).waitFor();
    process.kill(Number(NODE), "SIGTERM");
    const outdated = page.getByText("What you see is not current").first();
    await outdated.waitFor();
    console.log("the outage was seen");
    await outdated.waitFor({ state: "detached" });
    await menu(page, "Policies");
    await follow(page, "default");

    await click(page, "Sign out");
    await field(page, "Directory (LDAP)").check();
    await submit(page, "Sign in", { Username: "bob", Password: "sesame" });
    await text(page, "ldap-bob");
    const { tokens } = (await api("GET", "auth/token/list?login=auth/ldap", undefined, root)).data;
    assert.equal(tokens.length, 1);
  },
});
