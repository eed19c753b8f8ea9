// The user's own token: who am I, and until when?

import { readOwnRules } from "../access";
import { call, read, withWarnings } from "../api";
import { ActionButton } from "../components/actions";
import { Card, NameLink, PageHead } from "../components/layout";
import { Loading, Messages } from "../components/messages";
import { FilteredTable } from "../components/table";
import { type Fact, Facts, Value } from "../components/values";
import { time, timeLeft } from "../format";
import { displayName } from "../generic/names";
import { type Loaded, useAction, useLoaded } from "../hooks";
import { type Permissions, usePermissions } from "../permissions";

export interface Account {
  display_name: string;
  accessor: string;
  path: string;
  entity_id: string;
  policies: string[];
  identity_policies?: string[];
  expire_time: string | null;
  num_uses: number;
  external_namespace_policies?: Record<string, string[]> | null;
  renewable?: boolean;
}

export function useAccount(): Loaded<Account> {
  return useLoaded("account", () => read<Account>("auth/token/lookup-self"));
}

export function AccountPage({ account, onSignOut }: { account: Loaded<Account>; onSignOut: () => void }) {
  const rules = useLoaded("rules", readOwnRules);
  const permissions = usePermissions();
  const id = account.value?.entity_id ?? "";
  const entity = useLoaded(id, async () => id && displayName(id, await read(`identity/entity/id/${id}`)));
  const action = useAction();
  const renew = async () => {
    const answer = await call("POST", "auth/token/renew-self");
    await account.reload();
    return withWarnings("The token was renewed.", answer);
  };
  const revoke = async () => {
    await call("POST", "auth/token/revoke-self");
    onSignOut();
  };
  const question = "Revoke your token, with its child tokens and leases? It stops working in all programs.";
  return (
    <>
      <PageHead
        title="Your token"
        about="Signing out only makes this page forget it. Revoking invalidates it everywhere."
      >
        {account.value?.renewable && permissions.allows("update", "auth/token/renew-self") && (
          <ActionButton label="Renew" action={action} task={renew} />
        )}
        {permissions.allows("update", "auth/token/revoke-self") && (
          <ActionButton label="Revoke and sign out" question={question} action={action} task={revoke} />
        )}
      </PageHead>
      <Messages {...action} />
      <Card>
        <Loading of={account} />
        {account.value && <Facts facts={tokenFacts(account.value, permissions, entity.value)} />}
      </Card>
      <Card title="Your permissions" about="The rules of all your policies together.">
        <Loading of={rules} />
        <FilteredTable
          label="Rules"
          head={["Path", "Capabilities"]}
          items={rules.value ?? []}
          text={({ path }) => path}
          row={({ path, capabilities }) => [<code key="path">{path}</code>, capabilities.join(", ")]}
        />
      </Card>
    </>
  );
}

function tokenFacts(token: Account, permissions: Permissions, entity?: string): Fact[] {
  const policy = (name: string) =>
    permissions.allows("read", `sys/policies/acl/${name}`) ? (
      <NameLink key={name} base="policies/" name={name} />
    ) : (
      <span key={name}>{name}</span>
    );
  const policies = (names: string[] = []) => <div class="row">{names.length ? names.map(policy) : "none"}</div>;
  const id = (name: string, text: string): Fact => [name, text ? <Value name={name} text={text} /> : "none"];
  return [
    ["Name", token.display_name],
    ["Expires", token.expire_time ? `${timeLeft(token.expire_time)} (${time(token.expire_time)})` : "never"],
    ["Creation path", token.path],
    ["Token policies", policies(token.policies)],
    ["Identity policies", policies(token.identity_policies)],
    ...(entity ? [["Entity", entity] satisfies Fact] : []),
    id("Entity ID", token.entity_id),
    id("Accessor", token.accessor),
  ];
}
