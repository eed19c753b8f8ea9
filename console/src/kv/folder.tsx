// A folder of a KV mount: its tree, the search, and the name of a new secret.

import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { isDenied, type Listing, read } from "../api";
import { NameForm } from "../components/actions";
import { LinkButton, SearchField } from "../components/controls";
import { Icon } from "../components/icon";
import { Card, Empty, PageHead, type Tab, Tabs } from "../components/layout";
import { Loading } from "../components/messages";
import { Pager } from "../components/table";
import { useSearch } from "../hooks";
import { go, link, type Query } from "../location";
import { listPage, PAGE_SIZE, usePages } from "../paging";
import { type Permissions, usePermissions } from "../permissions";
import { apiPath, canSearch, type KvPath, trail, transferPermissions } from "./api";
import { canSeeHistory, FolderHistory } from "./history";
import { Move } from "./move";

export function Folder(props: { at: KvPath; query: Query; about?: string; settings: ComponentChildren }) {
  const { at, query } = props;
  const page = `secrets/${at.mount}${at.name}`;
  const permissions = usePermissions();
  const tabs: (Tab | false)[] = [
    ["Secrets"],
    canSeeHistory(permissions) && ["History", "history"],
    transferPermissions(permissions, at).canCopy && ["Move or copy", "move"],
    !at.name && Boolean(props.settings) && ["Mount settings", "settings"],
  ];
  const badge = at.isCubbyhole ? "cubbyhole" : `KV version ${at.isVersioned ? 2 : 1}`;
  const hint = "Slashes make folders: `shop/database`. If the secret exists, it opens.";
  const open = (name: string) => go(page + name.replace(/^\/+|\/+$/g, ""));
  return (
    <>
      <PageHead title={at.mount + at.name} trail={trail(at)} badge={badge} about={at.name ? undefined : props.about}>
        {canCreate(permissions, at) && <LinkButton label="Create a secret" href={link(page, { create: "yes" })} />}
      </PageHead>
      {!at.isCubbyhole && <Tabs page={page} tabs={tabs} current={query.tab} />}
      {query.create && <NameForm label="Secret path" hint={hint} back={link(page)} onName={open} />}
      {query.tab === "history" && <FolderHistory at={at} />}
      {query.tab === "move" && <Move at={at} />}
      {query.tab === "settings" && props.settings}
      {!query.tab && !query.create && <Browser at={at} />}
    </>
  );
}

function canCreate(permissions: Permissions, folder: KvPath): boolean {
  return permissions.allowsSome("create", `${apiPath(folder, "data")}{path}`);
}

// Returns the folder itself as "", or else the highest folders below it that the user may search.
function searchedFolders(permissions: Permissions, at: KvPath): string[] {
  if (canSearch(permissions, at)) return [""];
  const names = permissions.namesBelow("list", apiPath(at, "metadata")).map((name) => name.replace(/\/?$/, "/"));
  const folders = [...new Set(names)].filter((name) => canSearch(permissions, { ...at, name: at.name + name }));
  return folders.filter((name) => !folders.some((other) => other !== name && name.startsWith(other)));
}

// A full path finds its secret too.
function withoutPrefix(text: string, prefix: string): string {
  return (text.startsWith(prefix) && text.slice(prefix.length)) || text;
}

function Browser({ at }: { at: KvPath }) {
  const [text, search] = useSearch();
  const folders = searchedFolders(usePermissions(), at);
  return (
    <Card>
      {!at.isCubbyhole && folders.length > 0 && <SearchField label="Search names and metadata" {...search} />}
      {text ? <Matches at={at} folders={folders} text={withoutPrefix(text, at.mount + at.name)} /> : <Tree at={at} />}
    </Card>
  );
}

function Tree({ at }: { at: KvPath }) {
  return usePermissions().allows("list", apiPath(at, "metadata")) ? <ListedEntries at={at} /> : <OwnEntries at={at} />;
}

function ListedEntries({ at }: { at: KvPath }) {
  const advice = canCreate(usePermissions(), at) && 'Choose "Create a secret" to store the first one.';
  const names = usePages(at.mount + at.name, (after) => listPage(apiPath(at, "metadata"), after));
  const empty = <Empty title="This folder is empty.">{advice}</Empty>;
  return (
    <>
      <Loading of={names} />
      {isDenied(names.error) && <OwnEntries at={at} />}
      <Entries at={at} entries={names.value} empty={empty} />
      <Pager paging={names.paging} of={at.mount + at.name} />
    </>
  );
}

// A user who may not list a folder can often use some secrets or folders below it.
function OwnEntries({ at }: { at: KvPath }) {
  const permissions = usePermissions();
  const secrets = (["read", "write"] as const).flatMap((it) => permissions.namesBelow(it, apiPath(at, "data")));
  const folders = permissions.namesBelow("list", apiPath(at, "metadata")).filter((name) => !secrets.includes(name));
  const names = new Set([...secrets, ...folders.map((name) => name.replace(/\/?$/, "/"))]);
  return (
    <>
      <p>
        You do not have permission to list this folder, but you can{" "}
        <a href={link(`secrets/${at.mount}${at.name}`, { create: "yes" })}>open a secret by its name</a>.
        {names.size > 0 && " Your policies name these paths:"}
      </p>
      <Entries at={at} entries={[...names].sort().map((key) => ({ key }))} />
    </>
  );
}

function Entries(props: { at: KvPath; entries?: { key: string; note?: string }[]; empty?: ComponentChildren }) {
  if (!props.entries?.length) return <>{props.entries && props.empty}</>;
  return (
    <ul class="tree">
      {props.entries.map(({ key, note }) => (
        <Entry key={key} at={{ ...props.at, name: props.at.name + key }} name={key} note={note} />
      ))}
    </ul>
  );
}

function Entry({ at, name, note }: { at: KvPath; name: string; note?: string }) {
  const [isOpen, setOpen] = useState(false);
  const isFolder = name.endsWith("/");
  return (
    <li>
      <div class="entry">
        {isFolder && (
          <button type="button" aria-label={`Expand ${name}`} aria-expanded={isOpen} onClick={() => setOpen(!isOpen)}>
            <Icon name="chevron" />
          </button>
        )}
        <Icon name={isFolder ? "folder" : "file"} />
        <a href={link(`secrets/${at.mount}${at.name}`)}>{name}</a>
        {note && <span class="quiet">{note}</span>}
      </div>
      {isOpen && (
        <div class="branch">
          <Tree at={at} />
        </div>
      )}
    </li>
  );
}

function Matches({ at, folders, text }: { at: KvPath; folders: string[]; text: string }) {
  const matches = usePages(text, async (position) => {
    const [index, after]: [number, string] = position ? JSON.parse(position) : [0, ""];
    const folder = folders[index] ?? "";
    const query = {
      path: at.mount + at.name + folder,
      text: withoutPrefix(text, folder),
      after,
      limit: String(PAGE_SIZE),
    };
    const { keys, key_info, next } = await read<Listing & { next: string }>("sys/kv/search", query);
    const note = (name: string) =>
      Object.entries(key_info?.[name]?.custom_metadata ?? {})
        .map((pair) => pair.join(": "))
        .join(", ");
    const items = keys.map((key) => ({ key: folder + key, note: note(key) }));
    // The server compares only the part of a name below the folder.
    if (!after && folder.toLowerCase().includes(text.toLowerCase())) items.unshift({ key: folder, note: "" });
    if (next) return { items, next: JSON.stringify([index, next]) };
    return { items, next: index + 1 < folders.length ? JSON.stringify([index + 1, ""]) : "" };
  });
  const empty = (
    <Empty title="No secret matches.">
      The search looks at the names and the custom metadata in all folders below this one, never at values.
    </Empty>
  );
  return (
    <>
      <Loading of={matches} />
      <Entries at={at} entries={matches.value} empty={empty} />
      <Pager paging={matches.paging} of="matches" />
    </>
  );
}
