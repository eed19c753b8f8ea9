// The server's warnings about a request.

import { useEffect, useState } from "preact/hooks";
import type { Answer } from "../api";

type Texts = Answer["warnings"];

export function Warnings({ texts }: { texts: Texts }) {
  return (
    <>
      {texts?.map((text) => (
        <p key={text} class="message warning" role="status">
          {text}
        </p>
      ))}
    </>
  );
}

let showOnNextPage: ((texts: Texts) => void) | undefined;

// Runs what follows a successful request. If that opens another page, the warnings appear there.
export async function keepWarnings(answer: Answer, followUp: () => unknown): Promise<void> {
  const before = location.hash;
  await followUp();
  if (location.hash !== before) showOnNextPage?.(answer.warnings);
}

// Shows the warnings from `keepWarnings`, until the user leaves the page.
export function KeptWarnings() {
  const [kept, setKept] = useState<{ hash: string; texts: Texts }>();
  useEffect(() => {
    const dropIfLeft = () => setKept((it) => (it?.hash === location.hash ? it : undefined));
    showOnNextPage = (texts) => setKept({ hash: location.hash, texts });
    addEventListener("hashchange", dropIfLeft);
    return () => removeEventListener("hashchange", dropIfLeft);
  }, []);
  return <Warnings texts={kept?.texts} />;
}
