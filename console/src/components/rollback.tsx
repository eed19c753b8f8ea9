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

interface Report {
  time?: string;
  changes?: { name: string; back: number; changed: number; gone: number }[];
  undo_node?: string;
}

interface Entry {
  cause: string;
  time: string;
  data_time?: string | null;
  undo_file?: string | null;
  is_undo?: boolean;
}

function describeChanges(answer: Answer<Report>): string {
  const count = (field: "back" | "changed" | "gone") =>
    (answer.data.changes ?? []).reduce((sum, change) => sum + change[field], 0);
  const counts = `${count("back")} records come back, ${count("changed")} change, and ${count("gone")} are removed.`;
  return withWarnings(`Return all data to ${time(answer.data.time ?? "")}? ${counts}`, answer);
}

export function Rollback({ id, onDone }: { id: string; onDone: (message: string) => void }) {
  const rollBack = async () => {
    const preview = await call<Report>("POST", ROLLBACK, { snapshot_id: id, dry_run: true });
    if (!(await confirm("Roll back", describeChanges(preview), { name: "rollback" }))) return;
    const answer = await call<Report>("POST", ROLLBACK, { snapshot_id: id });
    onDone(withWarnings(`The cluster was rolled back. ${answer.data.undo_node} has saved the replaced data.`, answer));
  };
  const about = "Secrets, policies and mounts return to the loaded data. Leases, keys, schedules and revocations stay.";
  return (
    <Card title="Roll the cluster back" about={about}>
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
