// The server's HTTP API. Only this file has the token.

import { isAboutOwnToken, namespacePath, namespaces, policyPrefix } from "./namespace";
import { forgetToken, keepToken } from "./waiting";

let token = "";

// Key of the token in the tab's `sessionStorage`. It is there only if the user has asked for that.
const STORED_TOKEN = "holdfast-token";

// Whether the token may read its own record. Without this, the page cannot find out whether the token has ended.
let readsItself = false;

// The namespace and the entity of the token, or else its name and its policies, as one text. It is empty if they are unknown.
let owner = "";

// Has the event `ended` when the token has expired or was revoked, and `renewed` when the user has signed in again.
export const session = new EventTarget();

export class ApiError extends Error {
  constructor(
    readonly status: number,
    readonly errors: string[],
    readonly request: { operation: string; path: string },
    // An error can have data: the answer for a deleted version names the version.
    readonly data?: unknown,
    // For a request that needs approval: sends it again, so that it waits.
    readonly askForApproval?: () => Promise<void>,
  ) {
    const message = errors.map(plain).join("; ") || `the server answered with status ${status}`;
    super(askForApproval ? "This needs approval, and was not done." : message);
  }
}

// Removes the frame of an error list: `1 error occurred:\n\t* permission denied\n\n`.
function plain(error: string): string {
  return error
    .replace(/^\d+ errors? occurred:/, "")
    .split("\n")
    .map((line) => line.trim().replace(/^\* /, ""))
    .filter(Boolean)
    .join("; ");
}

export interface Auth {
  client_token: string;
  mfa_requirement?: {
    mfa_request_id: string;
    mfa_constraints: Record<string, { any: { id: string; name?: string; type: string }[] }>;
  };
}

export type Data = Record<string, unknown>;

export interface Answer<T = Data | null | undefined> {
  data: T;
  auth?: Auth | null;
  wrap_info?: Data | null;
  lease_id?: string;
  lease_duration?: number;
  warnings?: string[] | null;
}

// Signs in with a token, and returns whether it has the owner of the last one. A token that the user has entered must be
// able to read its own record, as a check for typing errors. `namespace` is that of the login.
export async function signIn(given: string, isTyped: boolean, isKept: boolean, namespace: string): Promise<boolean> {
  if (/[^ -~]/.test(given.trim())) throw new Error("This is no token: it has a character that tokens never have.");
  const last = owner;
  signOut();
  token = given.trim();
  readsItself = false;
  namespaces.token = namespace;
  try {
    const own = await read<Data & { namespace_path?: string }>("auth/token/lookup-self");
    namespaces.token = namespacePath(own.namespace_path);
    owner = JSON.stringify([namespaces.token, own.entity_id || [own.display_name, own.policies]]);
    readsItself = true;
  } catch (error) {
    if (isTyped || !isDenied(error)) {
      token = "";
      throw error;
    }
    owner = "";
  }
  const stored = { token, readsItself, owner, namespace: namespaces.token };
  if (isKept) sessionStorage.setItem(STORED_TOKEN, JSON.stringify(stored));
  return owner !== "" && owner === last;
}

// Continues with the token that this tab had before a reload.
export function restoreSession(): void {
  const stored = withStorage((storage) => JSON.parse(storage.getItem(STORED_TOKEN) ?? "null"));
  if (stored) ({ token, readsItself, owner } = stored);
  namespaces.token = stored?.namespace ?? "";
}

export function signOut(): void {
  token = "";
  forgetToken();
  withStorage((storage) => storage.removeItem(STORED_TOKEN));
}

// A browser that blocks storage throws an error at each access.
function withStorage<T>(use: (storage: Storage) => T): T | undefined {
  try {
    return use(sessionStorage);
  } catch {
    return undefined;
  }
}

export function isDenied(error: unknown): error is ApiError {
  // A page must not hide what an approval would show.
  return error instanceof ApiError && error.status === 403 && !error.askForApproval;
}

async function reportIfEnded(): Promise<void> {
  if (!token || !readsItself) return;
  const headers = { "X-Vault-Request": "true", "X-Vault-Token": token };
  const response = await fetch("/v1/auth/token/lookup-self", { headers });
  if (response.status !== 403 || !readsItself) return;
  readsItself = false;
  withStorage((storage) => storage.removeItem(STORED_TOKEN));
  session.dispatchEvent(new Event("ended"));
}

export function isSignedIn(): boolean {
  return token !== "";
}

// Returns the URL of a path. Names of secrets may have any characters, so everything except slashes is encoded.
function address(path: string, query: Record<string, string>): string {
  const encoded = path.split("/").map(encodeURIComponent).join("/");
  const search = new URLSearchParams(query).toString();
  return `/v1/${encoded}${search && `?${search}`}`;
}

// Parses JSON. Numbers that JavaScript cannot represent keep their digits, if the browser supports this.
export function parse(text: string): unknown {
  const json = JSON as unknown as { rawJSON?: (text: string) => unknown };
  return JSON.parse(text, function (this: unknown, _key: string, value: unknown, context?: { source: string }) {
    const changed = typeof value === "number" && context?.source !== undefined && String(value) !== context.source;
    return changed && json.rawJSON ? json.rawJSON(context.source) : value;
  } as (key: string, value: unknown) => unknown);
}

interface Options {
  query?: Record<string, string>;
  // Longest time for an answer, in milliseconds.
  timeout?: number;
  // Lifetime of a wrapping token, which the server returns instead of the answer.
  wrapTtl?: string;
  // The default is that of the open page.
  namespace?: string;
}

// Paths that the pages before the sign-in use. Only the root has them.
const OF_CLUSTER = /^sys\/(init|seal-status|unseal|replication\/dr\/status)$/;

const APPROVAL = "X-Holdfast-Approval";

// The operation of each HTTP method, as `sys/policies/explain` names it.
const OPERATIONS: Record<string, string> = { GET: "read", DELETE: "delete", PATCH: "patch" };

export async function send(
  method: string,
  path: string,
  options: Options & { body?: BodyInit; mediaType?: string; mayWait?: boolean } = {},
): Promise<Response> {
  // The browser would resolve these segments, and send the request to another path.
  if (/(^|\/)\.\.?(\/|$)/.test(path)) throw new Error("A name must not be one or two dots.");
  const headers: Record<string, string> = { "X-Vault-Request": "true" };
  if (token) headers["X-Vault-Token"] = token;
  const namespace = OF_CLUSTER.test(path) || isAboutOwnToken(path) ? "" : (options.namespace ?? namespaces.page);
  // A header takes one character for each byte.
  if (namespace) headers["X-Vault-Namespace"] = String.fromCharCode(...new TextEncoder().encode(namespace));
  if (options.mediaType) headers["Content-Type"] = options.mediaType;
  if (options.wrapTtl) headers["X-Vault-Wrap-TTL"] = options.wrapTtl;
  // Otherwise each look at a page could leave a request for others to approve.
  headers[APPROVAL] = options.mayWait ? "ask" : "never";
  const signal = options.timeout ? AbortSignal.timeout(options.timeout) : undefined;
  const sent = fetch(address(path, options.query ?? {}), { method, headers, body: options.body, signal });
  const response = await sent.catch(() => {
    throw new Error("The server does not answer.");
  });
  if (response.ok) return response;
  if (response.status === 403) await reportIfEnded().catch(() => {});
  const text = await response.text();
  let answer: { errors?: string[]; data?: unknown };
  try {
    answer = JSON.parse(text);
  } catch {
    answer = { errors: [text.slice(0, 300)] };
  }
  const operation = options.query?.list ? "list" : (OPERATIONS[method] ?? "write");
  const ask = async () => {
    const again = await send(method, path, { ...options, namespace, mayWait: true });
    if (!again.headers.has(APPROVAL)) throw new Error("The request has run at once: it needs no approval any more.");
    const { accessor, token: wrapping } = (await again.json()).wrap_info;
    keepToken(accessor, wrapping);
  };
  const mayAsk = response.headers.has(APPROVAL) ? ask : undefined;
  throw new ApiError(response.status, answer.errors ?? [], { operation, path }, answer.data, mayAsk);
}

export async function call<T = Answer["data"]>(
  method: string,
  path: string,
  body?: unknown,
  options: Options = {},
): Promise<Answer<T>> {
  const mediaType = method === "PATCH" ? "application/merge-patch+json" : "application/json";
  const content = body === undefined ? {} : { body: JSON.stringify(body), mediaType };
  const response = await send(method, path, { ...content, ...options });
  const text = await response.text();
  // Some endpoints return a file, such as a certificate in PEM.
  if (text && !response.headers.get("Content-Type")?.includes("json")) return { data: { content: text } as T };
  return (text ? parse(text) : { data: undefined }) as Answer<T>;
}

export async function read<T = Data>(path: string, query?: Record<string, string>): Promise<T> {
  return (await call<T>("GET", path, undefined, { query })).data;
}

// Returns the report of a success, with the server's warnings.
export function withWarnings(text: string, answer: Answer<unknown>): string {
  return [text, ...(answer.warnings ?? [])].join(" ");
}

// Calls an endpoint whose answer has no envelope (`data`).
export async function bare<T>(method: string, path: string, body?: unknown, options?: Options): Promise<T> {
  return (await call<never>(method, path, body, options)) as unknown as T;
}

export interface Listing {
  keys: string[];
  key_info?: Record<string, Data>;
}

// Returns the names below a path. There are none if the path does not exist.
export async function list(path: string, query?: Record<string, string>): Promise<Listing> {
  const listing = await orNone(read<Listing | undefined>(path, { ...query, list: "true" }));
  return { keys: listing?.keys ?? [], key_info: listing?.key_info };
}

// Returns undefined if nothing exists at the path.
export async function orNone<T>(asked: Promise<T>): Promise<T | undefined> {
  try {
    return await asked;
  } catch (error) {
    if (error instanceof ApiError && error.status === 404) return undefined;
    throw error;
  }
}

// Returns the capabilities of the user's token for each path. The policy `default` allows this question only in the
// token's own namespace.
export async function capabilities(paths: string[]): Promise<Record<string, string[]>> {
  const [prefix, namespace] = [policyPrefix(), namespaces.token];
  const body = { paths: paths.map((path) => prefix + path) };
  const { data } = await call<Record<string, string[]>>("POST", "sys/capabilities-self", body, { namespace });
  return Object.fromEntries(paths.map((path) => [path, data[prefix + path] ?? []]));
}
