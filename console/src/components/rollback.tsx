// Returns the whole cluster to the loaded snapshot, and loads the undo file of an earlier restore.

import { type Answer, call, read, withWarnings } from "../api";
import { time } from "../format";
import { useAction, useLoaded } from "../hooks";
import { ActionButton, Form } from "./actions";
import { confirm } from "./confirm";
import { Card } from "./layout";
import { HISTORY_LOAD } from "./loaded-snapshot";
import { Loading, Messages } from "./messages";
import { Table } from "./table";

export const ROLLBACK = "sys/storage/raft/rollback";
export const HISTORY = "sys/storage/raft/history";

interface ObjectRow {
  kind: string;
  change: "added" | "changed" | "removed";
  count: number;
  names: { name: string; count: number }[];
}

interface Report {
  time?: string;
  objects?: ObjectRow[];
  exceptions?: ObjectRow[];
  locks_out_caller?: boolean;
  undo_node?: string;
}

interface Entry {
  cause: string;
  time: string;
  data_time?: string | null;
  undo_file?: string | null;
  is_undo?: boolean;
}

const NAMES_MAX = 3;
const CHANGES = { added: "Coming back", changed: "Changing", removed: "Being removed" };
const EXCEPTIONS = {
  added: "Kept, although the backup lacks them",
  changed: "Different from the backup",
  removed: "Left out, although the backup has them",
};

function describeObjects(rows: ObjectRow[], headings: typeof CHANGES): string[] {
  const line = ({ kind, count, names }: ObjectRow) => {
    const shown = names.slice(0, NAMES_MAX).map(({ name }) => name);
    return `${kind} (${count}): ${shown.join(", ")}${names.length > NAMES_MAX ? ", …" : ""}`;
  };
  return Object.entries(headings).flatMap(([change, heading]) => {
    const lines = rows.filter((row) => row.change === change).map(line);
    return lines.length > 0 ? [[`${heading}:`, ...lines].join("\n")] : [];
  });
}

function describeChanges({ data, warnings }: Answer<Report>): string {
  return [
    `Return all data to ${time(data.time ?? "")}?`,
    ...describeObjects(data.objects ?? [], CHANGES),
    ...describeObjects(data.exceptions ?? [], EXCEPTIONS),
    ...(warnings ?? []).map((warning) => `Warning: ${warning}.`),
  ].join("\n\n");
}

export function Rollback({ id, onDone }: { id: string; onDone: (message: string) => void }) {
  const rollBack = async () => {
    const preview = await call<Report>("POST", ROLLBACK, { snapshot_id: id, dry_run: true });
    const name = preview.data.locks_out_caller ? "lock me out" : "rollback";
    if (!(await confirm("Roll back", describeChanges(preview), { name }))) return;
    const answer = await call<Report>("POST", ROLLBACK, { snapshot_id: id });
    onDone(withWarnings(`The cluster was rolled back. ${answer.data.undo_node} has saved the replaced data.`, answer));
  };
  const about = "Secrets, policies and mounts return to the loaded data. Leases, keys, schedules and revocations stay.";
  return (
    <Card title="Roll the cluster back (preview)" about={about}>
      <Form submit="Roll back" onSubmit={rollBack}>
        <p class="quiet">You see the effect first, and can undo it afterwards. Later tokens end, except yours.</p>
      </Form>
    </Card>
  );
}

export function Restores({ onLoad }: { onLoad: () => void }) {
  const found = useLoaded("history", () => read<{ entries: Entry[] }>(HISTORY));
  const action = useAction();
  const row = ({ undo_file, ...entry }: Entry) => {
    const load = async () => {
      await call("POST", HISTORY_LOAD, { undo_file });
      onLoad();
    };
    return [
      time(entry.time),
      entry.is_undo ? "undo" : entry.cause,
      time(entry.data_time ?? ""),
      undo_file && <ActionButton key="load" label="Load the replaced data" action={action} task={load} />,
    ];
  };
  const about =
    "To undo a restore, load the data that it has replaced, and roll back to it. If all nodes are lost, start them with `holdfast server -restore`.";
  return (
    <Card title="History of the data" about={about}>
      <Loading of={found} />
      {found.value && (
        <Table
          label="History"
          head={["Time", "Event", "Data from", "Actions"]}
          rows={found.value.entries.toReversed().map(row)}
        />
      )}
      <Messages {...action} />
    </Card>
  );
}
