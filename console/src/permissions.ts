// What the user's token may do, so that the pages offer only that. The server still decides about each request.

import { createContext } from "preact";
import { useContext } from "preact/hooks";
import { matches, type OwnRule } from "./access";
import { isAboutOwnToken, namespaces } from "./namespace";

// `write` is `create` or `update`.
export type Capability = "read" | "list" | "scan" | "create" | "update" | "write" | "patch" | "delete" | "recover";

// Stands for any name that a wildcard allows. No rule has this character.
const ANY = "\0";

export class Permissions {
  // Without `rules`, which a token may not be allowed to read, everything is offered. `prefix` leads from the token's
  // namespace to that of the paths.
  constructor(
    private readonly rules?: OwnRule[],
    private readonly prefix = "",
  ) {}

  // Returns the permissions for the root's paths, from a page of any namespace.
  inRoot(): Permissions {
    return new Permissions(namespaces.token ? [] : this.rules);
  }

  allows(capability: Capability, inner: string, { sudo = false } = {}): boolean {
    if (!this.rules) return true;
    const path = isAboutOwnToken(inner) ? inner : this.prefix + inner;
    const needed = capability === "write" ? ["create", "update"] : [capability];
    const suffices = ({ capabilities: granted }: OwnRule) =>
      granted.includes("root") || (needed.some((it) => granted.includes(it)) && (!sudo || granted.includes("sudo")));
    const grants = (rules: OwnRule[], path: string) => findRules(rules, path, capability).some(suffices);
    if (grants(this.rules, path)) return true;
    // These endpoints may ignore the case of a name.
    if (!/^(auth|identity)\//.test(inner)) return false;
    return grants(
      this.rules.map((rule) => ({ ...rule, path: rule.path.toLowerCase() })),
      path.toLowerCase(),
    );
  }

  // Returns whether any values of the parameters are allowed, for a path such as `pki/issue/{role}`.
  allowsSome(capability: Capability, template: string, options?: { sudo?: boolean; except?: RegExp }): boolean {
    if (!this.rules) return true;
    const paths = new Set(this.rules.map((rule) => this.fill(template, rule)));
    return [...paths].some((path) => !options?.except?.test(path) && this.allows(capability, path, options));
  }

  // Returns the allowed values of a parameter that the rules spell out.
  names(capability: Capability, template: string, parameter: string): string[] {
    const at = template.split("/").indexOf(`{${parameter}}`);
    const names = this.allowedPaths(capability, template).map((path) => path.split("/")[at] ?? "");
    return [...new Set(names)].filter((name) => name && !name.includes(ANY));
  }

  // Returns the allowed paths below a folder that the rules spell out. A wildcard yields the folder before it.
  namesBelow(capability: Capability, folder: string): string[] {
    const cut = (name: string) =>
      name.includes(ANY) ? name.slice(0, name.lastIndexOf("/", name.indexOf(ANY)) + 1) : name;
    const names = this.allowedPaths(capability, `${folder}{path}`).map((path) => cut(path.slice(folder.length)));
    return [...new Set(names)].filter(Boolean);
  }

  private fill(template: string, rule: OwnRule): string {
    return fillFromRule(this.prefix + template, rule).slice(this.prefix.length);
  }

  private allowedPaths(capability: Capability, template: string): string[] {
    const paths = (this.rules ?? []).flatMap((rule) =>
      [this.fill(template, rule)].filter((it) => matches(rule, this.prefix + it)),
    );
    return paths.filter((path) => this.allows(capability, path));
  }
}

export const PermissionsContext = createContext(new Permissions());

export function usePermissions(): Permissions {
  return useContext(PermissionsContext);
}

// Gives each parameter the rule's segment at its position. `{path}` at the end takes all remaining segments.
function fillFromRule(template: string, rule: OwnRule): string {
  const given = rule.path
    .replace(/\*$/, ANY)
    .split("/")
    .map((segment) => (segment === "+" ? ANY : segment));
  const fill = (segment: string, at: number, all: string[]) => {
    if (!/^\{\w+\}$/.test(segment)) return segment;
    return (segment === "{path}" && at === all.length - 1 ? given.slice(at).join("/") : given[at]) || ANY;
  };
  return template.split("/").map(fill).join("/");
}

// Returns the rule that applies, as `policy/acl.rs` does. A list or scan matches with and without its slash. If two
// patterns match a list, both are returned: the server chooses by their list limits, which it does not report.
function findRules(rules: OwnRule[], path: string, capability: Capability): OwnRule[] {
  const bare = path.replace(/\/$/, "");
  const paths = capability === "list" || capability === "scan" ? [`${bare}/`, bare] : [path];
  const found = paths.flatMap((path) =>
    rules
      .filter((rule) => matches(rule, path))
      .sort(comparePriority)
      .slice(-1),
  );
  const exact = found.find((rule) => firstWildcard(rule) === Infinity);
  if (exact) return [exact];
  if (found.toSorted(comparePriority).at(-1)?.capabilities.includes("deny")) return [];
  return capability === "list" ? found : found.slice(0, 1);
}

function firstWildcard({ path }: OwnRule): number {
  return path.match(/(?<=^|\/)\+(?=\/|$)|\*$/)?.index ?? Infinity;
}

function comparePriority(one: OwnRule, other: OwnRule): number {
  const pluses = ({ path }: OwnRule) => path.split("/").filter((segment) => segment === "+").length;
  return (
    firstWildcard(one) - firstWildcard(other) ||
    Number(other.path.endsWith("*")) - Number(one.path.endsWith("*")) ||
    pluses(other) - pluses(one) ||
    one.path.length - other.path.length ||
    (one.path < other.path ? -1 : 1)
  );
}
