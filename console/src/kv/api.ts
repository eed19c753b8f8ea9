// The paths of KV mounts of both versions.

import { ApiError, type Data, orNone, read } from "../api";
import { folderLinks, type Link, link } from "../location";
import type { Capability, Permissions } from "../permissions";

// A secret or a folder.
export interface KvPath {
  mount: string;
  isVersioned: boolean;
  // The server cannot search or move the secrets of a cubbyhole.
  isCubbyhole: boolean;
  // Whether the user may write to any KV mount, which a copy needs.
  hasDestination: boolean;
  name: string;
}

export function apiPath(at: KvPath, part: string): string {
  return `${at.mount}${at.isVersioned ? `${part}/` : ""}${at.name}`;
}

// Returns the links to all folders above.
export function trail({ mount, name }: KvPath): Link[] {
  const top: Link[] = name ? [[mount.slice(0, -1), link(`secrets/${mount}`)]] : [];
  return [["Secrets", link("secrets/")], ...top, ...folderLinks(`secrets/${mount}`, name)];
}

export interface Metadata {
  current_version: number;
  versions: Record<string, { created_time: string; deletion_time: string; destroyed: boolean }>;
}

// A version of a secret. Without `data`, it was deleted; version 0 means that the secret does not exist yet.
export interface Version {
  version: number;
  data?: Data;
  isDestroyed?: boolean;
  // A secret that was destroyed and written again has the same numbers.
  created?: string;
}

// Reads the newest version if `version` is missing.
export async function readVersion(at: KvPath, version?: string, snapshotId?: string): Promise<Version> {
  const query: Record<string, string> = snapshotId ? { read_snapshot_id: snapshotId } : {};
  if (!at.isVersioned) return { version: 0, data: await orNone(read(apiPath(at, "data"), query)) };
  type Answer =
    { data: Data | null; metadata: { version: number; destroyed: boolean; created_time: string } } | null | undefined;
  let answer: Answer;
  try {
    answer = await read<Answer>(apiPath(at, "data"), version ? { ...query, version } : query);
  } catch (error) {
    if (!(error instanceof ApiError && error.status === 404)) throw error;
    answer = error.data as Answer;
  }
  return {
    version: answer?.metadata.version ?? 0,
    data: answer?.data ?? undefined,
    isDestroyed: answer?.metadata.destroyed,
    created: answer?.metadata.created_time,
  };
}

// Returns whether check-and-set has refused a write.
export function isLateWrite(error: unknown): boolean {
  return error instanceof ApiError && error.message.includes("did not match the current version");
}

// Returns whether the source allows a copy and a move. The server checks the destination.
export function transferPermissions(permissions: Permissions, at: KvPath) {
  const isFolder = at.name === "" || at.name.endsWith("/");
  const allows = (capability: Capability, part: string) =>
    permissions.allowsSome(capability, apiPath(at, part) + (isFolder ? "{path}" : ""));
  const canCopy =
    !at.isCubbyhole &&
    at.hasDestination &&
    allows("read", "data") &&
    allows("read", "metadata") &&
    (!isFolder || canSearch(permissions, at));
  return { canCopy, canMove: canCopy && allows("delete", "metadata") };
}

export function canSearch(permissions: Permissions, folder: KvPath): boolean {
  const path = apiPath(folder, "metadata");
  return permissions.allows("list", path) || permissions.allows("scan", path);
}
