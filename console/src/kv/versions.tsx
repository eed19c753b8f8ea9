// The versions of a secret, and the differences between two of them.

import { useState } from "preact/hooks";
import { call, type Data } from "../api";
import { ActionButton } from "../components/actions";
import { Checkbox, type Choice, Field } from "../components/controls";
import { Badge, Card } from "../components/layout";
import { Loading, Messages } from "../components/messages";
import { Table } from "../components/table";
import { time, toText } from "../format";
import { type Action, type Loaded, useAction, useInputs, useLoaded } from "../hooks";
import { link } from "../location";
import { usePermissions } from "../permissions";
import { apiPath, type KvPath, type Metadata, readVersion } from "./api";

export function Versions(props: { at: KvPath; metadata: Loaded<Metadata | null>; onChange: () => void }) {
  const { at, metadata } = props;
  const action = useAction();
  const permissions = usePermissions();
  const versions = Object.entries(metadata.value?.versions ?? {}).reverse();
  const row = ([number, { created_time, deletion_time, destroyed }]: (typeof versions)[number]) => {
    const version = Number(number);
    const destroy = async () => {
      await call("POST", apiPath(at, "destroy"), { versions: [version] });
      props.onChange();
      return `Version ${number} was destroyed.`;
    };
    // With `delete_version_after`, the time of the deletion is in the future.
    const isDeleted = Date.parse(deletion_time) <= Date.now();
    const readable = deletion_time ? `readable until ${time(deletion_time)}` : "readable";
    return [
      <a key="version" href={link(`secrets/${at.mount}${at.name}`, { version: number })}>
        Version {number}
      </a>,
      time(created_time),
      <Badge key="state" tone={destroyed || isDeleted ? "bad" : "good"}>
        {destroyed ? "destroyed" : isDeleted ? "deleted" : readable}
      </Badge>,
      !destroyed && (
        <div class="row">
          <DeletionButton
            at={at}
            version={version}
            isNewest={version === metadata.value?.current_version}
            isDeleted={isDeleted}
            action={action}
            onChange={props.onChange}
          />
          {permissions.allows("update", apiPath(at, "destroy")) && (
            <ActionButton
              label="Destroy"
              question={`Destroy version ${number} permanently?`}
              name={at.name}
              action={action}
              task={destroy}
            />
          )}
        </div>
      ),
    ];
  };
  return (
    <>
      <Card>
        <Loading of={metadata} />
        <Table label="Versions" head={["Version", "Created", "State", "Actions"]} rows={versions.map(row)} />
        <Messages {...action} />
      </Card>
      {versions.length > 1 && permissions.allows("read", apiPath(at, "data")) && (
        <Comparison at={at} numbers={versions.map(([number]) => number)} state={toText(versions)} />
      )}
    </>
  );
}

// Deletes a version reversibly, or undeletes it.
export function DeletionButton(props: {
  at: KvPath;
  version: number;
  isNewest: boolean;
  isDeleted: boolean;
  // Completes the label.
  suffix?: string;
  action: Action;
  onChange: () => unknown;
}) {
  const { at, version, isDeleted, suffix = "" } = props;
  const permissions = usePermissions();
  const path = apiPath(at, isDeleted ? "undelete" : "delete");
  const byNumber = permissions.allows("update", path);
  const asNewest = !isDeleted && props.isNewest && permissions.allows("delete", apiPath(at, "data"));
  if (!byNumber && !asNewest) return null;
  const change = async () => {
    const newest = !byNumber && (await readVersion(at).catch(() => undefined));
    if (newest && newest.version !== version) {
      await props.onChange();
      throw new Error(`Not deleted: somebody else has saved version ${newest.version} meanwhile.`);
    }
    await (byNumber ? call("POST", path, { versions: [version] }) : call("DELETE", apiPath(at, "data")));
    await props.onChange();
    // The server accepts a version that no longer exists. The user may not be allowed to check that.
    const present = isDeleted && (await readVersion(at, String(version)).catch(() => undefined));
    if (present && !present.data) throw new Error(`Version ${version} was not restored: it is destroyed.`);
    return `${byNumber ? `Version ${version}` : "The newest version"} was ${isDeleted ? "restored" : "deleted"}.`;
  };
  if (isDeleted) return <ActionButton label={`Undelete${suffix}`} action={props.action} task={change} />;
  const who = permissions.allows("update", apiPath(at, "undelete")) ? "You" : "An administrator";
  const question = `Delete ${byNumber ? `version ${version}` : "the newest version"} of ${at.name}? ${who} can undelete it later.`;
  return <ActionButton label={`Delete${suffix}`} question={question} action={props.action} task={change} />;
}

// A new `state` reads the versions again.
function Comparison({ at, numbers, state }: { at: KvPath; numbers: string[]; state: string }) {
  const [{ from, to }, bind] = useInputs({ from: numbers[1] ?? "", to: numbers[0] ?? "" });
  const both = useLoaded(`${from} ${to} ${state}`, () => Promise.all([readVersion(at, from), readVersion(at, to)]));
  const gone = [from, to].find((_, side) => both.value && !both.value[side]?.data);
  const choices = numbers.map((number): Choice => [number, number]);
  return (
    <Card title="Difference">
      <div class="fields">
        <Field label="From version" choices={choices} {...bind("from")} />
        <Field label="To version" choices={choices} {...bind("to")} />
      </div>
      <Loading of={both} />
      {gone && <p>Version {gone} is deleted or destroyed, so it cannot be compared.</p>}
      {both.value && !gone && (
        <Changes heads={["Before", "After"]} before={both.value[0].data} after={both.value[1].data} />
      )}
    </Card>
  );
}

export function changedNames(old: Data = {}, present: Data = {}): string[] {
  const [before, after] = [new Map(Object.entries(old)), new Map(Object.entries(present))];
  const names = [...new Set([...before.keys(), ...after.keys()])].sort();
  return names.filter((name) => JSON.stringify(before.get(name)) !== JSON.stringify(after.get(name)));
}

// The values are JSON, which shows spaces at their ends, and tells a number from a text.
export function Changes(props: { heads: string[]; before?: Data; after?: Data }) {
  const [isShown, setShown] = useState(false);
  const [before, after] = [new Map(Object.entries(props.before ?? {})), new Map(Object.entries(props.after ?? {}))];
  const changed = changedNames(props.before, props.after);
  if (changed.length === 0) return <p class="quiet">There is no difference.</p>;
  const how = (name: string) => (!before.has(name) ? "added" : after.has(name) ? "changed" : "removed");
  const value = (it: unknown) => it !== undefined && (isShown ? <code>{JSON.stringify(it)}</code> : "••••••");
  const rows = changed.map((name) => [name, how(name), value(before.get(name)), value(after.get(name))]);
  return (
    <>
      <Table label="Differences" head={["Field", "Change", ...props.heads]} rows={rows} />
      <Checkbox label="Show values" value={isShown} onChange={setShown} />
    </>
  );
}
