// The list of tokens. Creation and roles come from the description of `auth/token/`.

import { useState } from "preact/hooks";
import { call, read } from "../api";
import { ActionButton } from "../components/actions";
import { type Choice, Field, LinkButton } from "../components/controls";
import { Badge, Card, Empty } from "../components/layout";
import { Loading, Messages } from "../components/messages";
import { Pager, Table } from "../components/table";
import { timeLeft } from "../format";
import { MountPage } from "../generic/mount";
import { ENTITY_FIELD, useNames } from "../generic/names";
import { useAction, useSearch } from "../hooks";
import { type Location, link } from "../location";
import { PAGE_SIZE, usePages } from "../paging";
import { usePermissions } from "../permissions";

interface Token {
  accessor: string;
  display_name: string;
  policies: string[];
  identity_policies: string[];
  path: string;
  expire_time: string | null;
}

// The filters of `auth/token/list`.
const FILTERS: Choice[] = [
  ["name", "Name contains"],
  ["policy", "Has the policy"],
  ["entity_id", "Entity (name or ID)"],
  ["login", "Creation path (such as auth/userpass)"],
  ["expires_before", "Expires within (such as 24h)"],
  ["accessor", "Accessor"],
];

export function Tokens({ at, own }: { at: Location; own?: string }) {
  const permissions = usePermissions();
  const canList =
    permissions.allows("list", "auth/token/accessors", { sudo: true }) &&
    permissions.allows("update", "auth/token/lookup-accessor");
  const home = canList ? { title: "Tokens", content: <TokenList own={own} /> } : undefined;
  return (
    <MountPage mount="auth/token/" page="tokens/" query={at.query} title="Tokens" home={home}>
      {!at.query.action && permissions.allows("update", "auth/token/create") && (
        <LinkButton label="Create a token" href={link("tokens/", { action: "POST create" })} />
      )}
    </MountPage>
  );
}

// `own` is the accessor of the user's token.
function TokenList({ own }: { own?: string }) {
  const [filter, setFilter] = useState("name");
  const [typed, search] = useSearch();
  const entities = useNames(ENTITY_FIELD);
  const text = filter === "entity_id" ? entities.toValues(typed) : typed;
  const tokens = usePages(text && `${filter} ${text}`, async (after) => {
    if (text && filter === "accessor") {
      const { data } = await call<Token>("POST", "auth/token/lookup-accessor", { accessor: text });
      return { items: [data], next: "" };
    }
    const query = { after, limit: String(PAGE_SIZE), ...(text && { [filter]: text }) };
    const page = await read<{ tokens: Token[]; next: string }>("auth/token/list", query);
    return { items: page.tokens, next: page.next };
  });
  const action = useAction();
  const canRevoke = usePermissions().allows("update", "auth/token/revoke-accessor");
  const revoke = async (accessor: string) => {
    await call("POST", "auth/token/revoke-accessor", { accessor });
    await tokens.reload();
    return "The token and its child tokens were revoked.";
  };
  const revokeAll = async () => {
    let [after, count] = ["", 0];
    do {
      const page = await read<{ tokens: Token[]; next: string }>("auth/token/list", { entity_id: text, after });
      for (const { accessor } of page.tokens) await call("POST", "auth/token/revoke-accessor", { accessor });
      [after, count] = [page.next, count + page.tokens.length];
    } while (after);
    await tokens.reload();
    return `Revoked tokens: ${count}. Batch tokens stay valid until you disable the entity.`;
  };
  const row = (token: Token) => [
    <>
      {token.display_name} {token.accessor === own && <Badge>your token</Badge>}
      <small>
        <code>{token.accessor}</code>
      </small>
    </>,
    [...token.policies, ...(token.identity_policies ?? [])].join(", "),
    token.path,
    timeLeft(token.expire_time),
    canRevoke && (
      <ActionButton
        key="revoke"
        label="Revoke"
        question={`Revoke ${token.display_name} and its child tokens?`}
        action={action}
        task={() => revoke(token.accessor)}
      />
    ),
  ];
  return (
    <Card>
      <div class="fields">
        <Field label="Filter" choices={FILTERS} value={filter} onChange={setFilter} />
        <Field label="Search for" {...search} />
      </div>
      {canRevoke && filter === "entity_id" && text && Boolean(tokens.value?.length) && (
        <div class="row">
          <ActionButton
            label="Revoke all"
            question={`Revoke all tokens of ${typed}, and their child tokens?`}
            action={action}
            task={revokeAll}
          />
        </div>
      )}
      <Messages {...action} />
      <Loading of={tokens} />
      {tokens.value && !tokens.error && (
        <Table
          label="Tokens"
          head={["Name and accessor", "Policies", "Creation path", "Expires", "Actions"]}
          rows={tokens.value.map(row)}
          empty={<Empty title="No token matches." />}
        />
      )}
      <Pager paging={tokens.paging} of="tokens" />
    </Card>
  );
}
