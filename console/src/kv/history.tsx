// A secret or a folder as it is in the loaded snapshot, and the recovery of a secret.

import { call } from "../api";
import { ActionButton } from "../components/actions";
import { Card, Empty } from "../components/layout";
import { LoadedSnapshot, SNAPSHOT_LOAD } from "../components/loaded-snapshot";
import { Loading, Messages } from "../components/messages";
import { Pager } from "../components/table";
import { Secrets } from "../components/values";
import { toText } from "../format";
import { useAction, useLoaded } from "../hooks";
import { link } from "../location";
import { listPage, usePages } from "../paging";
import { type Permissions, usePermissions } from "../permissions";
import { apiPath, type KvPath, readVersion } from "./api";

// Only the root namespace lists the loaded snapshots.
export function canSeeHistory(permissions: Permissions): boolean {
  return permissions.inRoot().allows("list", SNAPSHOT_LOAD);
}

export function SecretHistory(props: { at: KvPath; onChange: () => Promise<unknown> }) {
  return <LoadedSnapshot>{(id) => <PastSecret key={id} id={id} {...props} />}</LoadedSnapshot>;
}

export function FolderHistory({ at }: { at: KvPath }) {
  return <LoadedSnapshot>{(id) => <PastFolder key={id} id={id} at={at} />}</LoadedSnapshot>;
}

function PastSecret({ at, id, onChange }: { at: KvPath; id: string; onChange: () => Promise<unknown> }) {
  const past = useLoaded(id, () => readVersion(at, undefined, id));
  const action = useAction();
  const path = apiPath(at, "data");
  const recover = async () => {
    const answer = await call<{ changed: boolean }>("PUT", path, undefined, { query: { recover_snapshot_id: id } });
    await onChange();
    return answer.data.changed ? "The secret was recovered." : "The secret already has these values.";
  };
  const data = past.value?.data;
  const effect = at.isVersioned ? "These values become a new version." : "These values replace the present ones.";
  const question = `Recover ${at.mount}${at.name}? ${effect}`;
  const button = usePermissions().allows("recover", path) && (data || past.error) && (
    <ActionButton label="Recover" question={question} action={action} task={recover} />
  );
  return (
    <Card title="Fields in the snapshot" buttons={button}>
      <Loading of={past} />
      {past.value && !data && <Empty title="This secret is missing or deleted in the snapshot." />}
      {data && <Secrets secrets={Object.entries(data).map(([name, value]) => [name, toText(value)])} />}
      <Messages {...action} />
    </Card>
  );
}

function PastFolder({ at, id }: { at: KvPath; id: string }) {
  const names = usePages(id, (after) => listPage(apiPath(at, "metadata"), after, { query: { read_snapshot_id: id } }));
  return (
    <Card title="Secrets in the snapshot">
      <Loading of={names} />
      {names.value?.length === 0 && <Empty title="This folder is empty in the snapshot." />}
      <ul class="tree">
        {names.value?.map(({ key }) => (
          <li key={key} class="entry">
            <a href={link(`secrets/${at.mount}${at.name}${key}`, { tab: "history" })}>{key}</a>
          </li>
        ))}
      </ul>
      <Pager paging={names.paging} of="the snapshot" />
    </Card>
  );
}
