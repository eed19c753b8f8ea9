// Names, durations and times as the pages show them.

const ACRONYMS =
  /\b(acme|aia|aws|cas|ca|cidr|crl|csr|dns|dn|hmac|iam|id|ip|jwks|jwt|ldap|ldif|mfa|ocsp|oidc|otp|pem|pki|san|ssh|sts|tls|totp|ttl|uri|url|arn|db|kv|gce|gcs|kms|s3)(s?)\b/g;

// Turns the name of a field into a label: `max_ttl` becomes "Max TTL".
export function label(name: string): string {
  // The pages show the names of entities and groups, not their ids.
  const shown = name.replace(/^member_entity_ids$/, "members").replace(/^(?!bound_)(.*group)_ids$/, "$1s");
  const words = shown
    .replace(/^(user|group|bind)(dn|attr|filter|pass)$/, "$1 $2")
    .replace(/[_-]/g, " ")
    .replace(ACRONYMS, (_, word, plural) => word.toUpperCase() + plural);
  return words.charAt(0).toUpperCase() + words.slice(1);
}

const UNITS: [number, string][] = [
  [86400, "d"],
  [3600, "h"],
  [60, "min"],
  [1, "s"],
];

// Returns the two largest units of a duration.
export function duration(seconds: number): string {
  const at = UNITS.findIndex(([size]) => seconds >= size);
  if (at < 0) return "0 s";
  const shown = UNITS.slice(at, at + 2).map(([size, unit], index) => {
    const rest = index === 0 ? seconds : seconds % (UNITS[at]?.[0] ?? 1);
    return [Math.floor(rest / size), unit] as const;
  });
  return shown.flatMap(([count, unit]) => (count ? [`${count} ${unit}`] : [])).join(" ");
}

export function time(moment: string): string {
  const date = new Date(moment);
  return Number.isNaN(date.getTime()) ? moment : `${date.toISOString().slice(0, 19).replace("T", " ")} UTC`;
}

// Returns the time until a token or a lease ends.
export function timeLeft(end?: string | null): string {
  return end ? `in ${duration((Date.parse(end) - Date.now()) / 1000)}` : "never";
}

export function toText(value: unknown): string {
  return typeof value === "string" ? value : JSON.stringify(value, null, 2);
}

export function isObject(value: unknown): value is Record<string, unknown> {
  // A number that JavaScript cannot represent is an object without a prototype: see `parse`.
  return typeof value === "object" && value !== null && Object.getPrototypeOf(value) === Object.prototype;
}
