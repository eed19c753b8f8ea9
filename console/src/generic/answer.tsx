// The data of any answer.

import { useEffect, useRef } from "preact/hooks";
import type { Answer, Data } from "../api";
import { CERTIFICATE_FIELDS, certificateFacts } from "../components/certificate";
import { Button } from "../components/controls";
import { type Fact, Facts, useOneShown, Value } from "../components/values";
import { Warnings } from "../components/warnings";
import { download } from "../download";
import { duration, isObject, label, time, toText } from "../format";
import { link } from "../location";
import { useShownOnce } from "../unsaved";
import { parseCertificate } from "../x509";
import { base64Bytes, fromBase64 } from "./conversion";
import type { FieldSpec } from "./description";
import { useNames } from "./names";

// Names that are hidden although no row marks them: an unwrapped answer has no row.
const SECRET_NAME = /^(client_token|token|secret_id|private_key|password|secret_key|session_token)$/;

// Names that come first in an answer. Their texts always have a copy button.
const MAIN_NAME = /^(username|access_key|certificate|signed_key|serial_number|ciphertext|latest_version)$/;

// The start of a PNG image in base64.
const PNG = "iVBORw0KGgo";
const PICTURE_SIZE = 200;

// Returns whether an answer has a secret that no read returns again.
export function isShownOnce({ data, auth, wrap_info, lease_id }: Answer): boolean {
  return Boolean(
    auth || wrap_info || lease_id || data?.private_key || data?.secret_id || data?.barcode || data?.acme_directory,
  );
}

export function AnswerView({ answer, fields, isSecret }: { answer: Answer; fields: FieldSpec[]; isSecret?: boolean }) {
  const data: Data = { ...answer.wrap_info, ...answer.auth, ...answer.data };
  const hasData = Object.keys(data).length > 0;
  const onCopied = useShownOnce(hasData && (isSecret || isShownOnce(answer)) && answer);
  const section = useRef<HTMLElement>(null);
  // The result may be below a long form.
  useEffect(() => section.current?.focus(), [answer]);
  return (
    <>
      <Warnings texts={answer.warnings} />
      {hasData && (
        <section aria-label="Result" class="result" ref={section} tabIndex={-1}>
          <h2>Result</h2>
          <DataFacts data={data} fields={fields} isSecret={isSecret} onCopied={onCopied} />
          {answer.lease_id && (
            <p>
              <a href={link(`leases/${answer.lease_id}`)}>The lease</a> expires in{" "}
              {duration(answer.lease_duration ?? 0)}.
            </p>
          )}
        </section>
      )}
    </>
  );
}

function isEmpty(value: unknown): boolean {
  return (
    value == null || value === "" || ((Array.isArray(value) || isObject(value)) && Object.keys(value).length === 0)
  );
}

// Shows the main fields first. If there are many fields, the others are folded. `isSecret` hides all texts.
// `onCopied` reports that the user has taken a secret.
export function DataFacts(props: { data: Data; fields: FieldSpec[]; isSecret?: boolean; onCopied?: () => void }) {
  const { data, fields, isSecret } = props;
  const toggle = useOneShown();
  const subject = parseCertificate(data.certificate)?.subject;
  const owner = subject ? `${subject.replace(/[^\w.-]+/g, "_")}-` : "";
  const specs = new Map(fields.map((field) => [field.name, field]));
  const fact = (name: string): Fact => {
    const [value, field] = [data[name], specs.get(name)];
    const heading = field?.title ?? label(name);
    if (isEmpty(value)) return [heading, "none"];
    const isHidden = (isSecret && typeof value !== "boolean") || field?.isSecret || SECRET_NAME.test(name);
    if (field && (name === "mount_accessor" || (field.namesFrom && /_ids?$/.test(name))))
      return [heading, <Named key={name} field={field} ids={value} />];
    const plain = isHidden ? undefined : plainText(name, value, field);
    if (plain !== undefined) return [heading, plain];
    const isPemList = Array.isArray(value) && String(value[0]).startsWith("-----BEGIN");
    const decoded = field?.isBase64 ? fromBase64(String(value)) : undefined;
    const text = decoded ?? (isPemList ? value.join("\n") : toText(value));
    const title = field?.isBase64 && decoded === undefined ? `${heading} (base64)` : heading;
    const picture = text.startsWith(PNG) ? <Picture name={title} base64={text} /> : undefined;
    const onCopied = isHidden ? props.onCopied : undefined;
    const save = () => {
      download(`${owner}${name}.pem`, `${text.trimEnd()}\n`);
      onCopied?.();
    };
    return [
      isSecret ? name : title,
      <Value
        key={name}
        name={title}
        text={text}
        picture={picture}
        onCopied={onCopied}
        {...(isHidden ? toggle(name) : {})}
      >
        {text.startsWith("-----BEGIN") && <Button label="Download" of={title} kind="small" onClick={save} />}
      </Value>,
    ];
  };
  const isMain = (name: string) =>
    specs.get(name)?.isMain || specs.get(name)?.isSecret || SECRET_NAME.test(name) || MAIN_NAME.test(name);
  // An empty main field may be the reason why an object does not work.
  const isShown = (name: string) =>
    isEmpty(data[name]) ? specs.get(name)?.isMain && !specs.get(name)?.isSecret : !specs.get(name)?.isDeprecated;
  const summary = isSecret ? [] : certificateFacts(data);
  const isSummarized = (name: string) => summary.length > 0 && CERTIFICATE_FIELDS.includes(name);
  const names = [...new Set([...specs.keys(), ...Object.keys(data)])].filter(
    (name) => name in data && isShown(name) && !isSummarized(name),
  );
  const [main, rest] = [names.filter(isMain), names.filter((name) => !isMain(name))];
  main.sort((one, other) => Number(MAIN_NAME.test(other)) - Number(MAIN_NAME.test(one)));
  if (names.length <= 14 || main.length === 0) return <Facts facts={[...summary, ...[...main, ...rest].map(fact)]} />;
  return (
    <>
      <Facts facts={[...summary, ...main.map(fact)]} />
      <details>
        <summary>{rest.length} more fields</summary>
        <Facts facts={rest.map(fact)} />
      </details>
    </>
  );
}

function Named({ field, ids }: { field: FieldSpec; ids: unknown }) {
  return <>{useNames(field).toNames([ids].flat().join(", "))}</>;
}

// An image of an answer, such as a QR code. The page's content security policy forbids an `img` with such data.
function Picture({ name, base64 }: { name: string; base64: string }) {
  const canvas = useRef<HTMLCanvasElement>(null);
  useEffect(() => {
    createImageBitmap(new Blob([base64Bytes(base64)])).then((image) =>
      canvas.current?.getContext("2d")?.drawImage(image, 0, 0, PICTURE_SIZE, PICTURE_SIZE),
    );
  }, [base64]);
  return <canvas ref={canvas} width={PICTURE_SIZE} height={PICTURE_SIZE} role="img" aria-label={name} />;
}

// Returns the text of a value that nobody needs to copy.
export function plainText(name: string, value: unknown, field?: FieldSpec): string | undefined {
  if (typeof value === "boolean") return value ? "yes" : "no";
  if (typeof value === "number") {
    if (field?.type === "duration" || /(^|_)(ttl|duration|period)$/.test(name))
      return value ? duration(value) : "not set";
    if (value === 0 && name.endsWith("_time")) return "none";
    const isMoment = /(^expiration|_time|^not_(before|after))$/.test(name) && value > 1e9;
    return isMoment ? time(new Date(value * 1000).toISOString()) : String(value);
  }
  if (typeof value === "string") {
    if (/^\d{4}-\d\d-\d\dT[\d:.]+Z$/.test(value)) return time(value);
    if (field?.values?.includes(value)) return value;
    // A random key may consist of letters, too.
    const isWord = /^[a-z_-]{1,20}\d?$/.test(value) && !MAIN_NAME.test(name);
    return isWord && !field?.isBase64 ? value : undefined;
  }
  if (name.endsWith("metadata") && isObject(value))
    return Object.entries(value)
      .map((pair) => pair.map(toText).join("="))
      .join(", ");
  if (name === "alias" && isObject(value)) return plainText("aliases", [value]);
  if (!Array.isArray(value)) return undefined;
  const items = name === "aliases" ? value.map((alias) => `${alias.name} at ${alias.mount_path}`) : value;
  return items.every((item) => typeof item === "string" && !item.includes("\n") && item.length < 200)
    ? items.join(", ")
    : undefined;
}
