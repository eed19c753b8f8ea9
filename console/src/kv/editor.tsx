// Edits the fields of a secret, as rows or as JSON.

import { useState } from "preact/hooks";
import type { Data } from "../api";
import { ActionButton, Form } from "../components/actions";
import { Button, Field } from "../components/controls";
import { PasswordInput } from "../components/password";
import { useOneShown } from "../components/values";
import { isObject, toText } from "../format";
import type { Action } from "../hooks";
import { parseInput } from "../json";
import { confirmDiscard } from "../unsaved";

interface Row {
  key: string;
  value: string;
  isJson: boolean;
}

const EMPTY: Row = { key: "", value: "", isJson: false };

function toRows(data: Data): Row[] {
  const rows = Object.entries(data).map(([key, value]) =>
    typeof value === "string" ? { key, value, isJson: false } : { key, value: JSON.stringify(value), isJson: true },
  );
  return [...rows, EMPTY];
}

function fromRows(rows: Row[]): Data {
  const fields = new Map<string, unknown>();
  for (const { key, value, isJson } of rows) {
    if (!key && value) throw new Error("Not saved: a value has no name.");
    if (fields.has(key)) throw new Error(`Not saved: two fields have the name ${key}.`);
    if (key) fields.set(key, isJson ? parseInput(value, `the value of ${key}`) : value);
  }
  return Object.fromEntries(fields);
}

function fromJson(text: string): Data {
  const data = parseInput(text, "the text");
  if (!isObject(data)) throw new Error("Not saved: the JSON must be an object.");
  return data;
}

// A line break is easy to overlook, and changes a password.
function lineBreakNote(value: string, isShown: boolean): string | undefined {
  if (isShown && value.includes("\r"))
    return "Editing the shown value changes CRLF to LF. Edit it as JSON to keep CRLF.";
  if (value.trimEnd().includes("\n")) return isShown ? undefined : `Has ${value.trimEnd().split("\n").length} lines.`;
  return value.includes("\n") ? "Ends with a line break." : undefined;
}

type Save = (data: Data) => unknown;

// `onOverwrite` saves although somebody else has changed the secret.
export function Editor(props: {
  page: string;
  data: Data;
  action: Action;
  onSave: Save;
  onOverwrite?: Save;
  onCancel?: () => void;
}) {
  const [rows, setRows] = useState(() => toRows(props.data));
  const [json, setJson] = useState<string>();
  // A removal hides the shown value, because another value may move into its row.
  const [removals, setRemovals] = useState(0);
  const { action } = props;
  const entered = () => (json === undefined ? fromRows(rows) : fromJson(json));
  const isUnsaved = () => {
    try {
      return toText(entered()) !== toText(props.data);
    } catch {
      // Only a change makes the input invalid.
      return true;
    }
  };
  const toggle = useOneShown();
  const edit = (at: number, change: Partial<Row>) =>
    setRows((all) => {
      const next = all.map((row, index) => (index === at ? { ...row, ...change } : row));
      return next.at(-1)?.key ? [...next, EMPTY] : next;
    });
  const switchForm = () => {
    if (json !== undefined) setRows(toRows(fromJson(json)));
    setJson(json === undefined ? toText(fromRows(rows)) : undefined);
  };
  const save = (store?: Save) => () => {
    const data = entered();
    if (Object.keys(data).length === 0) throw new Error("Not saved: enter the name and the value of a field first.");
    const padded = Object.keys(data).find((key) => key !== key.trim() && !(key in props.data));
    if (padded && json === undefined)
      throw new Error(`Not saved: the name "${padded}" begins or ends with a space. To keep that, edit as JSON.`);
    return store?.(data);
  };
  const pair = (row: Row, at: number) => {
    const name = row.key || `field ${at + 1}`;
    const { isShown, onToggle } = toggle(`${removals} ${at}`);
    const remove = () => {
      setRows(rows.toSpliced(at, 1));
      setRemovals(removals + 1);
    };
    const value = {
      "aria-label": `Value of ${name}`,
      placeholder: "value",
      value: row.value,
    };
    const change = (value: string) => edit(at, { value });
    const note = lineBreakNote(row.value, isShown);
    return (
      <div class="pair" key={at}>
        <input
          type="text"
          aria-label={`Name of field ${at + 1}`}
          placeholder="name"
          value={row.key}
          onInput={(event) => edit(at, { key: event.currentTarget.value })}
        />
        <div class="field">
          {isShown ? (
            <textarea
              rows={Math.min(row.value.split("\n").length, 12)}
              spellcheck={false}
              {...value}
              onInput={(event) => change(event.currentTarget.value)}
            />
          ) : (
            <PasswordInput {...value} onChange={change} />
          )}
          {note && <small>{note}</small>}
        </div>
        <div class="row">
          <Button label={isShown ? "Hide" : "Show"} of={name} onClick={onToggle} />
          {at < rows.length - 1 && <Button label="Remove" of={name} onClick={remove} />}
          {row.isJson && <span class="badge">JSON</span>}
        </div>
      </div>
    );
  };
  const cancel = async () => (!isUnsaved() || (await confirmDiscard())) && props.onCancel?.();
  const buttons = (
    <>
      <ActionButton label={json === undefined ? "Edit as JSON" : "Edit as fields"} action={action} task={switchForm} />
      {props.onCancel && <Button label="Cancel" onClick={cancel} />}
      {props.onOverwrite && (
        <ActionButton label="Overwrite their change" action={action} task={save(props.onOverwrite)} />
      )}
    </>
  );
  return (
    <Form
      submit="Save"
      onSubmit={save(props.onSave)}
      action={action}
      buttons={buttons}
      isUnsaved={isUnsaved()}
      keptOn={props.page}
    >
      {json === undefined && rows.map(pair)}
      {json !== undefined && <Field label="JSON" kind="lines" rows={12} value={json} onChange={setJson} />}
    </Form>
  );
}
