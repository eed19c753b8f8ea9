// The page of a sealed node.

import { useState } from "preact/hooks";
import { bare } from "../api";
import { ActionButton, Form } from "../components/actions";
import { Field } from "../components/controls";
import { Card, PageHead } from "../components/layout";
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

export function Unseal({ status, onChange }: { status: SealStatus; onChange: () => void }) {
  const [share, setShare] = useState("");
  const action = useAction();
  const give = async () => {
    const next = await bare<SealStatus>("PUT", "sys/unseal", { key: share.trim() });
    setShare("");
    onChange();
    return next.sealed ? "The server accepted the share." : "This node is unsealed.";
  };
  const forget = async () => {
    await bare("PUT", "sys/unseal", { reset: true });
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
      <progress max={status.t} value={status.progress} aria-label="Shares entered" />
      <Form submit="Unseal" onSubmit={give} action={action} buttons={startOver}>
        <Field label="Unseal key" kind="password" value={share} onChange={setShare} required />
      </Form>
    </Card>
  );
}
