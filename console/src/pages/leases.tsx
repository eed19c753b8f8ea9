// Leases, in folders by the path that created them.

import { useState } from "preact/hooks";
import { call, isDenied, list, withWarnings } from "../api";
import { ActionButton, NameForm } from "../components/actions";
import { Card, Empty, NameLink, PageHead } from "../components/layout";
import { Loading, Messages } from "../components/messages";
import { FilteredTable } from "../components/table";
import { Facts } from "../components/values";
import { time, timeLeft } from "../format";
import { useAction, useLoaded } from "../hooks";
import { folderLinks, go, type Link, type Location, link } from "../location";
import { readMounts } from "../mounts";
import { usePermissions } from "../permissions";

const ABOUT =
  "Each credential that the server creates has a lease. When the lease expires, the server revokes the credential.";

export function Leases({ at: { path } }: { at: Location }) {
  const trail: Link[] = [["Leases", link("leases/")], ...folderLinks("leases/", path)];
  return (
    <>
      {path ? (
        <PageHead title={path.match(/[^/]+\/?$/)?.[0] ?? path} trail={trail} />
      ) : (
        <PageHead title="Leases" about={ABOUT} />
      )}
      {path && !path.endsWith("/") ? <Lease key={path} id={path} /> : <LeaseFolder key={path} path={path} />}
    </>
  );
}

// The rule of the policy `default` for `sys/leases/lookup` wins over an administrator's wildcard, but only for the top
// folder. The mounts then stand in for its names.
async function listLeases(path: string): Promise<string[]> {
  try {
    return (await list(`sys/leases/lookup/${path}`)).keys;
  } catch (error) {
    if (path || !isDenied(error)) throw error;
    const mounts = (await readMounts("secret")).filter(({ type }) => !/^(system|identity|cubbyhole|kv)$/.test(type));
    return ["auth/", ...mounts.map((mount) => mount.path)];
  }
}

function LeaseFolder({ path }: { path: string }) {
  const names = useLoaded(path, () => listLeases(path));
  const action = useAction();
  const revocation = `sys/leases/revoke-prefix/${path.slice(0, -1)}`;
  const canRevoke = usePermissions().allows("update", revocation, { sudo: true });
  const revokeAll = async () => {
    await call("POST", revocation, { sync: true });
    await names.reload();
    return "The leases were revoked.";
  };
  const question = `Revoke all leases below ${path}? Their credentials stop working.`;
  const empty = <Empty title="There are no leases here.">Logins and credentials appear here until they expire.</Empty>;
  return (
    <>
      <Card>
        <Messages {...action} />
        <Loading of={names} />
        <FilteredTable
          label="Leases"
          head={["Folder or lease"]}
          items={names.value ?? []}
          text={(name) => name}
          row={(name) => [<NameLink key="name" base={`leases/${path}`} name={name} />]}
          empty={names.value && empty}
          buttons={
            path &&
            canRevoke && <ActionButton label="Revoke all" question={question} action={action} task={revokeAll} />
          }
        />
      </Card>
      <NameForm label="Open a lease by its ID" onName={(id) => go(`leases/${id}`)} />
    </>
  );
}

function Lease({ id }: { id: string }) {
  type Found = { issue_time: string; expire_time: string | null; renewable: boolean };
  const lease = useLoaded(id, async () => (await call<Found>("POST", "sys/leases/lookup", { lease_id: id })).data);
  const [isRevoked, setRevoked] = useState(false);
  const action = useAction();
  const permissions = usePermissions();
  // A policy can limit a user to some leases, with their IDs in the path.
  const choosePath = (base: string) => (permissions.allows("update", base) ? base : `${base}/${id}`);
  const [renewPath, revokePath] = [choosePath("sys/leases/renew"), choosePath("sys/leases/revoke")];
  const renew = async () => {
    const answer = await call("POST", renewPath, { lease_id: id });
    await lease.reload();
    return withWarnings("The lease was renewed.", answer);
  };
  const revoke = async () => {
    await call("POST", revokePath, { lease_id: id, sync: true });
    setRevoked(true);
    return "The lease was revoked.";
  };
  const question = `Revoke ${id}? Its credential stops working.`;
  return (
    <Card>
      <Loading of={lease} />
      {lease.value && !isRevoked && (
        <>
          <Facts
            facts={[
              ["Issued", time(lease.value.issue_time)],
              ["Expires", timeLeft(lease.value.expire_time)],
            ]}
          />
          <div class="row">
            {lease.value.renewable && !id.startsWith("auth/") && permissions.allows("update", renewPath) && (
              <ActionButton label="Renew" action={action} task={renew} />
            )}
            {permissions.allows("update", revokePath) && (
              <ActionButton label="Revoke" question={question} action={action} task={revoke} />
            )}
          </div>
        </>
      )}
      <Messages {...action} />
    </Card>
  );
}
