// Append each line of the input, a JSON value, to a cluster's log exactly once. It needs `npm install redis`.
//
//     node publisher.js CLUSTER BATCH [redis://localhost:6379] < values.jsonl
//     seq 10000 | node publisher.js demo import-1
//
// Line N gets the id BATCH-N, so it is safe to run it again with the same input. Use a new BATCH for new input.
// It prints each id with its revision, and retries for as long as the cluster is down. Lines may be chosen out of order.
const { randomUUID } = require("node:crypto");
const { createInterface } = require("node:readline");
const { createClient } = require("redis");

const MAX_IN_FLIGHT = 500;
const MAX_IN_FLIGHT_BYTES = 2 ** 22; // Redis disconnects subscribers that fall too far behind.
const RETRY_MILLISECONDS = 1000;

function fail(error) {
  console.error(error.message || error.code);
  process.exit(1);
}

async function main(cluster, batch, url = "redis://localhost:6379") {
  if (batch === undefined) throw new Error("usage: node publisher.js CLUSTER BATCH [URL]");
  const [publisher, listener] = [createClient({ url, disableOfflineQueue: true }), createClient({ url })];
  // Without a handler for "error", the first connection fails immediately. With one, the clients reconnect.
  await Promise.all([publisher.connect(), listener.connect()]);
  for (const client of [publisher, listener]) client.on("error", () => {});

  const reply = randomUUID();
  const inFlight = new Map();
  let inFlightBytes = 0;
  let wake = () => {};
  const nextAnswer = () => new Promise((resolve) => (wake = resolve));
  // Subscribe first, because Redis does not store messages.
  await listener.subscribe(`redpaxos:${cluster}:reply:${reply}`, (text) => {
    const { id, revision, reason } = JSON.parse(text);
    if (reason && !reason.startsWith("unknown:")) fail(new Error(`refused: ${text}`));
    if (reason || !inFlight.has(id)) return;
    clearInterval(inFlight.get(id).timer);
    inFlightBytes -= inFlight.get(id).bytes;
    inFlight.delete(id);
    console.log(id, revision);
    wake();
  });

  let number = 0;
  for await (const line of createInterface({ input: process.stdin, crlfDelay: Infinity })) {
    const id = `${batch}-${++number}`;
    if (!line.trim()) continue;
    JSON.parse(line); // Validate only: the line is sent unchanged, so that large numbers keep their precision.
    const request = Buffer.from(`{"id":${JSON.stringify(id)},"reply":"${reply}","value":${line}}`);
    if (request.length > MAX_IN_FLIGHT_BYTES) throw new Error(`line ${number} is too long`);
    while (inFlight.size >= MAX_IN_FLIGHT || inFlightBytes + request.length > MAX_IN_FLIGHT_BYTES) await nextAnswer();
    // The request or its answer may be lost. A retry with the same id adds nothing to the log.
    const publish = () => publisher.publish(`redpaxos:${cluster}:propose`, request).catch(() => {});
    inFlight.set(id, { timer: setInterval(publish, RETRY_MILLISECONDS), bytes: request.length });
    inFlightBytes += request.length;
    publish();
  }
  while (inFlight.size > 0) await nextAnswer();
}

main(...process.argv.slice(2)).then(() => process.stdout.write("", () => process.exit(0)), fail);
