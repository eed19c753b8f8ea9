// Moves or copies a secret or a folder, with all versions.

import { useState } from "preact/hooks";
import { call } from "../api";
import { Form } from "../components/actions";
import { confirm } from "../components/confirm";
import { Checkbox, Field } from "../components/controls";
import { Card } from "../components/layout";
import { FilteredTable } from "../components/table";
import { useInputs } from "../hooks";
import { go } from "../location";
import { usePermissions } from "../permissions";
import { type KvPath, transferPermissions } from "./api";

interface Transfer {
  source: string;
  destination: string;
  error?: string;
}

export function Move({ at }: { at: KvPath }) {
  const source = at.mount + at.name;
  const { canMove } = transferPermissions(usePermissions(), at);
  const [{ isCopy, overwrite, ...entered }, bind] = useInputs({
    destination: source,
    isCopy: !canMove,
    overwrite: false,
  });
  const destination = entered.destination.replace(/^[\s/]+|\s+$/g, "");
  const [progress, setProgress] = useState<{ count: number; refused: Transfer[] }>();
  const verb = isCopy ? "Copy" : "Move";
  const transfer = async () => {
    const risks = [
      !isCopy && "Applications that read the old path will fail.",
      overwrite && "Secrets at the destination lose all their versions.",
    ].filter(Boolean);
    const name = overwrite ? destination : undefined;
    if (risks.length && !(await confirm(verb, `${verb} ${source} to ${destination}? ${risks.join(" ")}`, { name })))
      return;
    const total = { count: 0, refused: [] as Transfer[] };
    let [after, last] = ["", destination];
    do {
      type Step = { done: Transfer[]; refused: Transfer[]; next: string };
      const body = { source, destination, overwrite, after: after || undefined };
      const { data } = await call<Step>("POST", `sys/kv/${verb.toLowerCase()}`, body);
      total.count += data.done.length;
      total.refused.push(...data.refused);
      setProgress({ ...total });
      [after, last] = [data.next, data.done[0]?.destination ?? last];
    } while (after);
    if (total.refused.length) throw new Error("The secrets below were refused, and stay where they are.");
    go(`secrets/${source.endsWith("/") ? destination.replace(/\/?$/, "/") : last}`);
  };
  return (
    <Card title="Move or copy" about="The destination gets all versions and the metadata.">
      <Form submit={verb} onSubmit={transfer} isUnsaved={destination !== source && !progress}>
        <Field label="Destination" {...bind("destination")} required hint="The full path, in any KV mount." />
        {canMove && <Checkbox label="Keep the original" {...bind("isCopy")} />}
        <Checkbox label="Replace secrets that exist there" {...bind("overwrite")} />
      </Form>
      {progress && <p role="status">Secrets at the destination: {progress.count}</p>}
      {progress && progress.refused.length > 0 && (
        <FilteredTable
          label="Refused secrets"
          head={["Secret", "Reason"]}
          items={progress.refused}
          text={(it) => it.source}
          row={(it) => [it.source, it.error]}
        />
      )}
    </Card>
  );
}
