// The page of a KV secret.

import { useEffect, useRef, useState } from "preact/hooks";
import { call, type Data, isDenied, orNone, read } from "../api";
import { ActionButton } from "../components/actions";
import { confirm } from "../components/confirm";
import { Button } from "../components/controls";
import { Card, Empty, PageHead, type Tab, Tabs } from "../components/layout";
import { Loading, Messages } from "../components/messages";
import { Secrets, Value } from "../components/values";
import { toText } from "../format";
import { findOperation, useDescription } from "../generic/description";
import { SettingsForm } from "../generic/form";
import { type Loaded, useAction, useLoaded } from "../hooks";
import { mergePatch } from "../json";
import { go, type Query } from "../location";
import { usePermissions } from "../permissions";
import {
  apiPath,
  isLateWrite,
  type KvPath,
  type Metadata,
  readVersion,
  trail,
  transferPermissions,
  type Version,
} from "./api";
import { Compare } from "./compare";
import { Editor } from "./editor";
import { canSeeHistory, SecretHistory } from "./history";
import { Move } from "./move";
import { Changes, DeletionButton, Versions } from "./versions";

export function Secret({ at, query }: { at: KvPath; query: Query }) {
  const page = `secrets/${at.mount}${at.name}`;
  const newest = useLoaded("newest", () => readVersion(at));
  const metadata = useLoaded(
    "metadata",
    async () => (at.isVersioned && (await orNone(read<Metadata>(apiPath(at, "metadata"))))) || null,
  );
  const permissions = usePermissions();
  const reload = () => Promise.all([metadata.reload(), newest.reload()]);
  const last = newest.value?.version ?? metadata.value?.current_version;
  const isUnreadable = isDenied(newest.error) && (!at.isVersioned || isDenied(metadata.error));
  const mayExist = isUnreadable || Boolean(newest.value?.data || newest.value?.version || metadata.value);
  const readsMetadata = at.isVersioned && permissions.allows("read", apiPath(at, "metadata"));
  const history: Tab | false = canSeeHistory(permissions) && ["History", "history"];
  const tabs: (Tab | false)[] = [
    ["Data"],
    readsMetadata && ["Versions", "versions"],
    (readsMetadata || (at.isVersioned && permissions.allows("update", apiPath(at, "metadata")))) && [
      "Metadata",
      "metadata",
    ],
    history,
    !at.isCubbyhole && Boolean(newest.value?.data) && ["Compare", "compare"],
    transferPermissions(permissions, at).canCopy && ["Move or copy", "move"],
    permissions.allows("delete", apiPath(at, "metadata")) && ["Destroy", "destroy"],
  ];
  return (
    <>
      <PageHead title={at.name} trail={trail(at)} />
      {(mayExist || (history && newest.value)) && (
        <Tabs page={page} tabs={mayExist ? tabs : [["Data"], history]} current={query.tab} />
      )}
      {/* An edit stays while the user looks at another tab. */}
      <div class="stack" hidden={Boolean(query.tab)}>
        <Content
          at={at}
          isHidden={Boolean(query.tab)}
          version={query.version}
          newest={newest}
          last={last}
          onChange={reload}
        />
      </div>
      {query.tab === "versions" && <Versions at={at} metadata={metadata} onChange={reload} />}
      {query.tab === "metadata" && <MetadataForm at={at} />}
      {query.tab === "history" && <SecretHistory at={at} onChange={reload} />}
      {query.tab === "compare" && <Compare at={at} />}
      {query.tab === "move" && <Move at={at} />}
      {query.tab === "destroy" && <Destroy at={at} />}
    </>
  );
}

function Destroy({ at }: { at: KvPath }) {
  const action = useAction();
  const destroy = async () => {
    await call("DELETE", apiPath(at, "metadata"));
    go(`secrets/${at.mount}${at.name}`.replace(/[^/]*$/, ""));
  };
  const effect = at.isVersioned
    ? "This permanently deletes all versions and the metadata."
    : "This mount keeps no versions, so the deletion is permanent.";
  const question = `Destroy ${at.mount}${at.name}? ${effect}`;
  return (
    <Card title="Destroy this secret" about={effect}>
      {at.isVersioned && <p>For a deletion that you can undo, choose "Delete this version" on the tab Data.</p>}
      <div class="row">
        <ActionButton label="Destroy the secret" question={question} name={at.name} action={action} task={destroy} />
      </div>
      <Messages {...action} />
    </Card>
  );
}

// A save that was refused, because somebody else has saved `theirs` since the start of the edit.
type Conflict = { theirs: Version; mine: Data; what: string };

function describeChange(at: KvPath, seen: Partial<Version> | undefined, present: Version): string {
  if (!at.isVersioned) return present.data ? "changed the secret" : "deleted the secret";
  if (present.version === 0) return "destroyed the secret";
  if (!present.data) return `${present.isDestroyed ? "destroyed" : "deleted"} version ${present.version}`;
  if (present.created === seen?.created) return `undeleted version ${present.version}`;
  return present.version > (seen?.version ?? 0)
    ? `saved version ${present.version}`
    : "destroyed the secret and created it again";
}

function Content(props: {
  at: KvPath;
  version?: string;
  isHidden: boolean;
  newest: Loaded<Version>;
  // The number of the newest version, if the user may know it.
  last?: number;
  onChange: () => Promise<unknown>;
}) {
  const { at, version, newest } = props;
  const older = useLoaded(`version ${version}`, async () => (version ? readVersion(at, version) : undefined));
  const shown = version ? older : newest;
  // The data at the start of the edit, and the newest version at that time.
  const [edit, setEdit] = useState<{ data?: Data; seen: Partial<Version> }>();
  const [conflict, setConflict] = useState<Conflict>();
  const [isJson, setJson] = useState(false);
  const action = useAction();
  // Another tab can make the last report untrue.
  useEffect(() => {
    if (props.isHidden && action.done) action.run(() => undefined);
  }, [props.isHidden]);
  const close = async () => {
    await props.onChange();
    setEdit(undefined);
    setConflict(undefined);
    go(`secrets/${at.mount}${at.name}`);
  };
  const permissions = usePermissions();
  const path = apiPath(at, "data");
  const mustPatch =
    at.isVersioned &&
    Boolean(newest.value?.data) &&
    permissions.allows("patch", path) &&
    !permissions.allows("update", path);
  const saveAfter = async (base: Partial<Version>, mine: Data) => {
    const question = "You may not read this secret. Save anyway, and replace what it may contain?";
    if (!newest.value && !(await confirm("Replace", question))) return undefined;
    const refuse = async (theirs: Version) => {
      setEdit(edit ?? { data: isNew ? undefined : mine, seen: base });
      setConflict({ theirs, mine, what: describeChange(at, base, theirs) });
      await props.onChange();
    };
    // Check-and-set sees only new version numbers, and KV version 1 has none. So the page compares too.
    const present = newest.value && (await readVersion(at));
    if (present && toText([present.data, present.created]) !== toText([base.data, base.created]))
      return refuse(present);
    try {
      const data = mustPatch ? mergePatch(present?.data, mine) : mine;
      await call(mustPatch ? "PATCH" : "POST", path, at.isVersioned ? { data, options: { cas: base.version } } : mine);
    } catch (failed) {
      if (!isLateWrite(failed)) throw failed;
      return refuse(await readVersion(at));
    }
    await close();
    return at.isVersioned ? "Saved as a new version." : "Saved.";
  };
  const data = shown.value?.data;
  const isMissing = shown.value?.version === 0 && !data;
  const canWrite = mustPatch || permissions.allows(isMissing ? "create" : shown.value ? "update" : "write", path);
  const isNew = isMissing && !version && canWrite;
  // As an action, this also removes the report of the last save.
  const seen = newest.value ?? { version: props.last };
  const begin = () => action.run(() => setEdit({ data, seen }));
  const title = shown.value?.version
    ? `Version ${shown.value.version}${shown.value.version === props.last ? "" : ` (the newest is ${props.last})`}`
    : "Fields";
  const buttons = (
    <>
      {data && <Button label={isJson ? "Show as fields" : "Show as JSON"} onClick={() => setJson(!isJson)} />}
      {shown.value && shown.value.version > 0 && !shown.value.isDestroyed && (
        <DeletionButton
          at={at}
          version={shown.value.version}
          isNewest={shown.value.version === props.last}
          isDeleted={!data}
          suffix=" this version"
          action={action}
          onChange={() => Promise.all([props.onChange(), older.reload()])}
        />
      )}
      {data && canWrite && shown.value?.version !== props.last && (
        <ActionButton
          label="Restore this version"
          question={`Write version ${version} as a new version? Applications then read it.`}
          action={action}
          task={() => saveAfter(seen, data)}
        />
      )}
      {shown.value && canWrite && (
        <Button label={data ? "Edit" : "Write a new version"} kind="primary" onClick={begin} />
      )}
      {isDenied(shown.error) && canWrite && <Button label="Write without reading" onClick={begin} />}
    </>
  );
  return (
    <>
      {conflict && <ConflictCard conflict={conflict} onDiscard={close} />}
      {edit || isNew ? (
        <Card title={isNew ? "New secret" : "Edit"}>
          <Editor
            page={`secrets/${at.mount}${at.name}`}
            data={edit?.data ?? {}}
            action={action}
            onSave={(mine) => saveAfter(edit?.seen ?? { version: 0 }, mine)}
            onOverwrite={conflict && ((mine) => saveAfter(conflict.theirs, mine))}
            onCancel={edit && (() => action.run(close))}
          />
        </Card>
      ) : (
        <Card title={title} path={path} buttons={buttons}>
          <Loading of={shown} />
          {shown.value && !data && (
            <Empty
              title={
                isMissing
                  ? `This ${version ? "version" : "secret"} does not exist.`
                  : `This version is ${shown.value.isDestroyed ? "destroyed" : "deleted"}.`
              }
            />
          )}
          {data && isJson && <Value name="the JSON" text={toText(data)} />}
          {data && !isJson && <Secrets secrets={Object.entries(data).map(([name, value]) => [name, toText(value)])} />}
        </Card>
      )}
      {!edit && !isNew && <Messages {...action} />}
    </>
  );
}

function ConflictCard({ conflict, onDiscard }: { conflict: Conflict; onDiscard: () => void }) {
  const card = useRef<HTMLDivElement>(null);
  useEffect(() => card.current?.scrollIntoView({ block: "nearest" }), [conflict]);
  return (
    <div role="alert" ref={card}>
      <Card
        title={`Somebody else has ${conflict.what} meanwhile`}
        about="Your edit is not saved yet. These are the differences."
      >
        <Changes heads={["Stored now", "Your edit"]} before={conflict.theirs.data} after={conflict.mine} />
        <div class="row">
          <Button label="Discard my edit" onClick={onDiscard} />
        </div>
      </Card>
    </div>
  );
}

// The row of the metadata also has the fields of a list.
const METADATA_FIELDS = [
  "path",
  "custom_metadata",
  "max_versions",
  "delete_version_after",
  "cas_required",
  "metadata_cas",
];

function MetadataForm({ at }: { at: KvPath }) {
  const description = useDescription(at.mount);
  const write = findOperation(description.value, "POST", `${at.mount}metadata/{path}`);
  const fields = METADATA_FIELDS.flatMap((name) => write?.fields.find((field) => field.name === name) ?? []);
  return (
    <Card title="Metadata" about="The search finds a secret by its custom metadata, so put nothing secret there.">
      <Loading of={description} />
      {write && <SettingsForm operation={{ ...write, fields }} fixed={{ path: at.name }} />}
    </Card>
  );
}
