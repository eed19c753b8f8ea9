// The earlier versions of a policy, and the names of deleted policies.

import { useState } from "preact/hooks";
import { list, orNone, read } from "../api";
import { Button } from "../components/controls";
import { Card, NameLink } from "../components/layout";
import { Loading } from "../components/messages";
import { FilteredTable, Table } from "../components/table";
import { Value } from "../components/values";
import { time } from "../format";
import { useLoaded } from "../hooks";
import { usePermissions } from "../permissions";

const PATH = "sys/policies/history";

interface Version {
  version: number;
  time: string;
  author: string;
  entity_name: string;
  deleted: boolean;
  policy?: string;
}

// `onUse` puts a text into the editor, whose save is the rollback.
export function PolicyHistory({ name, onUse }: { name: string; onUse?: (text: string) => void }) {
  const path = `${PATH}/${name}`;
  const found = useLoaded(path, async () => (await orNone(read<{ versions: Version[] }>(path)))?.versions ?? []);
  const [number, setNumber] = useState<number>();
  const shown = useLoaded(`${number}`, async () => (number ? read<Version>(path, { version: `${number}` }) : null));
  const row = (it: Version) => [
    it.deleted ? (
      `${it.version} (deleted)`
    ) : (
      <Button label={`Version ${it.version}`} kind="link" onClick={() => setNumber(it.version)} />
    ),
    time(it.time),
    [it.entity_name, it.author].filter(Boolean).join(", ") || "unknown",
  ];
  const text = shown.value?.policy;
  if (found.value?.length === 0) return null;
  return (
    <Card title="History" about="The last 20 versions. This is a preview.">
      <Loading of={found} />
      {found.value && <Table label="Versions" head={["Version", "Time", "Author"]} rows={found.value.map(row)} />}
      {number && <Loading of={shown} />}
      {text && (
        <Value name={`version ${number}`} text={text}>
          {onUse && <Button label="Put it into the editor" kind="small" onClick={() => onUse(text)} />}
        </Value>
      )}
    </Card>
  );
}

export function DeletedPolicies() {
  const mayList = usePermissions().allows("list", PATH);
  const found = useLoaded(`deleted ${mayList}`, async () => (mayList ? (await list(PATH)).keys : []));
  if (!found.value?.length) return null;
  return (
    <details>
      <summary>Deleted policies</summary>
      <Card>
        <FilteredTable
          label="Deleted policies"
          head={["Name"]}
          items={found.value}
          text={(name) => name}
          row={(name) => [<NameLink key="name" base="policies/" name={name} />]}
        />
      </Card>
    </details>
  );
}
