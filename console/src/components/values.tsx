// Values with their names, hidden values, and the button that copies one.

import type { ComponentChildren } from "preact";
import { useEffect, useState } from "preact/hooks";
import { Button } from "./controls";

export type Fact = [string, ComponentChildren];

export function Facts({ facts }: { facts: Fact[] }) {
  return (
    <dl class="facts">
      {facts.map(([name, value]) => (
        <div key={name}>
          <dt>{name}</dt>
          <dd>{value}</dd>
        </div>
      ))}
    </dl>
  );
}

async function copy(text: string): Promise<void> {
  if (navigator.clipboard) return navigator.clipboard.writeText(text);
  // A page without TLS has only the older interface.
  const fill = (event: ClipboardEvent) => {
    event.clipboardData?.setData("text/plain", text);
    event.preventDefault();
  };
  document.addEventListener("copy", fill);
  const isCopied = document.execCommand("copy");
  document.removeEventListener("copy", fill);
  if (!isCopied) throw new Error("The browser refused to copy.");
}

export function CopyButton({ text, name, onCopied }: { text: string; name: string; onCopied?: () => void }) {
  const [result, setResult] = useState("");
  useEffect(() => {
    const timer = result ? setTimeout(() => setResult(""), 3000) : undefined;
    return () => clearTimeout(timer);
  }, [result]);
  const run = () =>
    copy(text).then(
      () => {
        setResult("Copied");
        onCopied?.();
      },
      () => setResult("Not copied"),
    );
  return <Button label={result || "Copy"} of={name} kind="small" aria-live="polite" onClick={run} />;
}

// With `onToggle`, the value is a secret, and is visible only while `isShown` is true.
export function Value(props: {
  name: string;
  text: string;
  isShown?: boolean;
  onToggle?: () => void;
  onCopied?: () => void;
  // Appears in place of the text.
  picture?: ComponentChildren;
  children?: ComponentChildren;
}) {
  const verb = props.isShown ? "Hide" : "Show";
  // A long text scrolls, so the keyboard must reach it.
  const tabIndex = props.text.length > 200 || props.text.includes("\n") ? 0 : undefined;
  return (
    <div class="value">
      {props.onToggle && !props.isShown ? (
        <span role="img" aria-label="hidden" class="masked">
          ••••••••••••
        </span>
      ) : (
        (props.picture ?? (
          <pre tabIndex={tabIndex} onCopy={props.onCopied}>
            {props.text}
          </pre>
        ))
      )}
      <div class="row">
        {props.isShown && /^[^\S\n]|[^\S\n]$/.test(props.text) && <small>Begins or ends with a space.</small>}
        {props.onToggle && <Button label={verb} of={props.name} kind="small" onClick={props.onToggle} />}
        <CopyButton text={props.text} name={props.name} onCopied={props.onCopied} />
        {props.children}
      </div>
    </div>
  );
}

// Returns the properties of `Value` for each name, so that only one secret is visible at a time.
export function useOneShown(): (name: string) => { isShown: boolean; onToggle: () => void } {
  const [shown, setShown] = useState<string>();
  return (name) => ({ isShown: shown === name, onToggle: () => setShown(shown === name ? undefined : name) });
}

// Named secrets, of which one is visible at a time.
export function Secrets({ secrets, onCopied }: { secrets: [string, string][]; onCopied?: () => void }) {
  const toggle = useOneShown();
  const facts = secrets.map(
    ([name, text]): Fact => [name, <Value key={name} name={name} text={text} onCopied={onCopied} {...toggle(name)} />],
  );
  return <Facts facts={facts} />;
}
