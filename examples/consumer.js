// Follow a cluster's log from a given revision, and print every entry once, in order. It needs `npm install redis`.
//
//     node consumer.js CLUSTER REVISION[@CLUSTER_ID] [redis://localhost:6379]
//     node consumer.js demo 0
//
// Revision 0 is the oldest entry. To resume, pass the last revision that you have processed plus one, and the cluster's
// ID, which it prints on standard error. It exits with 1 if that revision is trimmed, or if the cluster was replaced.
// An erased entry has "erased": true and no value.
const { randomUUID } = require("node:crypto");
const { createClient } = require("redis");

const POLL_MILLISECONDS = 1000;

function fail(error) {
  console.error(error.message || error.code);
  process.exit(1);
}

// Yield the text of each entry in a page, because JSON.parse rounds large numbers.
function* entryTexts(page) {
  let [depth, start] = [0, 0];
  for (const { 0: token, index } of page.matchAll(/"[^"\\]*(?:\\.[^"\\]*)*"|[{}]/g)) {
    if (token === "{" && ++depth === 2) start = index;
    if (token === "}" && depth-- === 2) yield page.slice(start, index + 1).replace(/[\r\n]/g, " ");
  }
}

async function main(cluster, position = "", url = "redis://localhost:6379") {
  let [, next, clusterId] = position.match(/^(\d+)(?:@(\w+))?$/) ?? [];
  next = Number(next);
  if (!Number.isSafeInteger(next)) throw new Error("usage: node consumer.js CLUSTER REVISION[@CLUSTER_ID] [URL]");
  const [publisher, listener] = [createClient({ url, disableOfflineQueue: true }), createClient({ url })];
  // Without a handler for "error", the first connection fails immediately. With one, the clients reconnect.
  await Promise.all([publisher.connect(), listener.connect()]);
  for (const client of [publisher, listener]) client.on("error", () => {});

  const channel = (name) => `redpaxos:${cluster}:${name}`;
  const reply = randomUUID();
  let [isReading, hasNews] = [true, false];
  let timer;

  // The timer retries a lost read, and finds entries whose announcement was lost.
  function read() {
    [isReading, hasNews] = [true, false];
    const request = { read: next, limit: 10000, with_erased: true, reply };
    publisher.publish(channel("propose"), JSON.stringify(request)).catch(() => {});
    clearTimeout(timer);
    timer = setTimeout(read, POLL_MILLISECONDS);
  }

  await listener.subscribe(channel(`reply:${reply}`), (text) => {
    const page = JSON.parse(text);
    if (page.read !== next || page.reason?.startsWith("unknown:")) return;
    if (page.cluster_id && !clusterId) console.error(`cluster ID ${(clusterId = page.cluster_id)}`);
    if (page.cluster_id && page.cluster_id !== clusterId) {
      fail(new Error(`the cluster was replaced: its ID is ${page.cluster_id}, not ${clusterId}`));
    }
    if (page.reason) fail(new Error(page.reason));
    if (page.entries.length > 0) {
      console.log([...entryTexts(text)].join("\n"));
      next = page.next_revision;
    }
    isReading = false;
    if (hasNews || page.next_revision < page.end_revision) read();
  });
  // An announcement does not name its cluster, so it only triggers a read.
  await listener.subscribe(channel("chosen"), () => (isReading ? (hasNews = true) : read()));
  read();
}

main(...process.argv.slice(2)).catch(fail);
