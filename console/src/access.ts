// The rules of the user's own token. The policy `default` lets each token read them, without the names of their policies.

import { call } from "./api";
import { namespaces } from "./namespace";

export interface OwnRule {
  path: string;
  capabilities: string[];
}

// Returns the rules with their paths as a policy has them.
export async function readOwnRules(): Promise<OwnRule[]> {
  type Paths = Record<string, { capabilities: string[] }>;
  type Acl = { root: boolean; exact_paths: Paths; glob_paths: Paths };
  const options = { namespace: namespaces.token };
  const acl = (await call<Acl>("GET", "sys/internal/ui/resultant-acl", undefined, options)).data;
  if (acl.root) return [{ path: "*", capabilities: ["root"] }];
  const relative = (path: string) => path.slice(options.namespace.length);
  const exact = Object.entries(acl.exact_paths).map(([path, rule]) => ({ ...rule, path: relative(path) }));
  // The server leaves the star out, unless the pattern has a `+`.
  const pattern = (key: string) => (key.includes("+") ? key : `${key}*`);
  const patterns = Object.entries(acl.glob_paths).map(([key, rule]) => ({ ...rule, path: pattern(relative(key)) }));
  return [...exact, ...patterns].sort((one, other) => one.path.localeCompare(other.path));
}

export function matches(rule: OwnRule, path: string): boolean {
  const [wanted, given] = [rule.path.split("/"), path.split("/")];
  const isOpen = rule.path.endsWith("*");
  const fits = (segment: string, at: number) =>
    isOpen && at === wanted.length - 1
      ? given[at]?.startsWith(segment.slice(0, -1))
      : segment === "+" || segment === given[at];
  return (isOpen || wanted.length === given.length) && wanted.every(fits);
}
