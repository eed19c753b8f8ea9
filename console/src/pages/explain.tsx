// Two questions about policies: why is a request allowed or denied, and who can use a path?

import { useState } from "preact/hooks";
import { call, type Data, orNone, read } from "../api";
import { Form } from "../components/actions";
import { type Choice, Field } from "../components/controls";
import { Decision, type Explanation } from "../components/decision";
import { Card, Empty, NotPermitted, PageHead } from "../components/layout";
import { Loading } from "../components/messages";
import { Pager, Table } from "../components/table";
import type { FieldSpec } from "../generic/description";
import { FieldInput } from "../generic/input";
import { ENTITY_FIELD, useNames } from "../generic/names";
import { useInputs, useLoaded } from "../hooks";
import type { Location, Query } from "../location";
import { usePages } from "../paging";
import { usePermissions } from "../permissions";

const OPERATIONS = ["read", "list", "write", "patch", "delete", "scan", "recover"].map((name): Choice => [name, name]);
const PATH_HINT = "The path in the API, such as `secret/data/app/db`.";

// The fields of `sys/policies/explain` that name a token.
const SUBJECTS: Record<string, string> = {
  accessor: "Token accessor",
  policies: "Policies",
};
const SUBJECT_CHOICES: Choice[] = [
  ["", "my own token"],
  ["accessor", "another token"],
  ["policies", "a token with some policies"],
  ["entity_id", "an entity"],
];

const ENTITY: FieldSpec = {
  ...ENTITY_FIELD,
  title: "Entity",
  about: "The person or application that sends the request.",
  type: "text",
  isRequired: true,
};

export function Explain({ at }: { at: Location }) {
  const permissions = usePermissions();
  return (
    <>
      <PageHead title="Explain access" about="The server evaluates its policies without running the request." />
      <div class="columns">
        {permissions.allows("update", "sys/policies/explain") ? (
          <Card title="Is a request allowed?">
            <ExplainForm key={JSON.stringify(at.query)} start={at.query} />
          </Card>
        ) : (
          <NotPermitted action="explain requests" />
        )}
        <Holders />
      </div>
    </>
  );
}

// With `draft`, the question is about a policy with this text.
export function ExplainForm({ start = {}, draft }: { start?: Query; draft?: string }) {
  const [{ path, operation, subject, name }, bind] = useInputs({
    path: start.path ?? "",
    operation: start.operation ?? "read",
    subject: start.accessor ? "accessor" : "",
    name: start.accessor ?? "",
  });
  const current = (): Data => ({ path: path.trim(), operation, draft, ...(subject && { [subject]: name.trim() }) });
  const [question, setQuestion] = useState(() => (start.path ? current() : undefined));
  const explain = async () =>
    question && call<Explanation>("POST", "sys/policies/explain", await withEntityId(question));
  const answer = useLoaded(JSON.stringify(question), explain);
  const ask = () => {
    if (JSON.stringify(current()) === JSON.stringify(question)) answer.reload();
    setQuestion(current());
  };
  return (
    <>
      <Form submit="Explain" onSubmit={ask}>
        <Field label="Request path" {...bind("path")} required hint={PATH_HINT} />
        <div class="fields">
          <Field label="Operation" choices={OPERATIONS} {...bind("operation")} />
          {draft === undefined && <Field label="Sent by" choices={SUBJECT_CHOICES} {...bind("subject")} />}
        </div>
        {subject === "entity_id" && <FieldInput field={ENTITY} {...bind("name")} />}
        {subject && subject !== "entity_id" && <Field label={SUBJECTS[subject] ?? ""} {...bind("name")} required />}
      </Form>
      {/* An answer about an older text would mislead. */}
      {question && question.draft === draft && (
        <div class="result" aria-live="polite">
          <Loading of={answer} />
          {answer.value && !answer.error && <Decision answer={answer.value} />}
        </div>
      )}
    </>
  );
}

// The input finds the id of a name only for a user who may list entities.
async function withEntityId(question: Data): Promise<Data> {
  const name = question.entity_id;
  if (!name || /^[0-9a-f-]{36}$/.test(String(name))) return question;
  const entity = await orNone(read(`identity/entity/name/${name}`));
  if (!entity) throw new Error(`No entity has the name ${name}.`);
  return { ...question, entity_id: entity.id };
}

interface Holder {
  namespace: string;
  kind: string;
  name: string;
  path: string;
  operations: string[];
  conditional_operations: string[];
  policies: string[];
}

export function Holders() {
  const [{ path, operation }, bind] = useInputs({ path: "", operation: "read" });
  const [question, setQuestion] = useState<{ path: string; operation: string; number: number }>();
  const ask = () => setQuestion({ path: path.trim(), operation, number: (question?.number ?? 0) + 1 });
  if (!usePermissions().allows("update", "sys/policies/who")) return null;
  return (
    <Card title="Who has access?">
      <Form submit="Show who" onSubmit={ask}>
        <Field label="Path" {...bind("path")} required hint={PATH_HINT} />
        <Field label="Access" choices={OPERATIONS} {...bind("operation")} />
      </Form>
      {question && <HolderTable key={question.number} {...question} />}
    </Card>
  );
}

function HolderTable({ path, operation }: { path: string; operation: string }) {
  const [notes, setNotes] = useState<string[]>([]);
  const entities = useNames(ENTITY_FIELD);
  const holders = usePages("holders", async (after) => {
    type Page = { holders: Holder[]; next: string; complete: boolean };
    const { data, warnings } = await call<Page>("POST", "sys/policies/who", { path, operations: [operation], after });
    const hidden = data.complete ? [] : ["The list leaves out objects that you may not read."];
    setNotes((all) => [...new Set([...all, ...(warnings ?? []), ...hidden])]);
    return { items: data.holders, next: data.next };
  });
  const row = (it: Holder) => [
    <span key="name" title={it.path}>
      {(it.kind === "entity" && entities.all.find((name) => name.endsWith(` (${it.name})`))) || it.namespace + it.name}
    </span>,
    it.kind.replaceAll("_", " "),
    [...it.operations, ...it.conditional_operations.map((name) => `${name} (conditional)`)].join(", "),
    it.policies.join(", "),
  ];
  return (
    <div class="result">
      <Loading of={holders} />
      {holders.value && (
        <Table
          label="Holders"
          head={["Name", "Kind", "Capabilities", "Policies"]}
          rows={holders.value.map(row)}
          empty={<Empty title="No policy, role, group or entity has this access." />}
        />
      )}
      <Pager paging={holders.paging} of="holders" />
      <p class="quiet">Root tokens and tokens without a role are not listed. {notes.join(" ")}</p>
    </div>
  );
}
