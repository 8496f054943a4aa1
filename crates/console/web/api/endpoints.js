// Chooses the member for each call, and moves to another one when it fails.

import { credentials, loginEvents } from "./credentials.js";
import { ApiError, Code, hasCode, needsLogin, post } from "./http.js";

/** @import { Json } from "./http.js" */

/** Longer than the server's own request timeout, whose error says more. */
const CALL_TIMEOUT_MILLISECONDS = 30_000;

/** An origin at which this browser may reach a member. */
export class Endpoint {
  /** The member that responded last; empty before the first response. */
  memberId = "";
  isUp = false;
  hasLeader = false;
  #outage = new AbortController();

  /** @param {string} origin */
  constructor(origin) {
    this.origin = origin;
  }

  /**
   * Calls this member.
   * @param {string} path @param {object} request @param {AbortSignal} [signal]
   */
  async call(path, request, signal) {
    const { token } = credentials;
    const limit = AbortSignal.timeout(CALL_TIMEOUT_MILLISECONDS);
    const ends = AbortSignal.any([limit, this.#outage.signal, signal ?? limit]);
    try {
      return await post(this.origin, path, request, token, ends);
    } catch (error) {
      // Another member may lag behind the login, or may not see this browser's certificate.
      const isCurrent = token === credentials.token && this === preferred()[0];
      if (needsLogin(error) && isCurrent) loginEvents.dispatchEvent(new Event("rejected"));
      throw error;
    }
  }

  /** Records an outage. If another member is up, ends the calls that wait here. */
  markDown() {
    this.isUp = false;
    if (!endpoints.some((endpoint) => endpoint.isUp)) return;
    this.#outage.abort();
    this.#outage = new AbortController();
  }
}

/** The page's own origin, and then the other members. */
export const endpoints = [new Endpoint(location.origin)];

/** Returns the endpoints to try, best first. */
export function preferred() {
  const up = endpoints.filter((endpoint) => endpoint.isUp);
  up.sort((a, b) => Number(b.hasLeader) - Number(a.hasLeader));
  return up.length ? up : [endpoints[0]];
}

/**
 * Makes a call that is safe to repeat, at the first member that can serve it.
 * @param {string} path @param {object} request @param {AbortSignal} [signal]
 * @returns {Promise<Json>}
 */
export async function read(path, request, signal) {
  let failure;
  for (const endpoint of preferred()) {
    try {
      return await endpoint.call(path, request, signal);
    } catch (error) {
      signal?.throwIfAborted();
      if (!hasCode(error, Code.NO_RESPONSE, Code.UNAVAILABLE)) throw error;
      failure = error;
    }
  }
  throw failure;
}

/**
 * Makes a call once, because a write without a response may have been applied.
 * @param {string} path @param {object} request
 */
export async function write(path, request) {
  try {
    return await preferred()[0].call(path, request);
  } catch (error) {
    if (!(error instanceof ApiError && hasCode(error, Code.NO_RESPONSE, Code.UNAVAILABLE)))
      throw error;
    const advice = "The change may have been applied; check before you retry.";
    throw new ApiError(error.code, `${error.message}. ${advice}`);
  }
}
