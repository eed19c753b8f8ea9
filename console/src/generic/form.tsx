// The form of any operation.

import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { type Answer, ApiError, call, type Data, isDenied, orNone, read } from "../api";
import { Form } from "../components/actions";
import { confirm } from "../components/confirm";
import { Checkbox, Field } from "../components/controls";
import { Card } from "../components/layout";
import { Loading } from "../components/messages";
import { keepWarnings } from "../components/warnings";
import { isObject, label } from "../format";
import { useInputs, useLoaded } from "../hooks";
import { usePermissions } from "../permissions";
import { confirmNewResult } from "../unsaved";
import { AnswerView, DataFacts, isShownOnce } from "./answer";
import { conditions, findConflict, isCondition } from "./conflict";
import { fromInput, toBase64, toInput } from "./conversion";
import { type Description, type FieldSpec, fillPath, findOperation, type Operation } from "./description";
import { FieldInput } from "./input";
import { findMissingPolicies } from "./names";
import { isPermitted } from "./permitted";

type Texts = Record<string, string>;

const MASKED_PASSWORD = /[:=]xxxxx\b/;

const LATE = "Not saved: somebody else has changed this meanwhile. Check the form, and save again.";

interface Props {
  operation: Operation;
  // Values that the page has chosen. They have no input.
  fixed?: Texts;
  // Values that the page proposes.
  start?: Texts;
  // Whether the form must not change an object that exists.
  isNew?: boolean;
  canWrap?: boolean;
  onDone?: (answer: Answer, values: Texts) => unknown;
  // The address of the page before the form.
  back?: string;
}

// `stored` is the object that the form changes, and `reread` replaces it by the present one.
export function OperationForm(
  props: Props & { submit: string; stored?: Data; reread?: () => Promise<Data | undefined> },
) {
  const { operation, fixed = {} } = props;
  const stored = props.stored && flatten(props.stored, operation.fields);
  const [edits, setEdits] = useState<Texts>(() => ({ ...proposals(operation, !stored), ...props.start }));
  // The input at the start, or at the last request that succeeded.
  const [sent, setSent] = useState(edits);
  const [isEncoded, setEncoded] = useState(false);
  const [wrapTtl, setWrapTtl] = useState("");
  const [answer, setAnswer] = useState<Answer>();
  // The value that the user has seen of each edited field. A reload must not pass for the user's look at a change.
  const [baselines, setBaselines] = useState<Data>({});
  const seen = stored && { ...stored, ...baselines };
  const storedText = (field: FieldSpec) => toInput(field, seen?.[field.name]);
  const text = (field: FieldSpec) => fixed[field.name] ?? edits[field.name] ?? storedText(field);

  // A stored empty value is not the default, and neither is a list that the user has emptied.
  const fields = operation.fields
    .filter((field) => !isCondition(field))
    .map((field) =>
      stored && field.name in stored && (field.type === "list" || stored[field.name] === "")
        ? { ...field, default: undefined }
        : field,
    );

  const changed = fields.filter((it) => it.name in edits && text(it) !== (sent[it.name] ?? storedText(it)));

  const requestFields = (present?: Data) => {
    const body: Data = {};
    for (const field of fields.filter(({ isInPath }) => !isInPath)) {
      const kept = present?.[field.name];
      if (text(field) !== storedText(field)) {
        const value = field.isBase64 && !isEncoded ? toBase64(text(field)) : fromInput(field, text(field));
        if (field.group) body[field.group] = { ...(body[field.group] as Data), [field.name]: value };
        else body[field.name] = value;
      } else if (isRepeated(operation, field) && kept != null && kept !== "") body[field.name] = kept;
    }
    return body;
  };
  // Returns the present object. Fails if somebody else has deleted it, or has changed a field that the user has changed too.
  const readUnchanged = async (seen: Data) => {
    const newest = await props.reread?.();
    if (!newest) throw new Error("Not saved: the present values cannot be read.");
    if (Object.keys(newest).length === 0 && Object.values(seen).some((value) => value !== undefined)) {
      setBaselines({});
      setEdits(Object.fromEntries(fields.map((field) => [field.name, text(field)])));
      throw new Error("Not saved: somebody else has deleted this meanwhile. Saving again creates it anew.");
    }
    const edited = fields.filter((field) => text(field) !== storedText(field));
    const present = flatten(newest, fields);
    const conflict = findConflict(
      edited.map((field) => [field, text(field)]),
      seen,
      present,
    );
    setEdits({ ...Object.fromEntries(edited.map((field) => [field.name, text(field)])), ...conflict?.merged });
    setBaselines(Object.fromEntries(edited.map(({ name }) => [name, present[name]])));
    if (conflict) throw new Error(conflict.message);
    return present;
  };
  const submit = async () => {
    if (!(await confirmNewResult())) return undefined;
    setAnswer(undefined);
    const entered = (field: FieldSpec) =>
      field.isInPath && !(field.name in fixed) ? text(field).replace(/^[\s/]+|\s+$/g, "") : text(field);
    const values = Object.fromEntries(fields.map((field) => [field.name, entered(field)]));
    const path = fillPath(operation.path, values);
    const unknown = props.isNew ? await refuseExisting(path) : undefined;
    let present = seen && (await readUnchanged(seen));
    let body = requestFields(present);
    const missing = await findMissingPolicies(fields, body);
    const risks = [unknown, missing, ...findRisks(operation, body, present)].filter(Boolean).join(" ");
    const name = operation.isDestructive ? path : undefined;
    if (risks && !(await confirm(props.submit, `${path}: ${risks}`, { name }))) return undefined;
    // The question may have been open for long.
    if (risks && present) {
      present = await readUnchanged(present);
      body = requestFields(present);
    }
    const condition = present ? conditions(operation.fields, present) : {};
    const result = await sendOperation(operation, path, { ...body, ...condition }, wrapTtl).catch((error) => {
      if (Object.keys(condition).length === 0) throw error;
      // A policy may allow only some parameters.
      if (isDenied(error)) return sendOperation(operation, path, body, wrapTtl);
      throw /not match the current/.test(error.message) ? new Error(LATE) : error;
    });
    // Many writes only repeat the object.
    const isEcho = stored && Object.keys(result.data ?? {}).every((name) => name in stored);
    setSent(stored ? { ...edits, ...values } : edits);
    const page = location.hash;
    const [saved] = await Promise.all([props.reread?.(), keepWarnings(result, () => props.onDone?.(result, values))]);
    // The next page shows the result itself.
    if (location.hash === page) setAnswer(isEcho ? { data: null, warnings: result.warnings } : result);
    if (!stored) return result.data || result.auth || result.wrap_info ? undefined : "Done.";
    // The next save must not send these changes again.
    setEdits({});
    setBaselines({});
    setSent({});
    const ignored = saved ? findIgnored(changed, body, stored, flatten(saved, fields)) : [];
    if (ignored.length === 0) return "Saved.";
    const warning = `The server accepted the request, but kept the previous value of: ${ignored.join(", ")}.`;
    setAnswer({ ...result, data: isEcho ? null : result.data, warnings: [warning, ...(result.warnings ?? [])] });
    return undefined;
  };

  const input = (field: FieldSpec) => (
    <FieldInput
      key={field.name}
      operation={operation}
      field={field}
      value={text(field)}
      note={stored && field.isSecret && !storedText(field) ? secretNote(operation, stored, field) : undefined}
      onChange={(value) => {
        setEdits((all) => ({ ...all, [field.name]: value }));
        setBaselines((all) => ({ [field.name]: stored?.[field.name], ...all }));
        // A result such as "Valid: yes" is not about the new input.
        setAnswer((last) => (last && isShownOnce(last) ? last : undefined));
      }}
    />
  );
  const shown = fields.filter(({ name }) => fixed[name] === undefined);
  const more = shown.filter(({ isMain }) => !isMain);
  const encoded = shown.filter(({ isBase64 }) => isBase64).map(({ name }) => label(name));
  return (
    <>
      <Form
        submit={props.submit}
        onSubmit={submit}
        isUnsaved={isWrite(operation) ? changed.length > 0 : undefined}
        buttons={props.back && <a href={props.back}>Back</a>}
      >
        {shown.filter(({ isMain }) => isMain).map(input)}
        {encoded.length > 0 && (
          <Checkbox
            label="My input is in base64 already"
            hint={`Otherwise the console encodes: ${encoded.join(", ")}.`}
            value={isEncoded}
            onChange={setEncoded}
          />
        )}
        {(more.length > 0 || props.canWrap) && (
          <Details summary="More options">
            {more.map(input)}
            {props.canWrap && (
              <Field
                label="Response wrapping TTL"
                value={wrapTtl}
                onChange={setWrapTtl}
                hint="With a duration such as 30m, you get a token that returns the response once."
              />
            )}
          </Details>
        )}
      </Form>
      {answer && <AnswerView answer={answer} fields={operation.answer} />}
    </>
  );
}

// The form of an object that may exist already. `source` is the path of its read, if the write has another.
export function SettingsForm(props: Props & { source?: string }) {
  const path = fillPath(props.source ?? props.operation.path, props.fixed ?? {});
  const stored = useLoaded(path, async () => (await orNone(read(path))) ?? {});
  const permissions = usePermissions();
  // An open form keeps its input if the token loses the permission.
  const [wasPermitted] = useState(() => isPermitted(permissions, props.operation, props.fixed));
  if (!wasPermitted && !isPermitted(permissions, props.operation, props.fixed)) {
    const { fields } = props.operation;
    const values = Object.entries(flatten(stored.value ?? {}, fields)).filter(([name]) =>
      fields.some((it) => it.name === name),
    );
    return (
      <>
        <Loading of={stored} />
        <DataFacts data={Object.fromEntries(values)} fields={fields} />
        <p class="quiet">You do not have permission to change these settings.</p>
      </>
    );
  }
  return (
    <>
      <Loading of={stored} />
      {stored.error && (
        <p>
          The current values are unknown, so the form is empty.
          {props.operation.replaces && " Saving resets each field that you leave empty."}
        </p>
      )}
      {(stored.value || stored.error) && (
        <OperationForm {...props} submit="Save" stored={stored.value} reread={stored.reload} />
      )}
    </>
  );
}

// Returns the path that shows the settings that a write changes. Its form then begins with the present values.
export function findSettings(description: Description, operation: Operation): string | undefined {
  const path = operation.path.replace(/\}\/config$/, "}");
  const show = findOperation(description, "GET", path);
  // A read with a title, or one that does the same as the write, may create credentials.
  if (operation.method !== "POST" || !show || show.title || show.summary === operation.summary) return undefined;
  if (path !== operation.path) return path;
  if (operation.title) return path.includes("{") ? undefined : path;
  const isReturned = show.answer.some(({ name }) => operation.fields.some((it) => it.name === name));
  return isReturned || operation.replaces || show.answer.length === 0 ? path : undefined;
}

// Asks for the name of the object first, because the form must not show other values than the object's.
function NamedSettings(props: Props & { source: string }) {
  const [names, bind] = useInputs<Texts>({});
  const [isNamed, setNamed] = useState(false);
  const missing = props.operation.fields.filter(({ name, isInPath }) => isInPath && !props.fixed?.[name]);
  if (missing.length > 0 && !isNamed) {
    return (
      <Form submit="Continue" onSubmit={() => setNamed(true)} buttons={<a href={props.back}>Back</a>}>
        {missing.map((field) => (
          <FieldInput
            operation={props.operation}
            key={field.name}
            field={field}
            {...bind(field.name)}
            value={names[field.name] ?? ""}
          />
        ))}
      </Form>
    );
  }
  return (
    <>
      {isNamed && <code>{fillPath(props.operation.path, names)}</code>}
      <SettingsForm {...props} fixed={{ ...props.fixed, ...names }} />
    </>
  );
}

export function ActionCard(props: Props & { description: Description }) {
  const { description, operation } = props;
  const { id, title, about, summary, path } = operation;
  const source = findSettings(description, operation);
  if (source) {
    return (
      <Card key={id} title={title ?? id} about={about}>
        <NamedSettings {...props} source={source} />
      </Card>
    );
  }
  const isNew = Boolean(title) && description.operations.some(({ itemPath }) => itemPath === path);
  const canWrap = operation.answer.length > 0 || path.startsWith("auth/token/create");
  return (
    <Card key={id} title={title ?? id} about={title ? summary : `${about} ${summary}`}>
      <OperationForm {...props} submit={title ?? "Send"} isNew={isNew} canWrap={canWrap} />
    </Card>
  );
}

// Its content exists only after the first opening, because inputs load suggestions.
function Details({ summary, children }: { summary: string; children: ComponentChildren }) {
  const [wasOpen, setWasOpen] = useState(false);
  return (
    <details onToggle={() => setWasOpen(true)}>
      <summary>{summary}</summary>
      {wasOpen && <div class="stack">{children}</div>}
    </details>
  );
}

// A parameter of the path cannot be left out, so its first value is chosen. A new object gets the example of a main
// duration, because the mount's default is too short for it.
function proposals({ fields }: Operation, isNew: boolean): Texts {
  const propose = ({ isInPath, isMain, type, values, example }: FieldSpec) =>
    isInPath ? values?.[0] : isNew && isMain && type === "duration" && example;
  return Object.fromEntries(fields.filter(propose).map((field) => [field.name, String(propose(field))]));
}

// Returns whether a write must send the field although the user has not changed it.
function isRepeated({ replaces }: Operation, { name, isRequired }: FieldSpec) {
  return replaces || isRequired || name === "verify_connection";
}

// Returns the labels of the changed fields that a write has left as they were. Some endpoints ignore an empty value.
function findIgnored(changed: FieldSpec[], body: Data, before: Data, after: Data): string[] {
  const isIgnored = (field: FieldSpec) => {
    const [wanted, old, present] = [body, before, after].map((data) => toInput(field, data[field.name]));
    // A read masks secrets, including the password in a URL.
    const isVisible = field.name in after && !field.isSecret && !MASKED_PASSWORD.test(present ?? "");
    return isVisible && present === old && present !== wanted;
  };
  return changed.filter(isIgnored).map(({ name, title }) => title ?? label(name));
}

function isWrite({ method }: Operation): boolean {
  return method === "POST" || method === "PATCH";
}

// Fails if the object exists. Returns a warning if the user may not find that out.
async function refuseExisting(path: string): Promise<string | undefined> {
  try {
    // Some endpoints return empty data for a name that does not exist, and some an error.
    if (Object.keys((await read(path)) ?? {}).length === 0) return undefined;
  } catch (error) {
    if (!(error instanceof ApiError) || error.status >= 500) throw error;
    return isDenied(error) ? "You may not read this object. If it exists, this request changes it." : undefined;
  }
  throw new Error(`${path} exists already. Choose another name, or open it from the list to change it.`);
}

// Returns the consequences that the user must agree to.
function findRisks({ path, warning, replaces, fields }: Operation, body: Data, present?: Data) {
  // A read leaves secrets out. It has a flag for a stored one, or the id that belongs to it.
  const isStored = (name: string) => present?.[`${name}_set`] ?? present?.[name.replace(/_secret$/, "_id")];
  const lost = fields.filter(({ name, isSecret }) => replaces && isSecret && isStored(name) && !body[name]);
  const isMasked = MASKED_PASSWORD.test(String(body.connection_url));
  const inherits = /^auth\/token\/create(-orphan)?$/.test(path) && !String(body.policies ?? "");
  const version = (data?: Data) => (data?.options as Data | undefined)?.version;
  const upgrades = path.endsWith("/tune") && version(body) === "2" && version(present) !== "2";
  return [
    warning,
    ...lost.map(({ name }) => `Saving removes the stored value of "${label(name)}", unless you enter it again.`),
    isMasked && "The URL has xxxxx in place of its password. Saving replaces the stored password with these letters.",
    inherits && "You have named no policies, so the token gets all policies of your own token.",
    upgrades && "The upgrade to version 2 changes the paths for all clients and policies, and cannot be undone.",
  ];
}

function secretNote(operation: Operation, stored: Data, { name }: FieldSpec): string | undefined {
  if (Object.keys(stored).length === 0 || stored[`${name}_set`] === false) return undefined;
  return operation.replaces
    ? "The server never shows a stored value: enter it again, or saving removes it."
    : "If you leave this empty, a stored value stays.";
}

// A read may group fields that a write takes at the top level, such as the `connection_details` of a database.
function flatten(data: Data, fields: FieldSpec[]): Data {
  const groups = Object.entries(data).filter(
    ([name, value]) => isObject(value) && !fields.some((it) => it.name === name),
  );
  // For the lockout of an auth method, it is the write that groups them.
  const lockout = Object.entries(data).flatMap(([name, value]) =>
    name.startsWith("user_lockout_") ? [[name.replace("user_", ""), value]] : [],
  );
  const grouped = lockout.length > 0 && { user_lockout_config: Object.fromEntries(lockout) };
  return Object.assign({}, ...groups.map(([, group]) => group), grouped, data);
}

async function sendOperation({ method }: Operation, path: string, fields: Data, wrapTtl: string): Promise<Answer> {
  const query = Object.fromEntries(Object.entries(fields).map(([name, value]) => [name, String(value)]));
  if (method === "LIST") query.list = "true";
  const answer = await (method === "POST" || method === "PATCH"
    ? call(method, path, fields, { wrapTtl })
    : call(method === "LIST" ? "GET" : method, path, undefined, { query, wrapTtl }));
  // Some answers have no envelope.
  return "data" in answer ? answer : { data: answer as Data };
}
