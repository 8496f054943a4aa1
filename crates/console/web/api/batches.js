// Reads and writes many keys, in transactions that fit the members' limits.

import { read, write } from "./endpoints.js";
import { ApiError, repeated } from "./http.js";
import { isUnchanged, toKeyValue } from "./keys.js";

/** @import { Bytes } from "../lib/bytes.js" */
/** @import { KeyValue } from "./keys.js" */
/**
 * A put, which applies only while the key is as `seen`.
 * @typedef {{ key: Bytes, value: Bytes, lease?: string, seen?: KeyValue }} Put
 */
/** @typedef {{ key: Bytes, outcome: "written" | "changed" | "tooBig" }} PutResult */

/** The default `--max-txn-ops` is 128, and the operations of a nested transaction count too. */
const BATCH_KEYS_MAX = 127;
/** In base64, this still fits the 1 MiB that proxies often allow. */
const BATCH_BYTES_MAX = 512 << 10;
const TOO_BIG = /too many operations|request is too large|JSON: too large|larger than max/;
/** The refusals that end once the leader may discard the newest history. */
const LACKS_SPACE = /^(database space exceeded|the history below the prefix)/;
const SPACE_WAIT_MILLISECONDS = 60_000;
const SPACE_PAUSE_MILLISECONDS = 250;

/** @param {unknown} error */
const isTooBig = (error) => error instanceof ApiError && TOO_BIG.test(error.message);

/**
 * Yields batches of the puts, each with the current state of its key.
 * @template {Put} T @param {T[]} puts @param {AbortSignal} signal
 */
export function withCurrent(puts, signal) {
  return inBatches(puts, signal, async (batch) => {
    const success = batch.map(({ key }) => ({ request_range: { key: btoa(key) } }));
    const { responses } = await read("kv/txn", { success }, signal);
    return batch.map((put, index) => ({
      ...put,
      seen: repeated(responses[index].response_range.kvs, toKeyValue).at(0),
    }));
  });
}

/**
 * Writes the puts, and yields the results of each batch. `signal` stops it between two batches.
 * @param {Put[]} puts @param {AbortSignal} signal
 * @param {() => void} onWait is called while a batch waits for space
 * @returns {AsyncGenerator<PutResult[]>}
 */
export function putEachIfUnchanged(puts, signal, onWait) {
  return inBatches(puts, signal, async (batch) => {
    const txns = batch.map(({ key, value, lease, seen }) => ({
      compare: [isUnchanged(key, seen)],
      success: [{ request_put: { key: btoa(key), value: btoa(value), lease: lease || undefined } }],
    }));
    const isNested = txns.length > 1;
    const request = isNested ? { success: txns.map((txn) => ({ request_txn: txn })) } : txns[0];
    const response = await writeOrWait(request, signal, onWait).catch((error) => {
      if (isNested || !isTooBig(error)) throw error;
    });
    if (!response) return [{ key: batch[0].key, outcome: "tooBig" }];
    const results = isNested ? repeated(response.responses, (it) => it.response_txn) : [response];
    return batch.map(({ key }, index) => ({
      key,
      outcome: results[index].succeeded ? "written" : "changed",
    }));
  });
}

/**
 * Sends a transaction, and retries it for a minute while it is refused for lack of space.
 * @param {object} request @param {AbortSignal} signal @param {() => void} onWait
 */
async function writeOrWait(request, signal, onWait) {
  for (const end = Date.now() + SPACE_WAIT_MILLISECONDS; ; signal.throwIfAborted()) {
    try {
      return await write("kv/txn", request);
    } catch (error) {
      const lacksSpace = error instanceof ApiError && LACKS_SPACE.test(error.message);
      if (!lacksSpace || Date.now() > end) throw error;
    }
    onWait();
    await new Promise((resolve) => setTimeout(resolve, SPACE_PAUSE_MILLISECONDS));
  }
}

/**
 * Yields the result of `send` for each batch, and halves a batch that a member refuses as too big.
 * @template {Put} T @template Result
 * @param {T[]} puts @param {AbortSignal} signal @param {(batch: T[]) => Promise<Result>} send
 */
async function* inBatches(puts, signal, send) {
  for (let done = 0, keysMax = BATCH_KEYS_MAX; done < puts.length; ) {
    signal.throwIfAborted();
    let bytes = 0;
    const batch = puts.slice(done, done + keysMax).filter(({ key, value }, index) => {
      bytes += 2 * key.length + value.length;
      return index === 0 || bytes <= BATCH_BYTES_MAX;
    });
    try {
      yield await send(batch);
      done += batch.length;
    } catch (error) {
      if (batch.length === 1 || !isTooBig(error)) throw error;
      keysMax = batch.length >> 1;
    }
  }
}
