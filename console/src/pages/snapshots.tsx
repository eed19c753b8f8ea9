// Takes, restores and schedules snapshots. The form of a schedule comes from the description of `sys/`.

import { useId, useState } from "preact/hooks";
import { call, list, read, send } from "../api";
import { ActionButton, Form } from "../components/actions";
import { confirm } from "../components/confirm";
import { LinkButton } from "../components/controls";
import { Badge, Card, Empty, NameLink, PageHead } from "../components/layout";
import { HISTORY_LOAD, LoadedSnapshot, SNAPSHOT_LOAD } from "../components/loaded-snapshot";
import { Loading, Messages } from "../components/messages";
import {
  describeResult,
  HISTORY,
  HISTORY_RESTORE,
  History,
  REPLACES_EVERYTHING,
  RestoreLoaded,
  RestoreTime,
} from "../components/restore";
import { Table } from "../components/table";
import { download } from "../download";
import { time } from "../format";
import { findOperation, useDescription } from "../generic/description";
import { OperationForm, SettingsForm } from "../generic/form";
import { useAction, useLoaded } from "../hooks";
import { go, type Location, link } from "../location";
import { usePermissions } from "../permissions";

const SCHEDULES = "sys/storage/raft/snapshot-auto";
// `retain` limits the space. A limit in bytes would exclude an archive interval.
const PROPOSAL = { interval: "6h", retain: "28", storage_type: "local", local_max_space: "0" };

export function Snapshots({ at }: { at: Location }) {
  const action = useAction();
  const permissions = usePermissions();
  const take = async () => {
    const response = await send("GET", "sys/storage/raft/snapshot");
    download(`holdfast-${new Date().toISOString().slice(0, 19).replaceAll(":", "")}.snap`, await response.blob());
    return "The snapshot was saved. It is encrypted: you need the unseal keys to use it, so keep them in another place.";
  };
  if (at.path || at.query.create) return <Schedule key={at.path} name={at.path} />;
  return (
    <>
      <PageHead title="Snapshots" about="A snapshot contains all data of the cluster at one point in time.">
        {permissions.allows("read", "sys/storage/raft/snapshot") && (
          <ActionButton label="Download a snapshot" action={action} task={take} />
        )}
      </PageHead>
      <Messages {...action} />
      {permissions.allows("list", `${SCHEDULES}/config`, { sudo: true }) && <Schedules />}
      <PastData />
    </>
  );
}

function PastData() {
  const permissions = usePermissions();
  const action = useAction();
  // A new number reads the status and the history again.
  const [restores, setRestores] = useState(0);
  const done = (message: string) => {
    action.run(async () => message);
    setRestores((count) => count + 1);
  };
  const restoresLoaded = permissions.allows("update", HISTORY_RESTORE, { sudo: true });
  const restoresPast = restoresLoaded && permissions.allows("update", HISTORY_LOAD, { sudo: true });
  return (
    <>
      {permissions.allows("list", SNAPSHOT_LOAD) && (
        <LoadedSnapshot key={restores}>
          {(id) => restoresLoaded && <RestoreLoaded id={id} onDone={done} />}
        </LoadedSnapshot>
      )}
      {restoresPast && <RestoreTime onDone={done} />}
      {permissions.allows("update", "sys/storage/raft/snapshot") && <RestoreFile onDone={done} />}
      <Messages {...action} />
      {permissions.allows("read", HISTORY) && (
        <History key={`history ${restores}`} canUndo={restoresPast} onDone={done} />
      )}
    </>
  );
}

interface Status {
  name: string;
  last_success?: string | null;
  last_snapshot_error?: string;
  last_snapshot_warning?: string;
  next_snapshot_start?: string | null;
  verify_status?: "verified" | "failed" | "not verified" | "off";
  verify_error?: string;
  last_verified_time?: string | null;
}

function SelfCheck({ verify_status: word, verify_error: error, last_verified_time: verified }: Omit<Status, "name">) {
  if (word !== "verified" && word !== "failed") return <>{[word, error].filter(Boolean).join(": ")}</>;
  return (
    <>
      <Badge tone={word === "verified" ? "good" : "bad"}>{word}</Badge> {error || time(verified ?? "")}
    </>
  );
}

function Schedules() {
  const found = useLoaded(
    "schedules",
    async () => {
      const { keys: names } = await list(`${SCHEDULES}/config`);
      return Promise.all(names.map(async (name) => ({ ...(await read<Status>(`${SCHEDULES}/status/${name}`)), name })));
    },
    5000,
  );
  const action = useAction();
  const permissions = usePermissions();
  const row = ({ name, ...status }: Status) => {
    const remove = async () => {
      await call("DELETE", `${SCHEDULES}/config/${name}`);
      await found.reload();
      return "The schedule was deleted. Its snapshots stay.";
    };
    return [
      <NameLink key="name" base="snapshots/" name={name} />,
      time(status.last_success ?? "none yet"),
      time(status.next_snapshot_start ?? ""),
      status.last_snapshot_error ? (
        <>
          <Badge tone="bad">failed</Badge> {status.last_snapshot_error}
        </>
      ) : (
        status.last_snapshot_warning
      ),
      !status.last_snapshot_error && <SelfCheck key="check" {...status} />,
      permissions.allows("delete", `${SCHEDULES}/config/${name}`, { sudo: true }) && (
        <ActionButton
          key="end"
          label="Delete"
          question={`Delete the schedule ${name}?`}
          action={action}
          task={remove}
        />
      ),
    ];
  };
  const head = ["Name", "Last success", "Next", "Problem", "Self-check", "Actions"];
  const empty = <Empty title="There is no schedule yet.">Add one, so that there is always a recent snapshot.</Empty>;
  const add = permissions.allowsSome("write", `${SCHEDULES}/config/{name}`, { sudo: true }) && (
    <LinkButton label="Add a schedule" href={link("snapshots/", { create: "yes" })} />
  );
  return (
    <Card title="Scheduled snapshots" buttons={add}>
      <Loading of={found} />
      {found.value && <Table label="Schedules" head={head} rows={found.value.map(row)} empty={empty} />}
      <Messages {...action} />
    </Card>
  );
}

// A new schedule has no name yet.
function Schedule({ name }: { name: string }) {
  const system = useDescription("sys/");
  const operation = findOperation(system.value, "POST", `${SCHEDULES}/config/{name}`);
  const done = () => go("snapshots/");
  return (
    <>
      <PageHead title={name || "Add a schedule"} trail={[["Snapshots", link("snapshots/")]]} />
      <Card>
        <Loading of={system} />
        {operation && name && <SettingsForm operation={operation} fixed={{ name }} />}
        {operation && !name && (
          <OperationForm operation={operation} submit="Add" start={PROPOSAL} isNew onDone={done} />
        )}
      </Card>
    </>
  );
}

function RestoreFile({ onDone }: { onDone: (message: string) => void }) {
  const [file, setFile] = useState<File>();
  const id = useId();
  const restore = async () => {
    const question = `Replace all data of this cluster with the snapshot ${file?.name}? That also replaces the schedules of snapshots.`;
    if (!(await confirm("Restore", question, { name: "restore" }))) return;
    const upload = { body: file, mediaType: "application/octet-stream", query: { report: "true" } };
    const response = await send("POST", "sys/storage/raft/snapshot", upload);
    onDone(describeResult("The snapshot was restored.", await response.json()));
  };
  return (
    <Card title="Restore a file" about={REPLACES_EVERYTHING}>
      <Form submit="Restore" onSubmit={restore}>
        <div class="field">
          <label for={id}>Snapshot file</label>
          <input id={id} type="file" required onChange={(event) => setFile(event.currentTarget.files?.[0])} />
        </div>
      </Form>
    </Card>
  );
}
