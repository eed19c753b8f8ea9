// Wrapping, which hands a secret over once, and the small tools of `sys/tools`.

import { useState } from "preact/hooks";
import { type Answer, call } from "../api";
import { ActionButton, Form } from "../components/actions";
import { Field } from "../components/controls";
import { Card, NotPermitted, PageHead, type Tab, Tabs } from "../components/layout";
import { Loading } from "../components/messages";
import { AnswerView } from "../generic/answer";
import { useDescription } from "../generic/description";
import { OperationForm } from "../generic/form";
import { isPermitted } from "../generic/permitted";
import { useAction, useInputs } from "../hooks";
import type { Location } from "../location";
import { usePermissions } from "../permissions";
import { confirmNewResult } from "../unsaved";

export function Tools({ at: { query } }: { at: Location }) {
  const system = useDescription("sys/");
  const tools = system.value?.operations.filter(({ path, title }) => title && path.startsWith("sys/tools/")) ?? [];
  const tool = tools.find(({ id }) => id === query.tab);
  const permissions = usePermissions();
  const canWrap = permissions.allows("update", "sys/wrapping/wrap");
  const offered = tools.filter((it) => isPermitted(permissions, it));
  const tabs: Tab[] = [["Wrap"], ["Unwrap", "unwrap"], ...offered.map(({ title = "", id }): Tab => [title, id])];
  return (
    <>
      <PageHead title="Tools" />
      <Tabs page="tools/" tabs={tabs} current={query.tab} />
      {!query.tab && (canWrap ? <Wrap /> : <NotPermitted action="wrap secrets" />)}
      {query.tab === "unwrap" && <Unwrap />}
      {tool && (
        <Card key={tool.id} title={tool.title} about={tool.summary}>
          <OperationForm operation={tool} submit={tool.title ?? ""} />
        </Card>
      )}
      {system.error && <Loading of={system} />}
    </>
  );
}

function Wrap() {
  const [{ secret, wrapTtl }, bind] = useInputs({ secret: "", wrapTtl: "30m" });
  const [answer, setAnswer] = useState<Answer>();
  const wrap = async () => {
    if (!(await confirmNewResult())) return;
    setAnswer(undefined);
    setAnswer(await call("POST", "sys/wrapping/wrap", { secret }, { wrapTtl }));
    bind("secret").onChange("");
  };
  return (
    <Card
      title="Wrap a secret"
      about="You get a token that returns the secret once. If the receiver cannot unwrap it, somebody else has seen the secret."
    >
      <Form submit="Wrap" onSubmit={wrap} isUnsaved={secret !== ""}>
        <Field label="Secret" kind="lines" {...bind("secret")} required />
        <Field label="Wrapping TTL" {...bind("wrapTtl")} required hint="For example 30m or 24h." />
      </Form>
      {answer && <AnswerView answer={answer} fields={[]} />}
    </Card>
  );
}

function Unwrap() {
  const [token, setToken] = useState("");
  const [result, setResult] = useState<{ answer: Answer; isSecret: boolean }>();
  const action = useAction();
  const send = async (step: string) => {
    // Without a token, the server would use the user's own.
    if (!token.trim()) throw new Error("Enter the wrapping token first.");
    if (!(await confirmNewResult())) return;
    setResult(undefined);
    const answer = await call("POST", `sys/wrapping/${step}`, { token: token.trim() });
    setResult({ answer, isSecret: step === "unwrap" && !answer.auth });
  };
  const lookUp = <ActionButton label="Look up" action={action} task={() => send("lookup")} />;
  return (
    <Card title="Unwrap a secret" about="Unwrapping works only once. A lookup does not use the token up.">
      <Form submit="Unwrap" onSubmit={() => send("unwrap")} action={action} buttons={lookUp}>
        <Field label="Wrapping token" kind="password" value={token} onChange={setToken} required />
      </Form>
      {result && <AnswerView {...result} fields={[]} />}
    </Card>
  );
}
