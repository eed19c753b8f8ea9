// Compares a secret with another one, and promotes keys into that one.

import { useState } from "preact/hooks";
import { call, read } from "../api";
import { Form } from "../components/actions";
import { confirm } from "../components/confirm";
import { Checkbox, Field } from "../components/controls";
import { Card } from "../components/layout";
import { Messages } from "../components/messages";
import { useAction } from "../hooks";
import { isVersioned, type Mount } from "../mounts";
import { usePermissions } from "../permissions";
import { apiPath, isLateWrite, type KvPath, readVersion, type Version } from "./api";
import { Changes, changedNames } from "./versions";

interface Pair {
  other: KvPath;
  ours: Version;
  theirs: Version;
}

async function readPair(at: KvPath, path: string): Promise<Pair> {
  const mount = await read<Mount>(`sys/internal/ui/mounts/${path}`);
  const name = path.slice(mount.path.length);
  if (!/^(kv|generic)$/.test(mount.type) || !name) throw new Error("Enter the full path of a KV secret.");
  const other = { ...at, mount: mount.path, isVersioned: isVersioned(mount), name };
  const [ours, theirs] = await Promise.all([readVersion(at), readVersion(other)]);
  if (!ours.data) throw new Error(`${at.name} has no readable version.`);
  if (!theirs.data && theirs.version > 0) throw new Error(`The newest version of ${path} is deleted.`);
  return { other, ours, theirs };
}

export function Compare({ at }: { at: KvPath }) {
  const [path, setPath] = useState("");
  const [pair, setPair] = useState<Pair>();
  const outcome = useAction();
  const show = (next?: Pair, done?: string) => {
    setPair(next);
    outcome.run(() => done);
  };
  const compare = async () => {
    show();
    setPair(await readPair(at, path.trim().replace(/^\/+|\/+$/g, "")));
  };
  const enter = (text: string) => {
    setPath(text);
    show();
  };
  return (
    <Card title="Compare and promote (preview)">
      <Form submit="Compare" onSubmit={compare}>
        <Field label="Other secret" value={path} onChange={enter} required hint="The full path, in any KV mount." />
      </Form>
      {pair && !pair.theirs.data && <p>The other secret does not exist yet.</p>}
      {pair && <Changes heads={["There", "Here"]} before={pair.theirs.data} after={pair.ours.data} />}
      {pair && <Promote key={pair.theirs.version} pair={pair} onDone={(done) => show(undefined, done)} />}
      <Messages {...outcome} />
    </Card>
  );
}

function Promote({ pair: { other, ours, theirs }, onDone }: { pair: Pair; onDone: (message: string) => void }) {
  const [chosen, setChosen] = useState<string[]>([]);
  const [path, title] = [apiPath(other, "data"), other.mount + other.name];
  const mayWrite = usePermissions().allows(theirs.data ? "update" : "create", path);
  const values = new Map(Object.entries(ours.data ?? {}));
  const names = changedNames(theirs.data, ours.data).filter((name) => values.has(name));
  if (!other.isVersioned || !mayWrite || names.length === 0) return null;
  const promote = async () => {
    if (chosen.length === 0) throw new Error("Choose the fields first.");
    if (!(await confirm("Promote", `Write ${chosen.join(", ")} into a new version of ${title}?`))) return;
    const data = { ...theirs.data, ...Object.fromEntries(chosen.map((name) => [name, values.get(name)])) };
    const late = new Error(`Not promoted: somebody else has changed ${title} meanwhile. Compare again.`);
    if (JSON.stringify(await readVersion(other)) !== JSON.stringify(theirs)) throw late;
    await call("POST", path, { data, options: { cas: theirs.version } }).catch((error) => {
      throw isLateWrite(error) ? late : error;
    });
    onDone(`Saved as version ${theirs.version + 1} of ${title}.`);
  };
  const choose = (name: string) => (isOn: boolean) =>
    setChosen((all) => (isOn ? [...all, name] : all.filter((it) => it !== name)));
  return (
    <Form submit="Promote" onSubmit={promote}>
      {names.map((name) => (
        <Checkbox key={name} label={`Promote ${name}`} value={chosen.includes(name)} onChange={choose(name)} />
      ))}
    </Form>
  );
}
