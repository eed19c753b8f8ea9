// The nodes of the cluster, its load, and its seals.

import { useRef } from "preact/hooks";
import { bare, call, read, send } from "../api";
import { ActionButton } from "../components/actions";
import { Chart } from "../components/chart";
import { Badge, Card, PageHead } from "../components/layout";
import { Loading, Messages } from "../components/messages";
import { nameCell, Table } from "../components/table";
import { type Fact, Facts } from "../components/values";
import { Warnings } from "../components/warnings";
import { duration } from "../format";
import { type Loaded, useAction, useLoaded } from "../hooks";
import { usePermissions } from "../permissions";
import type { SealStatus } from "./unseal";

interface Server {
  node_id: string;
  address: string;
  leader: boolean;
  voter: boolean;
  sealed?: boolean;
}

interface Autopilot {
  failure_tolerance: number;
  servers: Record<string, MemberState>;
}

interface MemberState {
  healthy: boolean;
  reason?: string;
  last_index: number;
  last_contact: string;
  compared_index?: number;
}

interface Leader {
  ha_enabled: boolean;
  leader_address?: string;
}

type Seal = { name: string; type: string; healthy: boolean; disabled: boolean; unhealthy_since?: string };

// Milliseconds between two requests, and number of values in a chart.
const INTERVAL = 2000;
const CHART_VALUES = 60;

interface Counts {
  at: number;
  requests: number;
  commits: number;
  commitTime: number;
}

interface Point {
  requests: number;
  commit?: number;
}

// Returns this node's counters since its start.
async function counts(): Promise<Counts> {
  const response = await send("GET", "sys/metrics", { query: { format: "prometheus" } });
  const lines = (await response.text()).split("\n");
  const value = (name: string) => Number(lines.find((line) => line.startsWith(`${name} `))?.slice(name.length) ?? 0);
  return {
    at: performance.now(),
    requests: value("vault_core_handle_request_count"),
    commits: value("vault_raft_commitTime_count"),
    commitTime: value("vault_raft_commitTime_sum"),
  };
}

function useFigures(): Loaded<Point[]> {
  const history = useRef<{ last?: Counts; points: Point[] }>({ points: [] }).current;
  const measure = async () => {
    const [last, now] = [history.last, await counts()];
    history.last = now;
    // The counters begin again when the node restarts.
    if (!last || now.requests < last.requests) return history.points;
    const commits = now.commits - last.commits;
    const requests = ((now.requests - last.requests) * 1000) / (now.at - last.at);
    const commit = commits > 0 ? (now.commitTime - last.commitTime) / commits : undefined;
    history.points = [...history.points, { requests, commit }].slice(-CHART_VALUES);
    return history.points;
  };
  return useLoaded("figures", measure, INTERVAL);
}

function Charts() {
  const { value: points = [], error } = useFigures();
  const axis = { slots: CHART_VALUES, span: duration((CHART_VALUES * INTERVAL) / 1000) };
  return (
    <>
      <div class="columns">
        <Chart label="Requests at this node" unit="/s" values={points.map((point) => point.requests)} {...axis} />
        <Chart label="Commit latency" unit="ms" values={points.map((point) => point.commit)} {...axis} />
      </div>
      <Messages error={error} />
    </>
  );
}

// Shortens a duration such as `1.204s` to whole units. An active node of an older release also reports microseconds.
function roughly(duration: string): string {
  return /µs$|^0s$/.test(duration) ? "less than 1ms" : duration.replace(/\.\d+/, "");
}

export function Cluster({ status, onChange }: { status: SealStatus; onChange: () => void }) {
  const permissions = usePermissions();
  const hasMetrics = permissions.allows("read", "sys/metrics");
  const leader = useLoaded("leader", () => bare<Leader>("GET", "sys/leader"), INTERVAL);
  const nodes = useLoaded(
    "nodes",
    () => call<{ config: { servers: Server[] } }>("GET", "sys/storage/raft/configuration"),
    INTERVAL,
  );
  const state = useLoaded("autopilot", () => call<Autopilot>("GET", "sys/storage/raft/autopilot/state"), INTERVAL);
  const warnings = [...new Set([nodes, state].flatMap((it) => (!it.error && it.value?.warnings) || []))];
  const hasNoQuorum = warnings.some((text) => text.includes("quorum"));
  // Old figures would show a dead node as healthy.
  const autopilot = state.error || nodes.error ? undefined : state.value?.data;
  const audit = useLoaded("audit", () => read<Record<string, { type: string }>>("sys/audit"), 10 * INTERVAL).value;
  const seals = useLoaded(
    "seals",
    () => bare<{ backends: Seal[] }>("GET", "sys/seal-backend-status"),
    10 * INTERVAL,
  ).value;
  const newest = Math.max(...Object.values(autopilot?.servers ?? {}).map((server) => server.last_index));
  const health = (node: Server) => {
    const server = autopilot?.servers[node.node_id];
    // Unsealing does not help a node with failed storage or diverged data.
    const hasFailed = server?.reason !== undefined && server.reason !== "it is sealed";
    if (node.sealed)
      return (
        <>
          <Badge tone="bad">sealed</Badge> {hasFailed ? server?.reason : "serves no requests until it is unsealed"}
        </>
      );
    if (!server) return (state.error || nodes.error) && <Badge>unknown</Badge>;
    // A new leader does not know the log of a node that has not answered it.
    const behind = server.last_index ? `${newest - server.last_index} entries behind` : "its distance is unknown";
    const isGood = server.healthy && !hasNoQuorum;
    const word = server.healthy
      ? isGood
        ? "healthy"
        : "without a quorum"
      : `not healthy${server.reason ? ` (${server.reason})` : ""}`;
    return (
      <>
        <Badge tone={isGood ? "good" : "bad"}>{word}</Badge> {behind}, last contact {roughly(server.last_contact)} ago
      </>
    );
  };
  const comparison = (node: Server) => {
    const index = autopilot?.servers[node.node_id]?.compared_index;
    if (node.leader || !autopilot) return "";
    return index ? `equal to the leader's at entry ${index}` : "not compared yet";
  };
  const devices = Object.entries(audit ?? {}).map(([path, device]) => `${path} (${device.type})`);
  const action = useAction();
  const seal = async () => {
    await call("PUT", "sys/seal");
    onChange();
  };
  const stepDown = async () => {
    await call("PUT", "sys/step-down");
    return "Another node is active now.";
  };
  const sealState = ({ name, type, disabled, healthy, unhealthy_since }: Seal): Fact => [
    `Seal ${name}`,
    `${type}, ${disabled ? "disabled" : healthy ? "works" : `has failed since ${unhealthy_since}`}`,
  ];
  const active = leader.value?.ha_enabled === false ? "this node" : leader.value?.leader_address;
  const shares = status.recovery_seal ? "recovery keys are needed for emergencies" : "shares are needed to unseal";
  return (
    <>
      <PageHead title="Cluster" badge={status.cluster_name}>
        {permissions.allows("update", "sys/step-down", { sudo: true }) && (
          <ActionButton
            label="Step down"
            question="Make another node the active one? Requests wait for a moment."
            action={action}
            task={stepDown}
          />
        )}
        {permissions.allows("update", "sys/seal", { sudo: true }) && (
          <ActionButton
            label="Seal the cluster"
            question="Seal all nodes? The cluster serves nothing until it is unsealed with enough shares."
            action={action}
            task={seal}
          />
        )}
      </PageHead>
      <Messages error={hasNoQuorum ? new Error(warnings.join(" ")) : undefined} />
      {!hasNoQuorum && <Warnings texts={warnings} />}
      <Messages {...action} />
      <Card title="Nodes">
        <Loading of={nodes} />
        <Table
          label="Nodes"
          head={["Node", "Cluster address", "Role", "Health", "Data"]}
          rows={(nodes.value?.data.config.servers ?? []).map((node) => [
            nameCell(node.node_id),
            nameCell(node.address),
            node.leader ? <strong key="role">leader</strong> : nameCell(node.voter ? "voter" : "non-voter"),
            health(node),
            comparison(node),
          ])}
        />
      </Card>
      {hasMetrics && <Charts />}
      <Card title="State">
        <Facts
          facts={[
            ["Active node", leader.error ? "unknown" : active || "none at the moment"],
            ["Failure tolerance", autopilot?.failure_tolerance ?? "unknown"],
            ["Seal", `${status.type}, unsealed; ${status.t} of ${status.n} ${shares}`],
            ...(seals?.backends.map(sealState) ?? []),
            ["Audit devices", audit ? devices.join(", ") || "none: requests are not recorded" : "unknown"],
            ["Version", status.version],
          ]}
        />
      </Card>
    </>
  );
}
