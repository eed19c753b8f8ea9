// Input that is not saved yet, results that the server sends only once, and the question before they are discarded.

import { useLayoutEffect, useState } from "preact/hooks";
import { confirm } from "./components/confirm";

// A draft with a `page` stays in memory on all tabs of that page.
const drafts = new Set<{ page?: string; isResult: boolean }>();

export function useUnsaved(isUnsaved: boolean, page?: string, isResult = false): void {
  useLayoutEffect(() => {
    if (!isUnsaved) return undefined;
    const draft = { page, isResult };
    const warn = (event: Event) => event.preventDefault();
    drafts.add(draft);
    addEventListener("beforeunload", warn);
    return () => {
      drafts.delete(draft);
      removeEventListener("beforeunload", warn);
    };
  }, [isUnsaved, page]);
}

// Returns whether opening `destination` discards input. Without a destination, all input counts.
export function wouldDiscard(destination?: string): boolean {
  return [...drafts].some(({ page }) => page === undefined || page !== destination);
}

export function confirmDiscard(): Promise<boolean> {
  if (hasResult()) return confirmNewResult();
  return confirm("Discard", "You have unsaved changes. Discard them?", { cancel: "Keep editing" });
}

// Guards a result until the returned function says that the user has copied it.
export function useShownOnce(result: unknown): () => void {
  const [kept, setKept] = useState<unknown>();
  useUnsaved(Boolean(result) && result !== kept, undefined, true);
  return () => setKept(result);
}

const hasResult = () => [...drafts].some(({ isResult }) => isResult);

// Returns whether a request may replace the result on the page.
export async function confirmNewResult(): Promise<boolean> {
  const question = "The server shows this result only once, and you have not copied it. Discard it?";
  return !hasResult() || confirm("Discard", question, { cancel: "Keep it" });
}
