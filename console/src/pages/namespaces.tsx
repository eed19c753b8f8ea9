// The namespaces above and below the open one.

import { useState } from "preact/hooks";
import { call, isDenied, type Listing, list, read, withWarnings } from "../api";
import { ActionButton, Form, NameForm } from "../components/actions";
import { Button, Field } from "../components/controls";
import { Badge, Card, Empty, PageHead } from "../components/layout";
import { Loading, Messages } from "../components/messages";
import { FilteredTable } from "../components/table";
import { Secrets } from "../components/values";
import { type Action, useAction, useInputs, useLoaded } from "../hooks";
import { go, type Link, link } from "../location";
import { namespacePath, namespaces } from "../namespace";
import { usePermissions } from "../permissions";
import { useShownOnce } from "../unsaved";

const PATH = "sys/namespaces/";
const LOCK = `${PATH}api-lock/lock/`;
const UNLOCK = `${PATH}api-lock/unlock/`;

// A token that may not list all children still gets those that its policies reach.
async function listChildren(): Promise<Listing> {
  try {
    return await list(PATH);
  } catch (error) {
    if (!isDenied(error)) throw error;
    return { keys: (await read<{ keys?: string[] } | null>("sys/internal/ui/namespaces"))?.keys ?? [] };
  }
}

// Returns links to the token's namespace, and to those between it and the open one.
function ancestorLinks(): Link[] {
  const { page, token } = namespaces;
  const above = [...page.matchAll(/[^/]+\//g)].map(({ index }) => page.slice(0, index));
  const paths = page.startsWith(token) ? above.filter((path) => path.startsWith(token)) : [token];
  return paths.map((namespace) => [namespace.split("/").at(-2) ?? "root", link("namespaces/", { namespace })]);
}

export function Namespaces() {
  const children = useLoaded("children", listChildren);
  const [form, bind] = useInputs({ name: "" });
  const [action, permissions, trail] = [useAction(), usePermissions(), ancestorLinks()];
  // The keys of the locks that this page has set, by the name of their namespace.
  const [unlockKeys, setUnlockKeys] = useState<[string, string][]>([]);
  const onCopied = useShownOnce(unlockKeys.at(-1));
  const [unlocking, setUnlocking] = useState<string>();
  const unlocked = async (name: string) => {
    await children.reload();
    setUnlockKeys((all) => all.filter(([other]) => other !== name));
    setUnlocking(undefined);
  };
  const create = async () => {
    const name = form.name.trim();
    if (name.includes("/")) throw new Error("A name must not contain a slash.");
    if (children.value?.keys.includes(`${name}/`)) throw new Error("This namespace exists already.");
    const answer = await call("POST", `${PATH}${name}`, {});
    await children.reload();
    bind("name").onChange("");
    return withWarnings("The namespace was created.", answer);
  };
  const row = (key: string) => {
    const [name, namespace] = [key.slice(0, -1), `${namespaces.page}${key}`];
    const remove = async () => {
      await call("DELETE", `${PATH}${name}`);
      await children.reload();
      return "The namespace was deleted.";
    };
    const question = `Delete ${namespace} with all its secrets? Its tokens and credentials stop working.`;
    const lock = async () => {
      const { data } = await call<{ unlock_key: string }>("POST", `${LOCK}${name}`, {});
      setUnlockKeys((all) => [...all.filter(([other]) => other !== name), [name, data.unlock_key]]);
      await children.reload();
      return "The namespace was locked.";
    };
    // Without the permission to list, the state is unknown.
    const isLocked = children.value?.key_info?.[key]?.locked;
    return [
      <span key="name">
        <a href={link("secrets/", { namespace })}>{key}</a> {isLocked === true && <Badge tone="bad">locked</Badge>}
      </span>,
      <div key="actions" class="row">
        {isLocked !== true && permissions.allows("update", `${LOCK}${name}`) && (
          <ActionButton
            label="Lock"
            question={`Lock ${namespace}? All requests to it and to the namespaces below it fail.`}
            action={action}
            task={lock}
          />
        )}
        {isLocked !== false && permissions.allows("update", `${UNLOCK}${name}`) && (
          <Button label="Unlock" of={key} onClick={() => setUnlocking(name)} />
        )}
        {!name.includes("/") && permissions.allows("delete", `${PATH}${name}`) && (
          <ActionButton label="Delete" question={question} name={name} action={action} task={remove} />
        )}
      </div>,
    ];
  };
  return (
    <>
      <PageHead
        title={`Namespaces in ${namespaces.page || "root"}`}
        about="Each namespace has its own secrets, logins and policies. A token works in its namespace and below it."
        trail={trail.length ? trail : undefined}
      />
      <Card>
        <Messages {...action} />
        <Loading of={children} />
        <FilteredTable
          label="Namespaces"
          head={["Namespace", "Actions"]}
          items={children.value?.keys.toSorted() ?? []}
          text={(key) => key}
          row={row}
          empty={children.value && <Empty title="There are no namespaces here." />}
        />
      </Card>
      {unlockKeys.length > 0 && (
        <Card title="Unlock keys" about="Store each key now: the server does not show it again.">
          <Secrets secrets={unlockKeys} onCopied={onCopied} />
        </Card>
      )}
      {unlocking && <Unlock key={unlocking} name={unlocking} outcome={action} onDone={() => unlocked(unlocking)} />}
      {permissions.allowsSome("write", `${PATH}{name}`) && (
        <Card title="New namespace">
          <Form submit="Create" onSubmit={create}>
            <Field label="Name" {...bind("name")} required />
          </Form>
        </Card>
      )}
      <NameForm
        label="Open a namespace by its path"
        hint="The whole path, such as shop/test."
        onName={(path) => go("secrets/", { namespace: namespacePath(path) })}
      />
    </>
  );
}

// The form goes away after its success, so `outcome` shows the message.
function Unlock({ name, outcome, onDone }: { name: string; outcome: Action; onDone: () => Promise<void> }) {
  const [form, bind] = useInputs({ unlock_key: "" });
  const unlock = async () => {
    const answer = await call("POST", `${UNLOCK}${name}`, { unlock_key: form.unlock_key.trim() });
    await onDone();
    outcome.run(async () => withWarnings("The namespace was unlocked.", answer));
  };
  return (
    <Card title={`Unlock ${name}/`}>
      <Form submit="Unlock" onSubmit={unlock}>
        <Field
          label="Unlock key"
          kind="password"
          hint="A token from above with sudo needs no key."
          {...bind("unlock_key")}
        />
      </Form>
    </Card>
  );
}
