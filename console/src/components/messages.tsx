// Successes, errors, and the sign that something is loading.

import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { ApiError, isDenied, isSignedIn } from "../api";
import { time } from "../format";
import { type Action, type Loaded, useAction } from "../hooks";
import { link } from "../location";
import { Button } from "./controls";
import { Denial } from "./denial";

export function Messages({ done, error, run }: Partial<Action>) {
  const region = useRef<HTMLDivElement>(null);
  // The result of an action may be below a long form. The error of a repeated load must not move the page.
  useLayoutEffect(() => {
    if (run && (done || error)) region.current?.scrollIntoView({ block: "nearest" });
  }, [done, error]);
  const [explained, setExplained] = useState<string>();
  const request = isDenied(error) && isSignedIn() ? error.request : undefined;
  const key = JSON.stringify(request);
  return (
    <div aria-live="polite" class="messages" ref={region}>
      {error && (
        <div class="message bad">
          <p>{error.message}</p>
          {request && key !== explained && <Button label="Why was this denied?" onClick={() => setExplained(key)} />}
          {request && key === explained && <Denial request={request} />}
          {error instanceof ApiError && error.askForApproval && <AskForApproval ask={error.askForApproval} />}
        </div>
      )}
      {done && <p class="message good">{done}</p>}
    </div>
  );
}

function AskForApproval({ ask }: { ask: () => Promise<void> }) {
  const action = useAction();
  const [asked, setAsked] = useState<unknown>();
  if (asked === ask)
    return (
      <p>
        The request waits. Run it from <a href={link("approvals/")}>Approvals</a> when it is approved.
      </p>
    );
  return (
    <>
      <Button label="Ask for approval" onClick={() => action.run(() => ask().then(() => setAsked(() => ask)))} />
      {action.error && <p>{action.error.message}</p>}
    </>
  );
}

// Shows that something is still loading, or why it cannot be loaded.
export function Loading({ of }: { of: Loaded<unknown> }) {
  if (of.error)
    return (
      <>
        <Messages error={of.error} />
        {of.time && <p class="message warning">What you see is not current. It is from {time(of.time)}.</p>}
      </>
    );
  return of.value === undefined ? (
    <p class="quiet" role="status">
      Loading…
    </p>
  ) : null;
}
