// A list of a mount, such as its roles, and the page of one item.

import { useState } from "preact/hooks";
import { type Answer, ApiError, call, type Data } from "../api";
import { ActionButton } from "../components/actions";
import { certificateStatus, isRevoked } from "../components/certificate";
import { LinkButton, SearchField } from "../components/controls";
import { Badge, Card, Empty, NotPermitted } from "../components/layout";
import { Loading, Messages } from "../components/messages";
import { Pager, Table } from "../components/table";
import { label, time } from "../format";
import { useAction, useLoaded, useSearch } from "../hooks";
import { go, link, type Query } from "../location";
import { type Listed, usePages } from "../paging";
import { usePermissions } from "../permissions";
import { type Certificate, parseCertificate } from "../x509";
import { AnswerView, DataFacts, plainText } from "./answer";
import { type Description, fillPath, findOperation, type Operation } from "./description";
import { itemReader, listsCertificates, listWithDetails } from "./details";
import { ActionCard, OperationForm, SettingsForm } from "./form";
import { displayName } from "./names";
import { isPermitted } from "./permitted";

interface Props {
  description: Description;
  listing: Operation;
  // The address of the mount's page.
  page: string;
  query: Query;
}

export function Collection(props: Props) {
  const { description, listing, page, query } = props;
  // The answer to a creation can have a secret that the server returns only once.
  const [created, setCreated] = useState<{ item?: string; answer: Answer }>();
  const write = findOperation(description, "POST", listing.itemPath);
  if (query.item) {
    return (
      <>
        {created?.item === query.item && !query.action && (
          <AnswerView answer={created.answer} fields={write?.answer ?? []} />
        )}
        <Item key={query.item} {...props} name={query.item} />
      </>
    );
  }
  if (!query.create || !write) return <Items {...props} />;
  const open = (answer: Answer, values: Record<string, string>) => {
    const item = values[nameParameter(listing)];
    const hasSecret = write.answer.some(({ name, isSecret }) => isSecret && answer.data?.[name]);
    setCreated({ item, answer: hasSecret ? { ...answer, warnings: null } : { data: null } });
    go(page, { tab: query.tab, item });
  };
  const singular = lowerFirst(listing.title ?? "")
    .replace(/ies$/, "y")
    .replace(/s$/, "");
  return (
    <Card title={write.title ?? `New ${singular}`} about={write.about}>
      <OperationForm operation={write} submit="Create" isNew onDone={open} back={link(page, { tab: query.tab })} />
    </Card>
  );
}

function nameParameter(listing: Operation): string {
  return listing.itemPath?.match(/\{(\w+)\}[^{]*$/)?.[1] ?? "";
}

// The details of a list that tell its items apart.
const COLUMNS = ["is_default", "aliases", "entity", "group", "mount_path", "mount_type"];

function Items({ description, listing, page, query }: Props) {
  const [text, search] = useSearch();
  const permissions = usePermissions();
  const canList = isPermitted(permissions, listing);
  const canCreate =
    listing.canCreate && isPermitted(permissions, findOperation(description, "POST", listing.itemPath), {}, "create");
  const items = usePages<Listed>(`${canList} ${text}`, async (after) => {
    if (canList) return listWithDetails(listing, after, text);
    const names = permissions.names("read", listing.itemPath ?? "", nameParameter(listing));
    return { items: names.filter((key) => key.includes(text)).map((key) => ({ key })), next: "" };
  });
  const hasCertificates = canList && listsCertificates(listing);
  const columns = COLUMNS.filter((name) => items.value?.some(({ info }) => info?.[name] !== undefined));
  const title = listing.title ?? "";
  const plural = lowerFirst(title);
  const rows = items.value?.map(({ key, info }) => [
    <a key={key} href={link(page, { tab: query.tab, item: key })}>
      {displayName(key, info)}
    </a>,
    ...(hasCertificates ? certificateCells(info) : []),
    ...columns.map((name) => plainText(name, info?.[name]) ?? String(info?.[name] ?? "")),
  ]);
  const head = [
    nameParameter(listing) === "serial" ? "Serial number" : "Name",
    ...(hasCertificates ? ["Subject", "Expires", "Status"] : []),
    ...columns.map(label),
  ];
  const advice = listing.canCreate
    ? canCreate && "Choose Create to add the first one."
    : "An action of the overview creates them.";
  const none = <Empty title={`There are no ${plural} yet.`}>{advice}</Empty>;
  const empty = text ? <Empty title="Nothing matches the filter." /> : none;
  return (
    <Card>
      <div class="row spread">
        <SearchField label="Filter" {...search} />
        {canCreate && <LinkButton label="Create" href={link(page, { tab: query.tab, create: "yes" })} />}
      </div>
      <Loading of={items} />
      {rows && <Table label={title} head={head} rows={rows} empty={canList && empty} />}
      {!canList && <NotPermitted action={`list all ${plural}`} />}
      <Pager paging={items.paging} of={title} />
    </Card>
  );
}

// An acronym keeps its capitals.
function lowerFirst(title: string): string {
  return title.replace(/^[A-Z](?=[a-z])/, (letter) => letter.toLowerCase());
}

function certificateCells(info: Data = {}) {
  const certificate = info.certificate as Certificate | undefined;
  return [
    certificate?.subject ?? String(info.common_name ?? ""),
    time(certificate?.notAfter ?? String(info.not_after ?? "")),
    (certificate && certificateStatus(certificate, info)) ?? <Badge>unknown</Badge>,
  ];
}

function Item({ description, listing, page, query, name }: Props & { name: string }) {
  const [show, write, remove] = ["GET", "POST", "DELETE"].map((it) => findOperation(description, it, listing.itemPath));
  const fixed = { [nameParameter(listing)]: name };
  const path = fillPath(listing.itemPath ?? "", fixed);
  const item = useLoaded(path, async (): Promise<Data> => (show ? (await itemReader(listing))(path) : {}));
  const removal = useAction();
  const permissions = usePermissions();
  const subject = listsCertificates(listing) && parseCertificate(item.value?.certificate)?.subject;
  const title = displayName(subject || name, item.value);
  const here = (action?: string) => link(page, { tab: query.tab, item: name, action });
  // A write with a title only creates, such as "Create a key".
  const edit = write?.title ? undefined : write;
  const isAbsent = item.error instanceof ApiError && item.error.status === 404;
  if (isAbsent && !query.action) return <Empty title={`${name} does not exist.`} />;
  if (edit && query.action === "edit") {
    return (
      <Card title={`Edit ${title}`} about={edit.about}>
        <SettingsForm operation={edit} fixed={fixed} onDone={item.reload} back={here()} />
      </Card>
    );
  }
  // An action belongs here if one of its main fields names such an item.
  const isThisKind = (list?: string) => findOperation(description, "LIST", list)?.itemPath === listing.itemPath;
  const namingField = (operation: Operation) =>
    operation.fields.find((field) => field.isMain && field.type === "text" && isThisKind(field.namesFrom))?.name;
  const actions = description.operations.filter(
    (it) => it.title && it.method !== "LIST" && it.path !== listing.itemPath && namingField(it),
  );
  const action = actions.find(({ id }) => id === query.action);
  const offered = actions.filter(
    (it) =>
      isPermitted(permissions, it, { [namingField(it) ?? ""]: name }) &&
      !(it.id === "POST revoke" && isRevoked(item.value)) &&
      !(/^POST sign\//.test(it.id) && item.value?.supports_signing === false) &&
      !(/^POST (encrypt|decrypt|rewrap|datakey)\//.test(it.id) && item.value?.supports_encryption === false),
  );
  const deleteItem = async () => {
    await call("DELETE", path);
    go(page, { tab: query.tab });
  };
  // The fields of a write know which are the main ones, and those of the read which are secret.
  const fields = [
    ...(write?.fields ?? []),
    ...(show?.answer ?? []).filter((field) => field.isSecret || !write?.fields.some((it) => it.name === field.name)),
  ];
  const buttons = (
    <>
      {isPermitted(permissions, edit, fixed, "update") && <LinkButton label="Edit" kind="" href={here("edit")} />}
      {item.value?.deletion_allowed === false && <small>Its settings forbid its deletion.</small>}
      {remove && item.value?.deletion_allowed !== false && isPermitted(permissions, remove, fixed) && (
        <ActionButton
          label="Delete"
          question={`${path}: ${remove.warning}`}
          name={remove.isDestructive ? displayName(name, item.value) : undefined}
          action={removal}
          task={deleteItem}
        />
      )}
    </>
  );
  const { connection_details, ...data } = item.value ?? {};
  const named = action && { [namingField(action) ?? ""]: name };
  return (
    <>
      <Card title={title} path={path} buttons={buttons}>
        <Messages {...removal} />
        {offered.length > 0 && (
          <nav aria-label="Actions" class="row">
            {offered.map((it) => (
              <LinkButton key={it.id} label={it.title ?? ""} kind="" href={here(it.id)} isCurrent={it === action} />
            ))}
          </nav>
        )}
        {!action && <Loading of={item} />}
        {!action && item.value && <DataFacts data={{ ...(connection_details as Data), ...data }} fields={fields} />}
      </Card>
      {action && (
        <ActionCard description={description} operation={action} fixed={named} onDone={item.reload} back={here()} />
      )}
    </>
  );
}
