// Finds what somebody else has changed since a form was opened, so that a save overwrites nothing unseen.

import type { Data } from "../api";
import { isObject, label } from "../format";
import { fromInput, toInput } from "./conversion";
import type { FieldSpec } from "./description";

// The field of a write that makes it conditional, and the field of the read that has its value.
const CONDITIONS = { metadata_cas: "current_metadata_version", if_last_update_time: "last_update_time" };

export function isCondition({ name }: FieldSpec): boolean {
  return name in CONDITIONS;
}

// Returns the fields with which the server refuses a write unless the object is still `present`.
export function conditions(fields: FieldSpec[], present: Data): Data {
  const known = Object.entries(CONDITIONS).filter(([name]) => fields.some((field) => field.name === name));
  return Object.fromEntries(known.flatMap(([name, source]) => (source in present ? [[name, present[source]]] : [])));
}

export interface Conflict {
  message: string;
  // The new input of the lists and maps, with the changes of both people.
  merged: Record<string, string>;
}

// `edits` are the fields that the user has changed from `seen`, each with its input.
export function findConflict(edits: [FieldSpec, string][], seen: Data, present: Data): Conflict | undefined {
  const [sentences, merged]: [string[], Record<string, string>] = [[], {}];
  for (const [field, text] of edits) {
    const [old, now] = [seen, present].map((data) => toInput(field, data[field.name]));
    if (now === old || now === text) continue;
    const both = merge(field, seen[field.name], fromInput(field, text), present[field.name]);
    const name = `"${field.title ?? label(field.name)}"`;
    if (both) merged[field.name] = toInput(field, both);
    const theirs = field.isSecret ? "" : ` to ${now || "nothing"}`;
    sentences.push(both ? `${name} now has their change and yours.` : `They have changed ${name}${theirs}.`);
  }
  if (sentences.length === 0) return undefined;
  const message = `Not saved: somebody else has changed this meanwhile. ${sentences.join(" ")} Check the form, and save again.`;
  return { message, merged };
}

// Applies the user's additions and removals to the other person's value.
function merge(field: FieldSpec, seen: unknown, mine: unknown, theirs: unknown): unknown {
  const isList = field.type === "list" && !field.isMultiline;
  if (!isList && field.type !== "map") return undefined;
  const toMap = (value: unknown) =>
    new Map<unknown, unknown>(
      Array.isArray(value) ? value.map((item) => [item, true]) : Object.entries(isObject(value) ? value : {}),
    );
  const [before, after, result] = [toMap(seen), toMap(mine), toMap(theirs)];
  for (const key of new Set([...before.keys(), ...after.keys()])) {
    if (after.get(key) === before.get(key)) continue;
    // Both have changed one pair.
    if (![before.get(key), after.get(key)].includes(result.get(key))) return undefined;
    if (after.has(key)) result.set(key, after.get(key));
    else result.delete(key);
  }
  return isList ? [...result.keys()] : Object.fromEntries(result);
}
