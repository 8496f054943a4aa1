// Does with etcd3 what programs do with it, while members are killed. Start `raft-kv playground`, and then
//
//     npm ci && node main.js 127.0.0.1:2379,127.0.0.1:22379,127.0.0.1:32379
//
// It ends with the first thing that is not as it should be.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createInterface } from 'node:readline';
import { setTimeout as sleep } from 'node:timers/promises';
import { ConstantBackoff, handleWhen, noop, retry } from 'cockatiel';
import { Etcd3, EtcdLockFailedError, isRecoverableError } from 'etcd3';

// How long a lease lives that nobody renews, in seconds.
const ttl = 10;
const options = {
  hosts: process.argv[2].split(','),
  faultHandling: {
    host: () => noop,
    // Asks the next member, for up to 20 seconds. What a member took that was killed may have happened:
    // programs to which that matters write in transactions.
    global: retry(handleWhen(isRecoverableError), { maxAttempts: 200, backoff: new ConstantBackoff(100) }),
  },
};
const client = new Etcd3(options);
const input = createInterface({ input: process.stdin });

/** Resolves when every member was killed, the leader first, and runs again. */
async function membersAreKilled() {
  console.log('Kill the leader and start it again, then the other members; then press Enter.');
  await once(input, 'line');
}

async function keys() {
  await client.put('greeting').value('hello');
  const swapped = await client
    .if('greeting', 'Value', '==', 'hello')
    .then(client.put('greeting').value('good bye'))
    .else(client.get('greeting'))
    .commit();
  assert(swapped.succeeded);
  assert.equal(await client.get('greeting').string(), 'good bye');
  await client.delete().key('greeting');
}

/** The versions of a key are 1, 2, 3 and so on: none is missing, none is told twice. */
async function watch() {
  await client.delete().key('watched');
  const watcher = await client.watch().key('watched').create();
  const versions = [];
  const last = new Promise((resolve, reject) => {
    watcher.on('error', reject);
    watcher.on('put', (change) => {
      versions.push(Number(change.version));
      if (change.value.toString() === 'last') resolve();
    });
  });
  let killed = false;
  membersAreKilled().then(() => (killed = true));
  while (!killed) {
    await client.put('watched').value('another');
    await sleep(10);
  }
  await client.put('watched').value('last');
  await last;
  assert.deepEqual(versions, versions.map((_, n) => n + 1));
  await watcher.cancel();
}

/** A watch that cannot begin fails: one of no keys when it is created, one of compacted changes right after. */
async function refusedWatches() {
  // After such a refusal a client's later watches wait for ever, with etcd, too: this one has no later ones.
  const other = new Etcd3(options);
  await assert.rejects(other.watch().inRange({ start: 'b', end: 'a' }).create(), /range is empty/);
  other.close();
  const { header } = await client.put('compacted').value('value');
  await client.kv.compact({ revision: header.revision });
  const watcher = client.watch().key('compacted').startRevision('1').watcher();
  const [error] = await once(watcher, 'error');
  assert.match(error.message, /Watcher canceled/);
}

/** A key stays for as long as its lease is renewed, and goes when that is revoked. */
async function lease() {
  const granted = client.lease(ttl);
  await granted.put('leased').value('value');
  await membersAreKilled();
  // By then it would have expired, were it not renewed.
  await sleep((ttl + 2) * 1000);
  assert.equal(await client.get('leased').string(), 'value');
  await granted.revoke();
  assert.equal(await client.get('leased').string(), null);
}

/** The second owner gets the lock when the first gives it up. */
async function lock() {
  const first = await client.lock('lock').ttl(ttl).acquire();
  const second = client.lock('lock').ttl(ttl);
  await assert.rejects(second.acquire(), EtcdLockFailedError);
  await membersAreKilled();
  await assert.rejects(second.acquire(), EtcdLockFailedError);
  await first.release();
  await second.acquire();
  await second.release();
}

/** One candidate leads; the other follows when it resigns. */
async function election() {
  const candidates = client.election('election', ttl);
  const first = candidates.campaign('first');
  await first.wait();
  const second = candidates.campaign('second');
  let won = false;
  const wins = second.wait().then(() => (won = true));
  await membersAreKilled();
  assert(!won, 'two lead');
  assert.equal(await candidates.leader(), 'first');
  await first.resign();
  await wins;
  assert.equal(await candidates.leader(), 'second');
  await second.resign();
}

for (const step of [keys, watch, refusedWatches, lease, lock, election]) {
  await step();
}
client.close();
input.close();
