// The page of a sealed node.

import { useState } from "preact/hooks";
import { bare } from "../api";
import { ActionButton, Form } from "../components/actions";
import { Field } from "../components/controls";
import { Card, PageHead } from "../components/layout";
import { Warnings } from "../components/warnings";
import { useAction } from "../hooks";

export interface SealStatus {
  type: string;
  initialized: boolean;
  sealed: boolean;
  t: number;
  n: number;
  progress: number;
  version: string;
  cluster_name?: string;
  recovery_seal?: boolean;
  unseal_error?: string;
  unseal_next_try?: string;
  diverged?: boolean;
  warnings?: string[];
}

// The node can check shares only together, and a node without data only with the help of its cluster.
function describeProgress({ progress, t }: SealStatus, counted: number): string[] {
  if (progress >= t) return ["The node has enough shares, and checks them when it reaches a quorum of its cluster."];
  return progress < counted ? ["The node has dropped the shares: one was wrong, or somebody has started over."] : [];
}

export function Unseal({ status, onChange }: { status: SealStatus; onChange: () => unknown }) {
  const [share, setShare] = useState("");
  // The number of shares after the last one of this page.
  const [counted, setCounted] = useState(0);
  const action = useAction();
  const give = async () => {
    setCounted(0);
    const next = await bare<SealStatus>("PUT", "sys/unseal", { key: share.trim() });
    setShare("");
    await onChange();
    if (!next.sealed) return "This node is unsealed.";
    if (next.progress === status.progress) throw new Error("The node has this share already.");
    setCounted(next.progress);
    return undefined;
  };
  const forget = async () => {
    await bare("PUT", "sys/unseal", { reset: true });
    setCounted(0);
    onChange();
    return "The shares entered so far were dropped.";
  };
  if (status.diverged)
    return (
      <Card>
        <PageHead
          title="This node has diverged"
          about="Its data differs from the leader's, so it cannot be unsealed."
        />
        <p class="message bad">{status.warnings?.join(" ")}</p>
      </Card>
    );
  const startOver = status.progress > 0 && <ActionButton label="Start over" action={action} task={forget} />;
  return (
    <Card>
      <PageHead
        title="This node is sealed"
        about={`It needs ${status.t} of ${status.n} unseal keys, and has ${status.progress}.`}
      />
      {status.unseal_error && (
        <p class="message bad">
          The key management service did not unseal this node: {status.unseal_error}. The next attempt is at{" "}
          {status.unseal_next_try}.
        </p>
      )}
      <Warnings texts={[...(status.warnings ?? []), ...describeProgress(status, counted)]} />
      <progress max={status.t} value={status.progress} aria-label="Shares entered" />
      <Form submit="Unseal" onSubmit={give} action={action} buttons={startOver}>
        <Field label="Unseal key" kind="password" value={share} onChange={setShare} required />
      </Form>
    </Card>
  );
}
