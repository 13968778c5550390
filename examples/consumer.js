// Follow a cluster's log from a given revision, and print every entry once, in order. It needs `npm install redis`.
//
//     node consumer.js CLUSTER REVISION [redis://localhost:6379]
//     node consumer.js demo 1
//
// To resume, pass the last revision that you have processed plus one. It exits with 1 if that revision is trimmed.
const { randomUUID } = require("node:crypto");
const { createClient } = require("redis");

const POLL_MILLISECONDS = 1000;
const MAX_EARLY_ENTRIES = 10_000;

function fail(error) {
  console.error(error.message || error.code);
  process.exit(1);
}

async function main(cluster, revision, url = "redis://localhost:6379") {
  let next = Number(revision);
  if (!Number.isSafeInteger(next) || next < 1) throw new Error("usage: node consumer.js CLUSTER REVISION [URL]");
  const [publisher, listener] = [createClient({ url, disableOfflineQueue: true }), createClient({ url })];
  // Without a handler for "error", the first connection fails immediately. With one, the clients reconnect.
  await Promise.all([publisher.connect(), listener.connect()]);
  for (const client of [publisher, listener]) client.on("error", () => {});

  const channel = (name) => `redpaxos:${cluster}:${name}`;
  const reply = randomUUID();
  let end = next; // Every revision below this one is known to exist.
  let reading = null; // The revision of the read in flight.
  let timer;
  const early = new Map(); // Entries beyond a gap, so that only the gap has to be read.

  // The timer retries a lost read, and finds entries whose announcement was lost.
  function read() {
    reading = next;
    publisher.publish(channel("propose"), JSON.stringify({ read: next, reply })).catch(() => {});
    clearTimeout(timer);
    timer = setTimeout(read, POLL_MILLISECONDS);
  }

  function consume(entries, endRevision) {
    for (const entry of entries) {
      const isKept = entry.revision > next && early.size < MAX_EARLY_ENTRIES;
      if (entry.revision === next || isKept) early.set(entry.revision, entry);
      while (early.has(next)) {
        console.log(JSON.stringify(early.get(next)));
        early.delete(next++);
      }
    }
    end = Math.max(end, endRevision);
    if (next < end && reading === null) read();
  }

  await listener.subscribe(channel(`reply:${reply}`), (text) => {
    const page = JSON.parse(text);
    if (page.reason) {
      const isObsolete = page.read < next;
      if (!isObsolete && !page.reason.startsWith("unknown:")) fail(new Error(page.reason));
      return;
    }
    if (page.read === reading) reading = null;
    consume(page.entries, page.end_revision);
  });
  await listener.subscribe(channel("chosen"), (text) => {
    const entry = JSON.parse(text);
    delete entry.repeated; // The answer to a retry may be the first that we hear of an entry.
    if (entry.decree === undefined) consume([entry], entry.revision + 1);
  });
  read();
}

main(...process.argv.slice(2)).catch(fail);
