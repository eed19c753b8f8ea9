// Converts between the value of a field in the API and the text of its input.

import { parse } from "../api";
import { isObject, label, toText } from "../format";
import { parseInput } from "../json";
import type { FieldSpec } from "./description";

// A list or a map that the simple form would change appears as JSON.
export function toInput(field: FieldSpec, value: unknown): string {
  if (value === undefined || value === null) return "";
  if (field.type === "duration" && typeof value === "number") return durationText(value);
  if (field.type === "list" && Array.isArray(value)) {
    const isSimple = field.isMultiline ? value.length < 2 : value.every((item) => !/,|^\s|\s$/.test(item));
    if (isSimple) return value.join(", ");
    return field.isMultiline ? toText(value) : JSON.stringify(value);
  }
  if (field.type === "map" && isObject(value)) {
    const pairs = Object.entries(value);
    const isSimple = pairs.every(
      ([key, item]) => typeof item === "string" && !/[=\n]/.test(key) && !/\n|^\s|\s$/.test(item),
    );
    if (isSimple) return pairs.map(([key, item]) => `${key}=${item}`).join("\n");
  }
  return toText(value);
}

function durationText(seconds: number): string {
  if (seconds === 0) return "";
  if (seconds % 3600 === 0) return `${seconds / 3600}h`;
  return seconds % 60 === 0 ? `${seconds / 60}m` : `${seconds}s`;
}

export function fromInput(field: FieldSpec, text: string): unknown {
  const trimmed = text.trim();
  const refuse = (why: string) => new Error(`${label(field.name)}: ${why}`);
  const json = () => parseInput(text, label(field.name));
  switch (field.type) {
    case "flag":
      return text === "true";
    case "integer":
      if (!/^(-?\d+)?$/.test(trimmed)) throw refuse("enter a whole number.");
      return trimmed ? parse(BigInt(trimmed).toString()) : (field.default ?? 0);
    case "duration":
      return trimmed || (field.default ?? "0");
    case "list":
      if (/^\[\s*"/.test(trimmed)) return json();
      return field.isMultiline ? [trimmed].filter(Boolean) : splitList(text);
    case "map": {
      if (trimmed.startsWith("{")) return json();
      const lines = text.split("\n").filter((line) => line.trim());
      if (lines.some((line) => !line.includes("="))) throw refuse("write each line as name=value.");
      const pairs = lines.map((line) => line.split(/=(.*)/s, 2).map((part) => part.trim()));
      const repeated = pairs.find(([key], at) => pairs.findIndex(([other]) => other === key) < at);
      if (repeated) throw refuse(`two lines have the name ${repeated[0]}.`);
      return Object.fromEntries(pairs);
    }
    case "json":
      return /^[[{]/.test(trimmed) ? json() : text;
    default:
      return (/^(ciphertext|signature|hmac)$/.test(field.name) ? trimmed : text) || (field.default ?? "");
  }
}

export function splitList(text: string): string[] {
  return text
    .split(",")
    .map((item) => item.trim())
    .filter(Boolean);
}

export function toBase64(text: string): string {
  return btoa(Array.from(new TextEncoder().encode(text), (byte) => String.fromCharCode(byte)).join(""));
}

export function base64Bytes(encoded: string): Uint8Array<ArrayBuffer> {
  return Uint8Array.from(atob(encoded), (char) => char.charCodeAt(0));
}

// Returns undefined if the bytes are no text.
export function fromBase64(encoded: string): string | undefined {
  try {
    return new TextDecoder("utf-8", { fatal: true }).decode(base64Bytes(encoded));
  } catch {
    return undefined;
  }
}
