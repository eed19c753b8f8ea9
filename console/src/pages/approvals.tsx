// Requests that wait for approvals, and memberships that end by themselves.

import { useState } from "preact/hooks";
import { type Answer, call, type Data, list, orNone, read } from "../api";
import { ActionButton, Form } from "../components/actions";
import { Button, Field } from "../components/controls";
import { Badge, Card, Empty, PageHead, Tabs } from "../components/layout";
import { Loading, Messages } from "../components/messages";
import { Table } from "../components/table";
import { Facts, Secrets } from "../components/values";
import { isObject, time, timeLeft, toText } from "../format";
import { type Action, useAction, useInputs, useLoaded } from "../hooks";
import type { Location } from "../location";
import { usePermissions } from "../permissions";
import { confirmNewResult, useShownOnce } from "../unsaved";
import { forgetToken, waitingToken } from "../waiting";

const PATH = "sys/control-group";

interface Waiting {
  accessor: string;
  approved: boolean;
  request_path: string;
  request_operation: string;
  request_entity: { name: string };
  authorizations: { entity_name: string }[];
  factors: { name: string; approvals: number; needed: number }[];
  expire_time: string;
  is_own: boolean;
  can_approve: boolean;
}

export function Approvals({ at }: { at: Location }) {
  return (
    <>
      <PageHead
        title="Approvals"
        badge="Preview"
        about="A policy can let a request wait until others have approved it."
      />
      <Tabs page="approvals/" tabs={[["Requests"], ["Access for a while", "access"]]} current={at.query.tab} />
      {at.query.tab === "access" ? <TemporaryAccess /> : <Requests />}
    </>
  );
}

async function readRequests(): Promise<Waiting[]> {
  const { key_info = {} } = await list(`${PATH}/requests`);
  const all = Object.entries(key_info).map(([accessor, it]) => ({ ...it, accessor }) as unknown as Waiting);
  return all.sort((one, other) => one.expire_time.localeCompare(other.expire_time));
}

// Returns the fields of a request or an answer, with those of a KV secret in place of their folder.
function namedValues(fields: Data): [string, string][] {
  const { data, ...rest } = fields;
  const inner = isObject(data) ? Object.entries(data).map(([name, value]) => [`data.${name}`, value] as const) : [];
  return [...inner, ...Object.entries(inner.length ? rest : fields)].map(([name, value]) => [name, toText(value)]);
}

function Requests() {
  const requests = useLoaded("requests", readRequests, 5000);
  const action = useAction();
  const [result, setResult] = useState<{ path: string; values: [string, string][] }>();
  const onCopied = useShownOnce(result);
  const show = (path: string, { data, auth, lease_id }: Answer) => {
    const values = namedValues({ ...data, ...auth, ...(lease_id && { lease_id }) });
    setResult(values.length ? { path, values } : undefined);
  };
  const section = (title: string, isOwn: boolean, none: string) => {
    const found = requests.value?.filter((it) => it.is_own === isOwn) ?? [];
    return (
      <Card title={title}>
        {requests.value && found.length === 0 && <Empty title={none} />}
        {found.map((it) => (
          <Request key={it.accessor} request={it} action={action} onChange={requests.reload} onAnswer={show} />
        ))}
      </Card>
    );
  };
  return (
    <>
      <Messages {...action} />
      {result && (
        <Card title="The answer" about="Another read needs another approval." path={result.path}>
          <Secrets secrets={result.values} onCopied={onCopied} />
        </Card>
      )}
      <Loading of={requests} />
      {section("Waiting for me", false, "No request waits for you.")}
      {section("My requests", true, "None of your requests waits.")}
    </>
  );
}

function Request(props: {
  request: Waiting;
  action: Action;
  onChange: () => Promise<unknown>;
  onAnswer: (path: string, answer: Answer) => void;
}) {
  const { request, action } = props;
  const { accessor, request_path: path } = request;
  const readFields = () => call<{ request_data: Data }>("POST", `${PATH}/request`, { accessor });
  const fields = useLoaded(accessor, async () => namedValues((await readFields()).data.request_data));
  const token = waitingToken(accessor);
  const approve = async () => {
    await call("POST", `${PATH}/authorize`, { accessor }).finally(props.onChange);
    return "Your approval was added.";
  };
  const deny = async () => {
    await call("POST", `${PATH}/deny`, { accessor }).finally(props.onChange);
    forgetToken(accessor);
    return "The request has ended without running.";
  };
  const run = async () => {
    if (!(await confirmNewResult())) return undefined;
    const answer = await call("POST", "sys/wrapping/unwrap", { token }).finally(props.onChange);
    forgetToken(accessor);
    props.onAnswer(path, answer);
    return ["The request has run.", ...(answer.warnings ?? [])].join(" ");
  };
  const title = `${request.request_operation} ${path}`;
  const progress = request.factors.map((it) => `${it.name}: ${it.approvals} of ${it.needed}`).join(", ");
  return (
    <section class="stack" aria-label={title}>
      <h3>
        <code>{title}</code>{" "}
        <Badge tone={request.approved ? "good" : undefined}>{request.approved ? "approved" : "waiting"}</Badge>
      </h3>
      <Facts
        facts={[
          ["Requester", request.request_entity.name],
          ["Approvals", progress],
          ["Approved by", request.authorizations.map((it) => it.entity_name).join(", ") || "nobody yet"],
          ["Ends", timeLeft(request.expire_time)],
        ]}
      />
      <Loading of={fields} />
      {fields.value && fields.value.length > 0 && <Secrets secrets={fields.value} />}
      <div class="row">
        {request.can_approve && fields.value && (
          <Button label="Approve" kind="primary" onClick={() => action.run(approve)} />
        )}
        {token && request.approved && <Button label="Run" kind="primary" onClick={() => action.run(run)} />}
        <ActionButton
          label={request.is_own ? "Withdraw" : "Deny"}
          question={`End the request to ${title}?`}
          action={action}
          task={deny}
        />
        {request.is_own && !token && <small>Only the tab or the client that has asked can run it.</small>}
      </div>
    </section>
  );
}

interface Member {
  entity_id: string;
  entity_name: string;
  expire_time: string;
  granted_by: string;
  reason: string;
}

function TemporaryAccess() {
  const [{ group, entity, ttl, reason }, bind] = useInputs({ group: "", entity: "", ttl: "1h", reason: "" });
  const [shown, setShown] = useState({ group: "", number: 0 });
  const path = `identity/membership/${group.trim()}`;
  const showMembers = () => setShown({ group: group.trim(), number: shown.number + 1 });
  const mayRead = usePermissions().allows("read", path) && group.trim() !== "";
  const grant = async () => {
    const { data } = await call<Member>("POST", path, { ttl, reason, entity: entity.trim() || undefined });
    if (mayRead) showMembers();
    return `${data.entity_name} is a member until ${time(data.expire_time)}.`;
  };
  return (
    <>
      <Card title="Join a group for a while" about="The membership ends by itself, for all tokens of the entity.">
        <Form
          submit="Grant access"
          onSubmit={grant}
          buttons={mayRead && <Button label="Show the members" onClick={showMembers} />}
        >
          <Field label="Group" {...bind("group")} required />
          <Field label="Entity" {...bind("entity")} hint="A name or an ID. Leave it empty for yourself." />
          <Field label="Duration" {...bind("ttl")} required hint="Such as `1h` or `7d`; at most 90 days." />
          <Field label="Reason" {...bind("reason")} required />
        </Form>
      </Card>
      {shown.group && <Members key={shown.number} group={shown.group} />}
    </>
  );
}

function Members({ group }: { group: string }) {
  const path = `identity/membership/${group}`;
  const found = useLoaded(path, async () => (await orNone(read<{ members: Member[] }>(path))) ?? null, 10_000);
  const action = useAction();
  const mayEnd = usePermissions().allows("delete", path);
  const row = (it: Member) => {
    const end = async () => {
      const answer = await call("DELETE", path, undefined, { query: { entity: it.entity_id } }).finally(found.reload);
      return [`The temporary membership of ${it.entity_name} has ended.`, ...(answer.warnings ?? [])].join(" ");
    };
    const button = (
      <ActionButton label="End" question={`End the membership of ${it.entity_name}?`} action={action} task={end} />
    );
    return [it.entity_name, time(it.expire_time), it.reason, it.granted_by, mayEnd && button];
  };
  const empty = <Empty title={found.value ? "The group has no temporary member." : "No group has this name."} />;
  return (
    <Card title={`Temporary members of ${group}`}>
      <Loading of={found} />
      {found.value !== undefined && (
        <Table
          label="Members"
          head={["Entity", "Ends", "Reason", "Granted by", "Action"]}
          rows={found.value?.members.map(row) ?? []}
          empty={empty}
        />
      )}
      <Messages {...action} />
    </Card>
  );
}
