// The snapshot that is loaded beside the live data: its status, and the forms that load one.

import type { ComponentChildren } from "preact";
import { useEffect, useId, useState } from "preact/hooks";
import { bare, call, type Listing, orNone, send } from "../api";
import { time } from "../format";
import { useAction, useInputs, useLoaded } from "../hooks";
import { usePermissions } from "../permissions";
import { ActionButton, Form } from "./actions";
import { Field } from "./controls";
import { Card, Empty } from "./layout";
import { Loading, Messages } from "./messages";
import { Facts } from "./values";

export const SNAPSHOT_LOAD = "sys/storage/raft/snapshot-load";
const SCHEDULES = "sys/storage/raft/snapshot-auto";
const POLL_MS = 1000;
const sudo = true;
export const HISTORY_LOAD = "sys/storage/raft/history/load";

// Only the root namespace has these paths, but its snapshot serves the pages of all namespaces.
const inRoot = { namespace: "" };
const read = async <T,>(path: string) => (await call<T>("GET", path, undefined, inRoot)).data;

async function list(path: string): Promise<Listing> {
  const answer = await orNone(
    call<Listing | undefined>("GET", path, undefined, { ...inRoot, query: { list: "true" } }),
  );
  return { keys: answer?.data?.keys ?? [] };
}

interface Status {
  snapshot_id: string;
  status: "loading" | "ready" | "error";
  expires_at: string;
  error?: string;
  index?: number;
  time?: string;
  progress?: { phase: string; done_bytes: number; total_bytes: number };
}

async function readStatus(): Promise<Status | null> {
  const [id] = (await list(SNAPSHOT_LOAD)).keys;
  return (id && (await orNone(read<Status>(`${SNAPSHOT_LOAD}/${id}`)))) || null;
}

// Also accepts the form in which the console shows times.
export const toRfc3339 = (typed: string) => typed.trim().replace(/^([\d-]+)[ T]([\d:.]+)( UTC)?$/, "$1T$2Z");

// Loads a time or an undo file for `restore`, which returns whether it has restored the snapshot and so unloaded it.
export async function whileLoaded(source: object, restore: (id: string) => Promise<boolean>) {
  let status = (await call<Status>("POST", HISTORY_LOAD, source, inRoot)).data;
  const path = `${SNAPSHOT_LOAD}/${status.snapshot_id}`;
  let isUnloaded = false;
  try {
    while (status.status === "loading") {
      await new Promise((resolve) => setTimeout(resolve, POLL_MS));
      status = await read<Status>(path);
    }
    if (status.status === "error") throw new Error(status.error);
    isUnloaded = await restore(status.snapshot_id);
  } finally {
    // A failure of this cleanup must not hide the error of the restore.
    if (!isUnloaded) await call("DELETE", path, undefined, inRoot).catch(() => undefined);
  }
}

function describe({ progress, index, time: moment }: Status): string {
  if (!progress) return moment ? `as of ${time(moment)}` : `as of log index ${index}`;
  const percent = Math.min(100, Math.floor((100 * progress.done_bytes) / (progress.total_bytes || Infinity)));
  return `${progress.phase === "log" ? "replaying the log" : "reading the snapshot"}: ${percent}%`;
}

// `children` gets the id of the snapshot once it is ready.
export function LoadedSnapshot({ children }: { children?: (id: string) => ComponentChildren }) {
  const found = useLoaded("status", readStatus);
  const status = found.value;
  useEffect(() => {
    const timer = status?.status === "loading" ? setTimeout(found.reload, POLL_MS) : undefined;
    return () => clearTimeout(timer);
  }, [status, found.error]);
  const action = useAction();
  const permissions = usePermissions().inRoot();
  if (status === undefined) return <Loading of={found} />;
  if (!status || status.status === "error") {
    const findsBackup = permissions.allows("update", HISTORY_LOAD, { sudo });
    const loadsTime = findsBackup || permissions.allowsSome("update", `${SCHEDULES}/snapshot-load/{name}`, { sudo });
    const loadsFile = permissions.allows("update", SNAPSHOT_LOAD, { sudo });
    return (
      <Card title="Load earlier data" about="You can then view and recover single secrets. Loading changes no data.">
        {status && <Messages error={new Error(status.error)} />}
        {loadsTime && <TimeForm findsBackup={findsBackup} onLoad={found.reload} />}
        {loadsFile && <FileForm onLoad={found.reload} />}
        {!loadsTime && !loadsFile && <Empty title="No snapshot is loaded.">Ask an operator to load one.</Empty>}
      </Card>
    );
  }
  const path = `${SNAPSHOT_LOAD}/${status.snapshot_id}`;
  const unload = () => call("DELETE", path, undefined, inRoot).finally(found.reload);
  const button = permissions.allows("delete", path, { sudo }) && (
    <ActionButton label="Unload" question="Unload the snapshot for all users?" action={action} task={unload} />
  );
  return (
    <>
      <Card title="Loaded snapshot" about="To see another time, unload this snapshot first." buttons={button}>
        <Facts
          facts={[
            ["Data", describe(status)],
            ["ID", status.snapshot_id],
            ["Expires", time(status.expires_at)],
          ]}
        />
        <Messages {...action} error={action.error ?? found.error} />
      </Card>
      {status.status === "ready" && children?.(status.snapshot_id)}
    </>
  );
}

// Returns the schedule that archives the log, or null if there is none.
async function findArchive() {
  type Archive = { archive_periods?: { from: string; to: string }[] };
  for (const name of (await list(`${SCHEDULES}/config`)).keys) {
    const periods = (await read<Archive>(`${SCHEDULES}/status/${name}`)).archive_periods;
    if (periods) return { name, periods };
  }
  return null;
}

// With `findsBackup`, the server chooses among the archive and the snapshots of all schedules.
function TimeForm({ findsBackup, onLoad }: { findsBackup: boolean; onLoad: () => unknown }) {
  const archive = useLoaded("archive", findArchive);
  const [values, bind] = useInputs({ schedule: "", time: "" });
  if (archive.value === null && !findsBackup)
    return <p class="quiet">To load any time, give a snapshot schedule an archive interval.</p>;
  if (archive.value === undefined && !archive.error) return <Loading of={archive} />;
  const load = async () => {
    const path = findsBackup ? HISTORY_LOAD : `${SCHEDULES}/snapshot-load/${archive.value?.name ?? values.schedule}`;
    await call("POST", path, { time: toRfc3339(values.time) }, inRoot);
    await onLoad();
  };
  const periods = archive.value?.periods.map(({ from, to }) => `${time(from)} to ${time(to)}`).join(", ");
  const hint =
    archive.value === null
      ? "Loads the last scheduled snapshot before this time."
      : periods && `The log archive has ${periods}.`;
  return (
    <Form submit="Load this time" onSubmit={load}>
      {/* A user who may not list the schedules types the name. */}
      {!archive.value && !findsBackup && <Field label="Schedule" required {...bind("schedule")} />}
      <Field label="Time (UTC)" required placeholder={time(new Date().toISOString())} hint={hint} {...bind("time")} />
    </Form>
  );
}

function FileForm({ onLoad }: { onLoad: () => unknown }) {
  const [file, setFile] = useState<File>();
  const id = useId();
  const load = async () => {
    // A standby redirects an upload, and the page may not call another address.
    const leader = await bare<{ is_self?: boolean; leader_address?: string }>("GET", "sys/leader");
    if (!leader.is_self && leader.leader_address) {
      throw new Error(`Only the active node accepts a file: use the console at ${leader.leader_address}.`);
    }
    await send("POST", SNAPSHOT_LOAD, { body: file, mediaType: "application/octet-stream", ...inRoot });
    await onLoad();
  };
  return (
    <Form submit="Load this file" onSubmit={load}>
      <div class="field">
        <label for={id}>File to load</label>
        <input id={id} type="file" required onChange={(event) => setFile(event.currentTarget.files?.[0])} />
      </div>
    </Form>
  );
}
