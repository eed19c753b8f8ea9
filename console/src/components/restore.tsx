// Replaces all data by that of a time, of the loaded snapshot or of an undo file. The user sees a dry run first.

import { type Answer, call, read } from "../api";
import { time } from "../format";
import { useAction, useInputs, useLoaded } from "../hooks";
import { ActionButton, Form } from "./actions";
import { confirm } from "./confirm";
import { Field } from "./controls";
import { Card } from "./layout";
import { toRfc3339, whileLoaded } from "./loaded-snapshot";
import { Loading, Messages } from "./messages";
import { Table } from "./table";

export const HISTORY = "sys/storage/raft/history";
export const HISTORY_RESTORE = `${HISTORY}/restore`;
export const REPLACES_EVERYTHING =
  "A restore replaces everything: secrets, policies, tokens, leases and keys. Credentials that were revoked since then work again.";

interface ObjectRow {
  kind: string;
  change: "added" | "changed" | "removed";
  count: number;
  names: { name: string; count: number }[];
}

interface RestoreReport {
  time?: string;
  objects?: ObjectRow[];
  undo_node?: string;
  undo_file?: string;
  undo_file_kept?: boolean;
}

interface Entry {
  cause: string;
  time: string;
  data_time?: string | null;
  undo_file?: string | null;
  is_undo?: boolean;
}

type OnDone = (message: string) => void;

const NAMES_MAX = 3;
const CHANGES = { added: "Coming back", changed: "Changing", removed: "Being removed" };

const describeWarnings = (warnings?: string[] | null) => (warnings ?? []).map((warning) => `Warning: ${warning}.`);

function describeObjects(rows: ObjectRow[]): string[] {
  const line = ({ kind, count, names }: ObjectRow) => {
    const shown = names.slice(0, NAMES_MAX).map(({ name }) => name);
    return `${kind} (${count}): ${shown.join(", ")}${names.length > NAMES_MAX ? ", …" : ""}`;
  };
  return Object.entries(CHANGES).flatMap(([change, heading]) => {
    const lines = rows.filter((row) => row.change === change).map(line);
    return lines.length > 0 ? [[`${heading}:`, ...lines].join("\n")] : [];
  });
}

export function describeResult(summary: string, { data, warnings }: Answer<RestoreReport>): string {
  const period = data.undo_file_kept ? "until you delete it" : "for seven days";
  const undo = data.undo_file && `The replaced data stays in ${data.undo_file} on ${data.undo_node} ${period}.`;
  return [summary, undo, ...describeWarnings(warnings)].filter(Boolean).join(" ");
}

// Restores the loaded snapshot if the user agrees to its dry run. Returns whether the user has agreed.
async function restoreLoaded(id: string, action: "Restore" | "Undo", onDone: OnDone): Promise<boolean> {
  const { data, warnings } = await call<RestoreReport>("POST", HISTORY_RESTORE, { snapshot_id: id, dry_run: true });
  const question = [
    `Replace all data of this cluster with the data of ${data.time ? time(data.time) : "the loaded snapshot"}?`,
    ...describeObjects(data.objects ?? []),
    ...describeWarnings(warnings),
  ].join("\n\n");
  if (!(await confirm(action, question, { name: action.toLowerCase() }))) return false;
  const answer = await call<RestoreReport>("POST", HISTORY_RESTORE, { snapshot_id: id });
  onDone(describeResult(action === "Undo" ? "The restore was undone." : "The data was restored.", answer));
  return true;
}

export function RestoreLoaded({ id, onDone }: { id: string; onDone: OnDone }) {
  const restore = async () => void (await restoreLoaded(id, "Restore", onDone));
  return (
    <Card title="Restore the loaded snapshot (preview)" about={REPLACES_EVERYTHING}>
      <Form submit="Review the restore" onSubmit={restore}>
        <p class="quiet">You see the changes first, and can undo the restore afterwards.</p>
      </Form>
    </Card>
  );
}

export function RestoreTime({ onDone }: { onDone: OnDone }) {
  const [values, bind] = useInputs({ time: "" });
  const restore = () => whileLoaded({ time: toRfc3339(values.time) }, (id) => restoreLoaded(id, "Restore", onDone));
  const hint =
    "Without a log archive, you get the last scheduled snapshot before this time. You see the changes first.";
  return (
    <Card title="Restore to a time (preview)" about={REPLACES_EVERYTHING}>
      <Form submit="Review this time" onSubmit={restore}>
        <Field
          label="Restore to (UTC)"
          required
          placeholder={time(new Date().toISOString())}
          hint={hint}
          {...bind("time")}
        />
      </Form>
    </Card>
  );
}

export function History({ canUndo, onDone }: { canUndo: boolean; onDone: OnDone }) {
  const found = useLoaded("history", () => read<{ entries: Entry[] }>(HISTORY));
  const action = useAction();
  const row = ({ undo_file, ...entry }: Entry) => {
    const undo = () => whileLoaded({ undo_file }, (id) => restoreLoaded(id, "Undo", onDone));
    return [
      time(entry.time),
      entry.is_undo ? "undo" : entry.cause === "replacement" ? "restore" : entry.cause,
      time(entry.data_time ?? ""),
      canUndo && undo_file && <ActionButton key="undo" label="Review the undo" action={action} task={undo} />,
    ];
  };
  const about =
    "An undo (preview) replaces everything with the data from just before that event. You see the changes first, and can undo it too.";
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
