// Reads a member's verdicts on itself, the other members and the cluster.

import { Code, hasCode, number, repeated } from "./http.js";

/** @import { Json } from "./http.js" */
/** @typedef {ReturnType<typeof toReport>} HealthReport */

/** @param {Json} member */
const toVerdict = (member) => ({
  id: String(member.id),
  /** Empty for a healthy member. */
  ailment: String(member.ailment ?? ""),
  cause: String(member.cause ?? ""),
  isUnreported: Boolean(member.is_unreported),
  cutOffFrom: repeated(member.cut_off_from, String),
});

/** @param {Json} report */
const toReport = (report) => ({
  isOfLeader: report.member_id === report.leader,
  /** Negative if the member sees no working quorum. */
  toleratedFailures: number(report.tolerated_failures),
  summary: String(report.summary ?? ""),
  verdicts: repeated(report.members, toVerdict),
});

/**
 * Returns nothing for a member of an older release.
 * @param {import("./endpoints.js").Endpoint} endpoint @param {AbortSignal} [signal]
 */
export async function healthReport(endpoint, signal) {
  try {
    return toReport(await endpoint.call("raftkv/members/health", {}, signal));
  } catch (error) {
    if (hasCode(error, Code.NOT_FOUND)) return undefined;
    throw error;
  }
}
