// Reads the state and the load of members.

import { fromBase64 } from "../lib/bytes.js";
import { read } from "./endpoints.js";
import { toProblem, toReport } from "./health.js";
import { number, repeated } from "./http.js";
import { toBudget } from "./sharing.js";

/** @import { Endpoint } from "./endpoints.js" */
/** @import { Json } from "./http.js" */
/** @typedef {ReturnType<typeof toOverview>} Overview */
/** @typedef {ReturnType<typeof toCoverage>} Coverage */
/** @typedef {ReturnType<typeof toArchivedState>} ArchivedState */
/** @typedef {ReturnType<typeof toFollowStatus>} FollowStatus */
/** @typedef {ReturnType<typeof toPeer>} Peer */
/** @typedef {ReturnType<typeof toDurations>} Durations */
/** @typedef {ReturnType<typeof toMemberStatus>} MemberStatus */
/** @typedef {ReturnType<typeof toEvent>} LogEvent */
/** @typedef {ReturnType<typeof toSlowRequest>} SlowRequest */
/** @typedef {ReturnType<typeof toLoad>} Load */

/** @param {Json} peer */
const toPeer = (peer) => ({
  id: String(peer.id),
  name: String(peer.name ?? ""),
  clientUrls: repeated(peer.client_urls, String),
  isVoter: Boolean(peer.is_voter),
  isConnected: Boolean(peer.is_connected),
  version: String(peer.version ?? ""),
});

/** @param {Json} durations */
const toDurations = (durations = {}) => ({
  count: number(durations.count),
  bounds: repeated(durations.bounds, number),
  counts: repeated(durations.counts, number),
});

/** @param {Json} backup */
const toBackup = (backup = {}) => ({
  state: String(backup.state ?? "OFF"),
  url: String(backup.url ?? ""),
  error: String(backup.error ?? ""),
  archivedRevision: number(backup.archived_revision),
  lagMilliseconds: number(backup.lag_milliseconds),
  gapAfter: number(backup.gap_after_revision),
  gapBefore: number(backup.gap_before_revision),
});

/** @param {Json} state */
const toArchivedState = (state) =>
  state ? { revision: number(state.revision), second: number(state.second) } : undefined;

/** @param {Json} coverage */
const toCoverage = (coverage) => ({
  oldest: toArchivedState(coverage.oldest),
  newest: toArchivedState(coverage.newest),
  gaps: repeated(coverage.gaps, (gap) => ({
    after: toArchivedState(gap.after),
    before: toArchivedState(gap.before),
    cause: String(gap.cause ?? ""),
  })),
  verifiedSecond: number(coverage.verified_second),
  keyId: String(coverage.key_id ?? ""),
  cleanupError: String(coverage.cleanup_error ?? ""),
});

/** @param {Json} status */
const toFollowStatus = (status) => ({
  state: String(status.state ?? "PRIMARY"),
  sourceClusterId: String(status.source_cluster_id ?? ""),
  sourceUrls: repeated(status.source_urls, String),
  isRelaying: Boolean(status.is_relaying),
  revision: number(status.revision),
  sourceRevision: number(status.source_revision),
  lagMilliseconds: number(status.lag_milliseconds),
  verifiedRevision: number(status.verified_revision),
  obstacles: repeated(status.obstacles, String),
});

/** @param {Json} part */
const toOverview = ({ overview, coverage, space = {} }) => ({
  clusterId: String(overview.header.cluster_id),
  memberId: String(overview.header.member_id),
  revision: number(overview.header.revision),
  term: number(overview.header.raft_term),
  user: fromBase64(overview.user),
  nowMilliseconds: number(overview.now_milliseconds),
  startSecond: number(overview.start_second),
  leader: String(overview.leader ?? ""),
  members: repeated(overview.members, toPeer),
  alarms: repeated(overview.alarms, (alarm) => ({
    memberId: String(alarm.member_id ?? 0),
    type: String(alarm.type),
    advice: String(alarm.advice ?? ""),
  })),
  keys: number(overview.keys),
  leases: number(overview.leases),
  watchers: number(overview.watchers),
  compactRevision: number(overview.compact_revision),
  storeBytes: number(overview.store_bytes),
  quotaBytes: number(overview.quota_bytes),
  diskQuotaBytes: number(space.disk_quota_bytes),
  memoryBytes: number(space.memory_bytes),
  memoryQuotaBytes: number(space.memory_quota_bytes),
  // The parts that no automatic compaction frees. The previous release reports only the whole.
  lastingBytes: number(space.lasting_bytes ?? overview.store_bytes),
  lastingMemoryBytes: number(space.lasting_memory_bytes ?? space.memory_bytes),
  coverage: coverage ? toCoverage(coverage) : undefined,
  residentBytes: number(overview.resident_bytes),
  memoryLimitBytes: number(overview.memory_limit_bytes),
  diskFreeBytes: number(overview.disk_free_bytes),
  requests: toDurations(overview.requests),
  failedRequests: number(overview.failed_requests),
  syncs: toDurations(overview.syncs),
  backup: toBackup(overview.backup),
  certificates: repeated(overview.certificates, (certificate) => ({
    flag: String(certificate.flag),
    subject: String(certificate.subject ?? ""),
    expirySecond: number(certificate.expiry_second),
  })),
});

/** @param {Json} member */
const toMemberStatus = (member) => ({
  id: String(member.id),
  state: String(member.state ?? "JOINING"),
  /** The member responds to the member that was called. */
  responds: Boolean(member.lag),
  lagEntries: number(member.lag?.entries),
  lagBytes: number(member.lag?.bytes),
  /** The time until it has caught up; absent if it comes no closer. */
  milliseconds: member.lag?.milliseconds ? number(member.lag.milliseconds) : undefined,
});

/** @param {Json} event */
const toEvent = (event) => ({
  milliseconds: number(event.milliseconds),
  level: String(event.level),
  message: String(event.message),
  fields: String(event.fields ?? ""),
});

/** @param {Json} slow */
const toSlowRequest = (slow) => ({
  milliseconds: number(slow.milliseconds),
  method: String(slow.method),
  client: String(slow.client ?? ""),
  user: fromBase64(slow.user),
  key: fromBase64(slow.key),
  code: String(slow.code ?? ""),
  cause: String(slow.cause ?? ""),
  parts: ["disk", "quorum", "queue", "apply", "rate"].map((name) => ({
    name,
    milliseconds: number(slow[`${name}_milliseconds`]),
  })),
});

/** Converts a row to rates per second. @param {Json} load @param {number} seconds */
const toLoad = (load, seconds) => ({
  name: fromBase64(load.name),
  isOthers: Boolean(load.is_others),
  requests: number(load.requests) / seconds,
  receivedBytes: number(load.received_bytes) / seconds,
  sentBytes: number(load.sent_bytes) / seconds,
  watchers: number(load.watchers),
  delayed: number(load.delayed) / seconds,
});

/** Returns the members' parts that have a field. @param {Json[]} parts @param {string} field */
const having = (parts, field) => parts.filter((part) => part[field]);

/**
 * Returns a member's verdicts, and the overviews that it has gathered, its own first.
 * @param {Endpoint} endpoint @param {AbortSignal} [signal]
 */
export async function gather(endpoint, signal) {
  const { health, members, problems } = await endpoint.call("raftkv/status/gather", {}, signal);
  const all = having(members, "overview").map(toOverview);
  return { report: toReport(health), problems: repeated(problems, toProblem), all };
}

/** Returns the state of following another cluster. @param {AbortSignal} signal */
export async function followStatus(signal) {
  return toFollowStatus(await read("raftkv/follow/status", {}, signal));
}

/** Returns the state and the lag of all members. @param {AbortSignal} signal */
export async function memberStatuses(signal) {
  return repeated((await read("raftkv/members/status", {}, signal)).members, toMemberStatus);
}

/** Returns each member's last log lines and slow requests. @param {AbortSignal} signal */
export async function events(signal) {
  const { members } = await read("raftkv/status/activity", {}, signal);
  return having(members, "events").map(({ id, events }) => ({
    id: String(id),
    events: repeated(events.events, toEvent),
    slowRequests: repeated(events.slow_requests, toSlowRequest),
  }));
}

/**
 * Counts each member's requests for two seconds, and reads its budgets.
 * @param {number} depth @param {AbortSignal} signal
 */
export async function top(depth, signal) {
  const { members } = await read("raftkv/status/activity", { depth }, signal);
  return having(members, "top").map(({ id, top, holders }) => {
    const [clients, users, prefixes] = [top.clients, top.users, top.prefixes].map((rows) =>
      repeated(rows, (row) => toLoad(row, number(top.microseconds) / 1e6)),
    );
    const budgets = repeated(holders?.budgets, (budget) => toBudget(budget, id));
    return { clients, users, prefixes, budgets };
  });
}
