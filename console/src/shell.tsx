// The frame of a user who has signed in: the menu, and the page that the address names.

import type { ComponentChildren } from "preact";
import { useEffect, useLayoutEffect, useMemo, useRef, useState } from "preact/hooks";
import { readOwnRules } from "./access";
import { ApiError, capabilities, session } from "./api";
import { Button } from "./components/controls";
import { Icon, type IconName } from "./components/icon";
import { PageHead } from "./components/layout";
import { Loading } from "./components/messages";
import { KeptWarnings } from "./components/warnings";
import { timeLeft } from "./format";
import { MountPage } from "./generic/mount";
import { type Loaded, useLoaded } from "./hooks";
import { type Location, link, useLocation } from "./location";
import { readMounts } from "./mounts";
import { policyPrefix } from "./namespace";
import { type Account, AccountPage, useAccount } from "./pages/account";
import { Approvals } from "./pages/approvals";
import { Cluster } from "./pages/cluster";
import { Explain } from "./pages/explain";
import { Leases } from "./pages/leases";
import { Mounts } from "./pages/mounts";
import { Namespaces } from "./pages/namespaces";
import { Policies } from "./pages/policies";
import { REPORT_PATHS, Reports } from "./pages/reports";
import { type Replication, Sites } from "./pages/sites";
import { Snapshots } from "./pages/snapshots";
import { Tokens } from "./pages/tokens";
import { Tools } from "./pages/tools";
import type { SealStatus } from "./pages/unseal";
import { Permissions, PermissionsContext } from "./permissions";
import { confirmDiscard, wouldDiscard } from "./unsaved";

// The page, its title, its icon, and paths of which the token must be able to use one. A slash at the end means a list.
type MenuEntry = [string, string, IconName, string[]?];

const MENU: Record<string, MenuEntry[]> = {
  Data: [
    ["secrets", "Secrets", "key"],
    ["leases", "Leases", "clock", ["sys/leases/lookup/", "sys/leases/lookup/auth/"]],
    ["tools", "Tools", "box"],
  ],
  Access: [
    ["logins", "Auth methods", "login", ["sys/auth"]],
    ["identity", "Entities and groups", "person", ["identity/entity/name/", "identity/group/name/"]],
    ["policies", "Policies", "shield", ["sys/policies/acl/"]],
    ["explain", "Explain access", "question", ["sys/policies/explain", "sys/policies/who"]],
    ["tokens", "Tokens", "ticket", ["auth/token/accessors/", "auth/token/create"]],
    ["approvals", "Approvals", "check", ["sys/control-group/authorize"]],
    ["reports", "Reports", "file", REPORT_PATHS],
  ],
  Operations: [
    ["cluster", "Cluster", "servers", ["sys/storage/raft/configuration"]],
    ["snapshots", "Snapshots", "archive", ["sys/storage/raft/snapshot"]],
    ["sites", "Replication", "globe", ["sys/storage/raft/configuration"]],
  ],
};

async function usablePages(): Promise<string[]> {
  const entries = Object.values(MENU).flat();
  const [granted, logins] = await Promise.all([
    capabilities(entries.flatMap(([, , , paths]) => paths ?? [])),
    readMounts("auth"),
  ]);
  const isUsable = (path: string) =>
    granted[path]?.some((name) => (path.endsWith("/") ? ["list", "root"].includes(name) : name !== "deny"));
  const pages = entries.filter(([, , , paths]) => paths?.some(isUsable) ?? true).map(([page]) => page);
  // A user may manage one auth method without the right to list them all.
  return logins.some(({ type }) => type !== "token") ? [...pages, "logins"] : pages;
}

interface Props {
  status: SealStatus;
  replication: Loaded<Replication>;
  notice: ComponentChildren;
  onSealed: () => void;
  onSignOut: () => void;
}

export function Shell(props: Props) {
  const at = useLocation();
  // The key drops all that the pages have loaded in another namespace.
  return <Frame key={at.namespace} {...props} at={at} />;
}

function Frame({ at, ...props }: Props & { at: Location }) {
  const account = useAccount();
  const pages = useLoaded("pages", usablePages);
  const rules = useLoaded("rules", readOwnRules);
  // The token's own rules lack those of its groups in lower namespaces.
  const isMember = policyPrefix() !== "" && Object.keys(account.value?.external_namespace_policies ?? {}).length > 0;
  const known = isMember ? undefined : rules.value;
  const permissions = useMemo(() => new Permissions(known, policyPrefix()), [known]);
  // Policies change during a session. A token with limited uses must not spend them on this.
  useEffect(() => {
    if (rules.value && !account.value?.num_uses) Promise.all([rules.reload(), pages.reload()]);
  }, [at.page, at.path]);
  const isAbsent = at.namespace && pages.error instanceof ApiError && pages.error.status === 404;
  const signOut = async () => (!wouldDiscard() || (await confirmDiscard())) && props.onSignOut();
  const [isMenuOpen, setMenuOpen] = useState(false);
  const main = useRef<HTMLElement>(null);
  useEffect(() => {
    const reload = () => [account.reload(), pages.reload(), rules.reload()];
    session.addEventListener("renewed", reload);
    return () => session.removeEventListener("renewed", reload);
  }, [account.reload, pages.reload, rules.reload]);
  // Moves the focus to a new page, as the browser does after loading one. This happens before the user can see the page:
  // otherwise the first letters of a quick user would be lost.
  useLayoutEffect(() => {
    setMenuOpen(false);
    main.current?.focus({ preventScroll: true });
    scrollTo(0, 0);
  }, [JSON.stringify(at)]);
  const group = ([title, entries]: [string, MenuEntry[]]) => {
    if (title === "Operations" && at.namespace) return null;
    // Each person can be a requester.
    const isOpen = (page: string) => pages.value?.includes(page) || (page === "approvals" && account.value?.entity_id);
    const shown = entries.filter(([page]) => pages.error || isOpen(page));
    return shown.length === 0 ? null : (
      <div key={title}>
        <small>{title}</small>
        {shown.map(([page, name, icon]) => (
          <a key={page} href={link(`${page}/`)} aria-current={at.page === page ? "page" : undefined}>
            <Icon name={icon} />
            {name}
          </a>
        ))}
      </div>
    );
  };
  return (
    <div class="shell">
      <header class={isMenuOpen ? "open" : undefined}>
        <Button label="Skip to the content" kind="skip" onClick={() => main.current?.focus()} />
        <div class="row">
          <Brand />
          <button type="button" class="menu end" aria-expanded={isMenuOpen} onClick={() => setMenuOpen(!isMenuOpen)}>
            <Icon name="menu" />
            Menu
          </button>
        </div>
        <a class="namespace" href={link("namespaces/")} aria-current={at.page === "namespaces" ? "page" : undefined}>
          <small>Namespace</small>
          {at.namespace || "root"}
        </a>
        <nav aria-label="Pages">{Object.entries(MENU).map(group)}</nav>
        <div class="account">
          <AccountLink account={account.value} />
          <Button label="Sign out" kind="small" onClick={signOut} />
        </div>
      </header>
      <main ref={main} tabIndex={-1}>
        {props.notice}
        <KeptWarnings />
        <PermissionsContext.Provider value={permissions}>
          {isAbsent ? (
            <PageHead title={at.namespace} about="This namespace does not exist." />
          ) : rules.value || rules.error ? (
            <Page {...props} at={at} account={account} />
          ) : (
            <Loading of={rules} />
          )}
        </PermissionsContext.Provider>
      </main>
    </div>
  );
}

export function Brand() {
  return (
    <strong class="brand">
      <img src="./icon.svg" alt="" />
      Holdfast
    </strong>
  );
}

function AccountLink({ account }: { account?: Account }) {
  // The remaining time is computed here, because each request would use up a token with limited uses.
  const left = useLoaded(account?.expire_time ?? "", async () => timeLeft(account?.expire_time), 10_000).value;
  return (
    <a href={link("account/")}>
      {account?.display_name || "Your token"}
      {account && <small>{account.expire_time ? `Token expires ${left}` : "Token never expires"}</small>}
    </a>
  );
}

function Page({ at, account, ...props }: Props & { at: Location; account: Loaded<Account> }) {
  switch (at.page) {
    case "logins":
      return <Mounts key="auth" mountClass="auth" at={at} />;
    case "identity":
      return <MountPage mount="identity/" page="identity/" query={at.query} title="Entities and groups" />;
    case "policies":
      return <Policies at={at} />;
    case "explain":
      return <Explain at={at} />;
    case "approvals":
      return <Approvals at={at} />;
    case "reports":
      return <Reports at={at} />;
    case "tokens":
      return <Tokens at={at} own={account.value?.accessor} />;
    case "leases":
      return <Leases at={at} />;
    case "namespaces":
      return <Namespaces />;
    case "tools":
      return <Tools at={at} />;
    case "account":
      return <AccountPage account={account} onSignOut={props.onSignOut} />;
    case "cluster":
      return <Cluster status={props.status} onChange={props.onSealed} />;
    case "snapshots":
      return <Snapshots at={at} />;
    case "sites":
      return <Sites status={props.replication} />;
    default:
      return <Mounts key="secret" mountClass="secret" at={at} />;
  }
}
