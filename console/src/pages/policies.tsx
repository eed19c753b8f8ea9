// The list of policies, and the editor of one.

import { useState } from "preact/hooks";
import { call, type Data, list, orNone, read, withWarnings } from "../api";
import { ActionButton, Form, NameForm } from "../components/actions";
import { confirm } from "../components/confirm";
import { Field, LinkButton } from "../components/controls";
import { Card, NameLink, PageHead } from "../components/layout";
import { Loading, Messages } from "../components/messages";
import { FilteredTable } from "../components/table";
import { Value } from "../components/values";
import { time, toText } from "../format";
import { useAction, useLoaded } from "../hooks";
import { findKvWarnings } from "../kv/rules";
import { go, type Link, type Location, link } from "../location";
import { readMounts } from "../mounts";
import { usePermissions } from "../permissions";
import { ExplainForm, Holders } from "./explain";
import { DeletedPolicies, PolicyHistory } from "./policy-history";

const TRAIL: Link[] = [["Policies", link("policies/")]];

export function Policies({ at }: { at: Location }) {
  // The server stores names in this form.
  const name = at.path.trim().toLowerCase();
  if (name) return <Policy key={name} name={name} />;
  return at.query.create ? <NewPolicy /> : <PolicyList />;
}

function PolicyList() {
  const permissions = usePermissions();
  const names = useLoaded("policies", () => list("sys/policies/acl"));
  return (
    <>
      <PageHead title="Policies" about="A policy says what a token may do at which paths. Everything else is denied.">
        {permissions.allowsSome("write", "sys/policies/acl/{name}") && (
          <LinkButton label="Create a policy" href={link("policies/", { create: "yes" })} />
        )}
      </PageHead>
      <Card>
        <Loading of={names} />
        <FilteredTable
          label="Policies"
          head={["Name"]}
          items={names.value?.keys ?? []}
          text={(name) => name}
          row={(name) => [<NameLink key="name" base="policies/" name={name} />]}
        />
      </Card>
      <DeletedPolicies />
    </>
  );
}

function NewPolicy() {
  const open = (name: string) => go(`policies/${name}`);
  return (
    <>
      <PageHead title="Create a policy" trail={TRAIL} />
      <NameForm label="Policy name" hint="If the policy exists, it opens." onName={open} />
    </>
  );
}

const EXAMPLE = `# Reads the secrets below app/ in the KV mount secret/.
path "secret/data/app/*" {
  capabilities = ["read"]
}

# Lists their names.
path "secret/metadata/*" {
  capabilities = ["list"]
}
`;

const CAPABILITIES =
  "Capabilities are create, read, update, patch, delete, list, scan, sudo and deny. `*` at the end of a path matches any suffix, and `+` matches one segment.";

const KEPT_FIELDS = [
  "expiration",
  "cas_required",
  "allow_slashes_in_identity_templates",
  "allow_wildcards_in_identity_templates",
];

async function readPolicy(path: string) {
  const stored = await orNone(read<Data & { policy: string }>(path, { detailed: "true" }));
  // A write resets the settings that it leaves out. With the version -1, the server only creates.
  const kept = Object.fromEntries(KEPT_FIELDS.map((field) => [field, stored?.[field] || undefined]));
  const settings: Data = { ...kept, cas: stored ? stored.version : -1 };
  return { isNew: !stored, policy: stored?.policy ?? EXAMPLE, kept: settings };
}

function Policy({ name }: { name: string }) {
  const path = `sys/policies/acl/${name}`;
  const found = useLoaded(name, () => readPolicy(path));
  const [edit, setEdit] = useState<string>();
  const [hasConflict, setConflict] = useState(false);
  const removal = useAction();
  const text = edit ?? found.value?.policy ?? "";
  const isNew = found.value?.isNew;
  const permissions = usePermissions();
  const canWrite = permissions.allows(isNew ? "write" : "update", path);
  const mounts = useLoaded("mounts", () => readMounts("secret"));
  const warnings = findKvWarnings(text, mounts.value ?? []);
  const save = async () => {
    if (warnings.length > 0 && !(await confirm("Save anyway", warnings.join(" ")))) return undefined;
    const refuse = async () => {
      setEdit(text);
      const isGone = (await found.reload())?.isNew;
      setConflict(true);
      const what = isGone
        ? "deleted this policy meanwhile. Saving again creates it anew"
        : "changed this policy meanwhile. Saving again replaces their rules";
      throw new Error(`Not saved: somebody else has ${what}.`);
    };
    // A policy that was deleted and written again can have the same version.
    if (toText(await readPolicy(path)) !== toText(found.value)) return refuse();
    const answer = await call("PUT", path, { ...found.value?.kept, policy: text }).catch((error) =>
      error.message.includes("check-and-set") ? refuse() : Promise.reject(error),
    );
    setConflict(false);
    if (await found.reload()) setEdit(undefined);
    return withWarnings("The policy was saved.", answer);
  };
  const remove = async () => {
    await call("DELETE", path);
    go("policies/");
  };
  if (name === "root")
    return <PageHead title={name} trail={TRAIL} about="This policy allows everything and has no text." />;
  const end = found.value?.kept.expiration;
  const expiry = typeof end === "string" ? `This policy expires at ${time(end)}.` : undefined;
  const about = isNew ? `This policy does not exist yet.${edit ? "" : " The rules below are an example."}` : expiry;
  const question = `Delete the policy ${name}? Tokens with this policy lose its permissions.`;
  const canDelete = isNew === false && name !== "default" && permissions.allows("delete", path);
  const notes = warnings.map((warning) => (
    <p key={warning} class="message warning">
      {warning}
    </p>
  ));
  const isChanged = edit !== undefined && edit !== found.value?.policy;
  return (
    <>
      <PageHead title={name} trail={TRAIL} about={about}>
        {canDelete && <ActionButton label="Delete" question={question} action={removal} task={remove} />}
      </PageHead>
      <Messages {...removal} />
      <Loading of={found} />
      {found.value && (
        <div class="columns">
          <Card>
            {canWrite || isChanged ? (
              <Form
                submit="Save"
                onSubmit={save}
                isUnsaved={isChanged}
                buttons={isChanged && <small>Your changes are not saved.</small>}
              >
                <Field label="Rules" kind="lines" rows={22} value={text} onChange={setEdit} hint={CAPABILITIES} />
                {notes}
              </Form>
            ) : (
              <>
                <div class="full-text">
                  <Value name="the rules" text={text} />
                </div>
                {notes}
                <p class="quiet">You do not have permission to change this policy.</p>
              </>
            )}
            {hasConflict && !isNew && <Value name="their rules" text={found.value.policy} />}
          </Card>
          <div class="stack">
            {permissions.allows("update", "sys/policies/explain") && (
              <Card title="Try a request" about="For a token with only these rules. You need not save them first.">
                <ExplainForm draft={text} />
              </Card>
            )}
            {permissions.allows("read", `sys/policies/history/${name}`) && (
              <PolicyHistory key={toText(found.value)} name={name} onUse={canWrite ? setEdit : undefined} />
            )}
            <Holders />
          </div>
        </div>
      )}
    </>
  );
}
