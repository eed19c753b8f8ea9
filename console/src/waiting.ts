// The wrapping tokens of this tab's requests that wait for approval. The server sends each only once.

const tokens = new Map<string, string>();

const warn = (event: Event) => event.preventDefault();

export const waitingToken = (accessor: string) => tokens.get(accessor);

export function keepToken(accessor: string, token: string): void {
  tokens.set(accessor, token);
  addEventListener("beforeunload", warn);
}

// Without an accessor, it forgets all.
export function forgetToken(accessor?: string): void {
  if (accessor) tokens.delete(accessor);
  else tokens.clear();
  if (tokens.size === 0) removeEventListener("beforeunload", warn);
}
