// The subject, the expiry and the revocation of the certificate in a response.

import type { Data } from "../api";
import { time, timeLeft } from "../format";
import { type Certificate, parseCertificate } from "../x509";
import { Badge } from "./layout";
import type { Fact } from "./values";

// Returns undefined if the response does not say.
export function isRevoked(data: Data = {}): boolean | undefined {
  const revocation = data.revoked ?? data.revocation_time;
  return revocation === undefined ? undefined : Boolean(revocation);
}

export function certificateStatus({ notBefore, notAfter }: Certificate, data?: Data) {
  if (isRevoked(data)) return <Badge tone="bad">revoked</Badge>;
  if (Date.parse(notAfter) < Date.now()) return <Badge tone="bad">expired</Badge>;
  if (Date.parse(notBefore) > Date.now()) return <Badge>not yet valid</Badge>;
  return isRevoked(data) === false ? <Badge tone="good">not expired</Badge> : undefined;
}

export function certificateFacts(data: Data): Fact[] {
  const certificate = parseCertificate(data.certificate);
  if (!certificate) return [];
  const { subject, issuer, altNames, notBefore, notAfter } = certificate;
  const facts: Fact[] = [
    ["Subject", subject],
    ["Alternative names", altNames.join(", ")],
    ["Issued by", issuer],
    ["Status", certificateStatus(certificate, data)],
    ["Revoked", Boolean(data.revocation_time) && time(new Date(Number(data.revocation_time) * 1000).toISOString())],
    ["Valid from", time(notBefore)],
    ["Expires", Date.parse(notAfter) > Date.now() ? `${time(notAfter)} (${timeLeft(notAfter)})` : time(notAfter)],
  ];
  return facts.filter(([, value]) => value);
}

// The fields of a response that these facts replace.
export const CERTIFICATE_FIELDS = ["revoked", "revocation_time", "revocation_time_rfc3339", "expiration", "not_before"];
